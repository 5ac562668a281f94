/**
 * Keys that expire. In etcd only leases expire, so a key with a time to live gets a lease that is never renewed.
 *
 * - A key of the key-value store is stored as it is, and expires with its own lease. The id of that lease contains the
 *   second in which it ends, so a reader learns the time to live without a further request.
 * - A key of a feature's space has its expiry time in its value, and readers ignore the key from that time on. Its
 *   lease only deletes it some time later, so one lease can serve many keys.
 */

import { ConclaveError } from "../../base/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import { dueAfter, type StoredEntry, type Write } from "../../features/key-value/plan.ts";
import type { Value } from "../../features/key-value/values.ts";
import type { EtcdApi } from "./api.ts";
import { grantLease } from "./leases.ts";
import { leaseIdOf } from "./owned-records.ts";
import { encodeStored, encodeWithDue, isLeaseMissing } from "./records.ts";

const SECOND_MS = 1_000;
/**
 * The number of lease ids for each second of expiry. These ids are all safe integers, unlike the ids from `leaseIdOf`.
 */
const IDS_PER_SECOND = 2 ** 20;

/** Returns when a key with this lease expires, as a time of day. */
export function dueOf(lease: string): StoredEntry["due"] {
  const id = Number(lease);
  if (id === 0) return undefined;
  return id > 0 && Number.isSafeInteger(id) ? Math.floor(id / IDS_PER_SECOND) * SECOND_MS : "lease";
}

/** A change, with the time of day at which its key expires if the key was read before. */
export type TimedWrite = Write & { readonly due?: StoredEntry["due"] };

/** A shared lease lasts at least this long, so that it outlasts the request that uses it. */
const MIN_SHARED_MS = 10_000;
/** A shared lease outlasts its key by at most this fraction of the key's time to live. */
const MAX_SHARED_DELAY = 1 / 8;

/** The leases that delete the expired keys of spaces. A client has fewer than 20 in use for each time to live. */
export class SharedLeases {
  readonly #api: EtcdApi;
  /** The leases, by the `nowMs` at which they end. */
  readonly #leases = new Map<number, { readonly id: string; isGranted: boolean }>();

  constructor(api: EtcdApi) {
    this.#api = api;
  }

  /** Returns the id of a lease that lasts at least this long. */
  async get(ttlMs: number, options: CallOptions): Promise<string> {
    const { clock, random } = this.#api.environment;
    const nowMs = clock.nowMs();
    const leastMs = Math.max(ttlMs, MIN_SHARED_MS);
    const stepMs = 2 ** Math.floor(Math.log2(leastMs * MAX_SHARED_DELAY));
    const endMs = Math.ceil((nowMs + leastMs) / stepMs) * stepMs;
    const lease = this.#leases.get(endMs) ?? { id: leaseIdOf(random.id()), isGranted: false };
    if (lease.isGranted) return lease.id;
    for (const ended of this.#leases.keys()) if (ended < nowMs) this.#leases.delete(ended);
    this.#leases.set(endMs, lease);
    // Concurrent calls each request the same lease instead of sharing one request, because each call has its own
    // deadline.
    await grantLease(this.#api, lease.id, Math.ceil((endMs - nowMs) / SECOND_MS), options);
    lease.isGranted = true;
    return lease.id;
  }

  /** Drops the cached leases, so that later calls request new leases. */
  forget(): void {
    this.#leases.clear();
  }
}

/** The leases of the keys in one request. */
export class ExpiryLeases {
  readonly #api: EtcdApi;
  readonly #owner: string;
  readonly #shared: SharedLeases | undefined;
  /** The ids of the granted leases, by their time to live in seconds. */
  readonly #granted = new Map<number, string>();
  #hasTtl = false;

  /**
   * @param owner the client's id of the lease with which the request is sent; "" without one
   * @param shared for the keys of a space
   */
  constructor(api: EtcdApi, owner: string, shared: SharedLeases | undefined) {
    this.#api = api;
    this.#owner = owner;
    this.#shared = shared;
  }

  /** Returns the fields of a put for the value and the expiry of its key. */
  async encode(value: Value, { expiry, due }: TimedWrite, options: CallOptions): Promise<object> {
    const fields = await this.#leaseOf(expiry, options);
    if (this.#shared === undefined) return { ...fields, value: encodeStored(value) };
    // Reads the clock after the request for the lease, whose response has corrected the clock even in a client's first
    // call.
    const dueMs = due ?? dueAfter(expiry, undefined, this.#api.clock.timeMs());
    return { ...fields, value: encodeWithDue(value, typeof dueMs === "number" ? dueMs : undefined) };
  }

  /** @throws ConclaveError `TIMEOUT` if the lease of a key expired or was revoked before the request reached etcd */
  async use<T>(request: Promise<T>): Promise<T> {
    try {
      return await request;
    } catch (cause) {
      if (!isLeaseMissing(cause) || !this.#hasTtl) throw cause;
      this.#shared?.forget(); // An administrator might have revoked the shared lease.
      const message = "The write has reached etcd after the end of its time to live, and was not made. Repeat it.";
      throw new ConclaveError("TIMEOUT", message, { cause });
    }
  }

  /** Removes leases that got no key. If that fails, they expire. */
  revoke(): void {
    for (const ID of this.#granted.values()) {
      this.#api.call("lease/revoke", { ID }, { isRepeatable: false }).catch(() => {});
    }
  }

  async #leaseOf(expiry: Write["expiry"], options: CallOptions): Promise<object> {
    if (expiry === undefined) return {};
    if (expiry === "keep") return { ignore_lease: true };
    if (expiry === "lease") return { lease: leaseIdOf(this.#owner) };
    this.#hasTtl = true;
    if (this.#shared !== undefined) return { lease: await this.#shared.get(expiry, options) };
    const seconds = Math.ceil(expiry / SECOND_MS);
    const lease = this.#granted.get(seconds) ?? (await this.#grant(seconds, options));
    this.#granted.set(seconds, lease);
    return { lease };
  }

  async #grant(seconds: number, options: CallOptions): Promise<string> {
    const { clock, random } = this.#api.environment;
    for (;;) {
      const end = Math.floor(clock.timeMs() / SECOND_MS) + seconds;
      const id = `${end * IDS_PER_SECOND + Math.floor(random.next() * IDS_PER_SECOND)}`;
      if (await grantLease(this.#api, id, seconds, options)) return id;
    }
  }
}
