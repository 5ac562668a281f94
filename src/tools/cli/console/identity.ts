/**
 * Reads the rights from the secret of this process, to request only what is allowed. The nodes check the rights again.
 */

import { identityOf, parseGrant } from "../../../platform/security/grant.ts";
import { type Identity, isPrefix, patternsOf } from "../../../platform/security/rights.ts";
import { parseSecret } from "../../../platform/security/secret.ts";
import { readOwnSecret } from "../../../platform/security/secret-variables.ts";

export function ownIdentity(): Identity {
  const secret = readOwnSecret();
  return identityOf(secret === undefined ? [] : parseSecret(secret).grants.map(parseGrant));
}

/** Narrows `prefix` to the prefixes that the secret is allowed to list. The results are sorted, and do not overlap. */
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
