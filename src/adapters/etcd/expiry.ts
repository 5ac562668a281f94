/**
 * Keys that expire. In etcd only leases do, so a key with a time to live gets a lease that is never renewed. Its id
 * contains the second in which it ends: readers then need no further request for each key.
 */

import type { CallOptions } from "../../client/options.ts";
import type { StoredEntry, Write } from "../../features/key-value/plan.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { type Gateway, isFailedPrecondition } from "./gateway.ts";
import { leaseIdOf } from "./owned-records.ts";
import { isLeaseMissing } from "./records.ts";

const SECOND_MS = 1_000;
/** The number of ids for each second. They are all safe integers, unlike those of `leaseIdOf`. */
const IDS_PER_SECOND = 2 ** 20;

/** Returns when a key with this lease expires, as a time of day. */
export function dueOf(lease: string): StoredEntry["due"] {
  const id = Number(lease);
  if (id === 0) return undefined;
  return id > 0 && Number.isSafeInteger(id) ? Math.floor(id / IDS_PER_SECOND) * SECOND_MS : "lease";
}

/** The leases of the keys in one request. */
export class ExpiryLeases {
  readonly #gateway: Gateway;
  readonly #owner: string;
  /** The ids of the granted leases, by their time to live in seconds. */
  readonly #granted = new Map<number, string>();

  /** @param owner the client's id of the lease with which the request is sent; "" without one */
  constructor(gateway: Gateway, owner: string) {
    this.#gateway = gateway;
    this.#owner = owner;
  }

  /** Returns the fields of a put that give its key an expiry. */
  async of(expiry: Write["expiry"], options: CallOptions): Promise<object> {
    if (expiry === undefined) return {};
    if (expiry === "keep") return { ignore_lease: true };
    if (expiry === "lease") return { lease: leaseIdOf(this.#owner) };
    const seconds = Math.ceil(expiry / SECOND_MS);
    const lease = this.#granted.get(seconds) ?? (await this.#grant(seconds, options));
    this.#granted.set(seconds, lease);
    return { lease };
  }

  /** Waits for the request. @throws ConclaveError `TIMEOUT` if a time to live has ended before it arrived */
  async use<T>(request: Promise<T>): Promise<T> {
    try {
      return await request;
    } catch (cause) {
      if (!isLeaseMissing(cause) || this.#granted.size === 0) throw cause;
      throw new ConclaveError("TIMEOUT", "The write has reached etcd after the end of its time to live.", { cause });
    }
  }

  /** Removes leases that have got no key. If that fails, they expire. */
  revoke(): void {
    for (const ID of this.#granted.values()) {
      this.#gateway.call("lease/revoke", { ID }, { isRepeatable: false }).catch(() => {});
    }
  }

  async #grant(seconds: number, options: CallOptions): Promise<string> {
    const { clock, random } = this.#gateway.environment;
    for (;;) {
      const end = Math.floor(clock.timeMs() / SECOND_MS) + seconds;
      const ID = `${end * IDS_PER_SECOND + Math.floor(random.next() * IDS_PER_SECOND)}`;
      try {
        await this.#gateway.call("lease/grant", { ID, TTL: `${seconds}` }, { ...options, isRepeatable: true });
        return ID;
      } catch (error) {
        if (!isFailedPrecondition(error)) throw error; // The id is taken.
      }
    }
  }
}
