/** The scopes of the calls of a machine, as its option `access` declares them. */

import { type Scope, scopeOf } from "../../platform/security/rights.ts";
import type { Target } from "../../transport/protocol/target.ts";
import { undeclaredScope } from "../machine.ts";
import type { AnyMachine } from "./definition.ts";
import { oldestOf } from "./versions.ts";

/**
 * Returns the scope of a call in each version of the machine that might run it, because the cluster might switch
 * versions before the call is applied.
 *
 * @param active the version that the cluster runs now
 */
export function scopesOfCall(newest: AnyMachine, active: number, target: Target): Scope[] {
  const { type, name, keys } = target;
  const scopes: Scope[] = [];
  const oldest = oldestOf(newest, active);
  for (let at: AnyMachine | undefined = newest; at !== undefined && at.version >= oldest; at = at.upgrade?.from) {
    const { commands, queries = {}, access = {} } = at;
    if (type !== "changes" && !Object.hasOwn(type === "command" ? commands : queries, name)) continue;
    const declared = type === "changes" ? type : name;
    const rule = Object.hasOwn(access, declared) ? access[declared] : undefined;
    if (rule === undefined) scopes.push(undeclaredScope(target));
    else for (const key of keys.length > 0 ? keys : [""]) scopes.push(scopeOf(at.name, rule, key));
  }
  return scopes.length > 0 ? scopes : [undeclaredScope(target)];
}
