/** The rights of the key of this process, as far as it can know them: the nodes decide. */

import { identityOf, parseGrant } from "../../../platform/security/grant.ts";
import { parseKey } from "../../../platform/security/key.ts";
import { readOwnKey } from "../../../platform/security/key-variables.ts";
import { type Identity, UNRESTRICTED } from "../../../platform/security/rights.ts";

export function ownIdentity(): Identity {
  const key = readOwnKey();
  const grants = key === undefined ? [] : parseKey(key).grants.map(parseGrant);
  return grants.length === 0 ? UNRESTRICTED : identityOf(grants);
}

/** Returns the prefixes of all names that start with `prefix` and that a key may read. They do not overlap. */
export function readablePrefixes({ grants }: Identity, machine: string, prefix: string): readonly string[] {
  let readable = [prefix];
  for (const { allow } of grants) {
    if (allow === undefined) continue;
    const allowed = allow[machine] ?? [];
    readable = readable.flatMap((one) =>
      allowed.some((each) => one.startsWith(each)) ? [one] : allowed.filter((each) => each.startsWith(one)),
    );
  }
  const sorted = [...new Set(readable)].sort();
  return sorted.filter((one) => !sorted.some((other) => other !== one && one.startsWith(other)));
}
