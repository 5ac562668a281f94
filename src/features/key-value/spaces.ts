/**
 * Key spaces. The store that `client.get` and `client.put` use is the space with the name "". Each feature that is
 * built on keys has a space of its own: another instance of `KeyValueMachine`, with its own keys, revisions and history
 * of changes. Commands address a space by its name, as they address a machine.
 */

import { checkName, SEPARATOR } from "../shared/checks.ts";

export const CACHES = "caches";
export const ONCE = "once";
export const RATE_LIMITS = "rate-limits";

/**
 * Returns the prefix of the keys of a cache, job or rate limiter.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function prefixOf(name: string): string {
  checkName(name);
  return name + SEPARATOR;
}

/**
 * Returns a key up to and including its last separator. For example, all keys of one rate limiter have the same group.
 */
export const keyGroupOf = (key: string): string => key.slice(0, key.lastIndexOf(SEPARATOR) + 1);
