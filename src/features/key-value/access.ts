/**
 * The rights that each command and query of a key space requires: a verb such as "write", for one key or for a prefix.
 */

import { undeclaredScope } from "../../machine/machine.ts";
import { type Access, KEY_VALUE_STORE, type Scope, scopeOf } from "../../platform/security/rights.ts";
import type { Target } from "../../transport/protocol/target.ts";
import { nameOf, SEPARATOR } from "../shared/checks.ts";
import type { Command, KeyValueQuery } from "./payloads.ts";

/** The right to write includes the right to read, because the results of commands reveal values anyway. */
const READ = ["read", "write"];

export const COMMAND_ACCESS: Readonly<Record<Command["op"], Access>> = {
  put: { verb: "write" },
  delete: { verb: "write" },
  cas: { verb: "write" },
  increment: { verb: "write" },
  append: { verb: "write" },
  transaction: { verb: "write" },
  update: { verb: "write" },
  deletePrefix: { verb: "write", touches: "prefix" },
  deleteFirst: { verb: "write", touches: "prefix" },
};

export const QUERY_ACCESS: Readonly<Record<KeyValueQuery["op"], Access>> = {
  get: { verb: READ },
  list: { verb: READ, touches: "prefix" },
  changes: { verb: READ, touches: "prefix" },
};

export function scopesOf(target: Target): Scope[] {
  const { type, machine, name, keys } = target;
  const declared: Readonly<Record<string, Access>> = type === "command" ? COMMAND_ACCESS : QUERY_ACCESS;
  const access = Object.hasOwn(declared, name) ? declared[name] : undefined;
  if (access === undefined) return [undeclaredScope(target)];
  const space = machine || KEY_VALUE_STORE;
  // Even a transaction without keys needs a right, because its result reveals the store's revision.
  if (keys.length === 0) return [scopeOf(space, { ...access, touches: "any" }, "")];
  // In a feature's key space, each key starts with a name, such as that of a service. The right to that name applies.
  const hasName = (key: string): boolean => machine !== "" && key.includes(SEPARATOR);
  return keys.map((key) => scopeOf(space, hasName(key) ? { verb: access.verb, name: nameOf(key) } : access, key));
}
