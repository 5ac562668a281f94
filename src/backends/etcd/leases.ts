/** Leases on etcd. etcd can only end a lease as a whole, so each lock or other handle gets its own etcd lease. */

import { ConclaveError } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { LeaseBackend } from "../../client/lease.ts";
import type { CallOptions } from "../../client/options.ts";
import { type EtcdApi, isFailedPrecondition, type UrgentCallOptions } from "./api.ts";
import { leaseIdOf, type OwnedRecords } from "./owned-records.ts";
import { isLeaseMissing } from "./records.ts";
import { LEASE_GUARANTEES } from "./unsupported.ts";

/** The shortest time to live that etcd grants with its default settings. Every time to live is whole seconds. */
const MIN_TTL_MS = 2_000;
const TTL_UNIT_MS = 1_000;
const MAX_ENDING = 10_000;
const REPEATABLE = { isRepeatable: true } as const;

export const leaseLost = (): ConclaveError => new ConclaveError("LOST", "The lease has ended.");

/** Returns false if the lease exists, for example because the response to an earlier attempt was lost. */
export async function grantLease(api: EtcdApi, id: string, seconds: number, options: CallOptions): Promise<boolean> {
  try {
    await api.call("lease/grant", { ID: id, TTL: `${seconds}` }, { ...options, ...REPEATABLE });
    return true;
  } catch (error) {
    if (isFailedPrecondition(error)) return false;
    throw error;
  }
}

/** Asks one member for its version. Only warns, because fencing tokens protect the data with an older version too. */
async function warnIfOutdated(api: EtcdApi): Promise<void> {
  const { version } = await api.call<{ readonly version: string }>("maintenance/status", {}, REPEATABLE);
  const [, minor, patch] = /^3\.([45])\.(\d+)/.exec(version) ?? [];
  if (minor === undefined || Number(patch) >= (minor === "4" ? 31 : 13)) return;
  const risk = "can end a lease too early after its leader was paused, so two processes can hold the same lock";
  warn("etcd-version", `etcd ${version} ${risk}. Upgrade to etcd 3.4.31, 3.5.13 or later.`);
}

type RenewalCheck = (options: UrgentCallOptions) => Promise<boolean>;

export class EtcdLeases implements LeaseBackend {
  readonly guarantees = LEASE_GUARANTEES;
  readonly #api: EtcdApi;
  readonly #tokens: OwnedRecords;
  /** The leases whose end etcd has not confirmed yet. */
  readonly #ending = new Set<string>();
  readonly #checks = new Map<string, RenewalCheck>();
  #versionCheck: Promise<void> | null = null;

  /**
   * @param tokens has an etcd key for each lease that has a fencing token. The token is the revision that has created
   * the key
   */
  constructor(api: EtcdApi, tokens: OwnedRecords) {
    this.#api = api;
    this.#tokens = tokens;
  }

  roundTtlMs(ttlMs: number): number {
    return Math.max(MIN_TTL_MS, Math.ceil(ttlMs / TTL_UNIT_MS) * TTL_UNIT_MS);
  }

  async open(id: string, ttlMs: number): Promise<void> {
    const isNew = await grantLease(this.#api, leaseIdOf(id), ttlMs / TTL_UNIT_MS, {});
    if (!isNew && (await this.keepAlive(id, {})) === 0) throw leaseLost();
    this.#versionCheck ??= warnIfOutdated(this.#api).catch(() => {}); // The user of etcd might lack the permission.
  }

  async renew(id: string, timeoutMs: number): Promise<void> {
    const options = { timeoutMs, isUrgent: true };
    const [grantedMs, isValid] = await Promise.all([this.keepAlive(id, options), this.#checks.get(id)?.(options)]);
    if (grantedMs === 0 || isValid === false) throw leaseLost();
  }

  async token(id: string, signal: AbortSignal): Promise<number> {
    const [record] = await this.#tokens.create({ owner: id, key: id, value: null }, { signal });
    if (record === undefined) throw leaseLost();
    return record.created;
  }

  async end(id: string, options: CallOptions = {}): Promise<true> {
    this.#ending.add(id);
    // Bounds the set, because an id stays in it if the request fails and its caller does not repeat it.
    if (this.#ending.size > MAX_ENDING) this.#ending.delete(this.#ending.values().next().value ?? id);
    try {
      await this.#api.call("lease/revoke", { ID: leaseIdOf(id) }, { ...options, ...REPEATABLE });
    } catch (error) {
      if (!isLeaseMissing(error)) throw error;
    }
    this.#ending.delete(id);
    return true;
  }

  release(id: string): Promise<true> {
    return this.end(id); // The handle is the only one of its lease.
  }

  /**
   * If this client has asked to end the lease and has no response yet, ends it now and returns true. Otherwise returns
   * false.
   */
  async finishEnd(id: string, options: CallOptions): Promise<boolean> {
    return this.#ending.has(id) && this.end(id, options);
  }

  /** Restarts the time to live, and returns it; 0 if the lease has ended. */
  async keepAlive(id: string, options: UrgentCallOptions): Promise<number> {
    const { TTL = "0" } = await this.#api.call<{ readonly TTL?: string }>(
      "lease/keepalive",
      { ID: leaseIdOf(id) },
      { ...options, ...REPEATABLE },
    );
    return Math.max(0, Number(TTL) * TTL_UNIT_MS);
  }

  /** The lease is lost if the check returns false at a renewal. Returns a function that removes the check. */
  checkAtRenewals(id: string, check: RenewalCheck): () => void {
    this.#checks.set(id, check);
    return () => this.#checks.delete(id);
  }
}
