/** The rights of the key of this process, as far as it can know them: the nodes decide. */

import { identityOf, parseGrant } from "../../../platform/security/grant.ts";
import { parseKey } from "../../../platform/security/key.ts";
import { readOwnKey } from "../../../platform/security/key-variables.ts";
import { type Identity, isPrefix, patternsOf } from "../../../platform/security/rights.ts";

export function ownIdentity(): Identity {
  const key = readOwnKey();
  return identityOf(key === undefined ? [] : parseKey(key).grants.map(parseGrant));
}

/** Returns the prefixes of all names that start with `prefix` and that a key may list. They do not overlap. */
export function readablePrefixes(
  { grants }: Identity,
  machine: string,
  prefix: string,
  verbs: readonly string[] = ["read"],
): readonly string[] {
  let readable = [prefix];
  for (const { allow } of grants) {
    if (allow === "all") continue;
    const allowed = patternsOf(allow, machine, verbs).filter(isPrefix);
    readable = readable.flatMap((one) =>
      allowed.some((each) => one.startsWith(each)) ? [one] : allowed.filter((each) => each.startsWith(one)),
    );
  }
  const sorted = [...new Set(readable)].sort();
  return sorted.filter((one) => !sorted.some((other) => other !== one && one.startsWith(other)));
}
