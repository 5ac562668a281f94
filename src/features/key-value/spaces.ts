/**
 * Key spaces. The users' store is the space without a name. Each feature that is built on the store has a space of its
 * own: another instance of the machine, with its own keys, revisions and history of changes. A space is addressed like
 * a machine with its name, so the rights of a caller apply to each space separately.
 */

import type { Leases } from "../../client/leases.ts";
import { invalidArgument } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { checkName, SEPARATOR } from "../shared/checks.ts";
import { translateRejection } from "../shared/rejections.ts";
import type { KeyValueStore } from "./client.ts";

export const CACHES = "caches";
export const ONCE = "once";
export const RATE_LIMITS = "rate-limits";
export const SERVICES = "services";

/** The parts of a client that a feature with a space needs, on any backend. */
export interface SpaceClientOptions {
  readonly environment: ClientEnvironment;
  readonly leases: Leases;
  readonly store: KeyValueStore;
}

/**
 * Returns the prefix of the keys of a cache, job, rate limiter or service. It starts with the name, so that the rights
 * to the name apply to it.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function prefixOf(name: string): string {
  try {
    checkName(name);
  } catch (error) {
    throw translateRejection(error);
  }
  if (name.isWellFormed()) return name + SEPARATOR;
  throw invalidArgument("A name must not contain lone surrogates.");
}

/** Returns a key up to its last separator, such as the prefix of one of the rate limiters with a name. */
export const groupOf = (key: string): string => key.slice(0, key.lastIndexOf(SEPARATOR) + 1);

/**
 * Returns the prefixes of a key that end with its first and its second separator, such as those of a service and of an
 * instance. A change wakes only the watches of these.
 */
export function topicsOf(key: string): string[] {
  const first = key.indexOf(SEPARATOR) + 1;
  const second = key.indexOf(SEPARATOR, first) + 1;
  return [first, second].filter((end) => end > 0).map((end) => key.slice(0, end));
}
