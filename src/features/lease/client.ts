/** Leases, and the keys that are attached to them. */

/// <reference lib="esnext.disposable" preserve="true" />

import { closableIterator } from "../../client/closable-iterator.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
} from "../../client/options.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes, rejectInvalid } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { type GrantRequest, requestGrant } from "../shared/grant.ts";
import { KeepAlive } from "../shared/keep-alive.ts";
import type { Handle, OpenHandles } from "../shared/open-handles.ts";
import { translateRejections } from "../shared/retry.ts";
import { readPages, type StateUpdate, watchState } from "../shared/watch-state.ts";
import type { LeaseBackend } from "./backend.ts";
import type { LeaseChange, LeasedEntry, PutRequest } from "./machine.ts";

/** Options of `lease`. */
export interface LeaseOptions {
  /** The time to live: if this client fails, the keys are deleted after this time. From 10 ms to 24 hours; default 10,000 ms. */
  readonly ttlMs?: number;
  /** Cancels the request, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const LEASE_OPTIONS: OptionTypes<LeaseOptions> = { ttlMs: "number?", signal: "AbortSignal?" };

/** A lease, which is renewed until it is released. */
export interface Lease {
  /** Larger than that of every earlier lease. */
  readonly token: number;
  /** Aborted before the cluster deletes the keys, and when the lease is released. See `Lock.signal`. */
  readonly signal: AbortSignal;
  /** False as soon as the lease may have expired. */
  readonly isHeld: boolean;
  /**
   * Sets a key, and attaches it to this lease. Values are plain data of up to 64 KiB.
   *
   * @throws ConclaveError `LOST`, `BUSY`, `TOO_LARGE`; Rejection `TAKEN` if a later lease has the key
   */
  put(key: string, value: unknown, options?: CallOptions): Promise<void>;
  /** Deletes a key. Returns false if it is not attached to this lease. */
  delete(key: string, options?: CallOptions): Promise<boolean>;
  /** Deletes the lease and its keys. Resolves when the cluster has done so, or the lease has expired. */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** An update of a watch of leased keys. */
export type LeasedChange =
  /** All keys. They replace everything that was reported before. */
  { readonly type: "current"; readonly entries: readonly LeasedEntry[] } | LeaseChange;

/** The keys of all leases, of any client. */
export interface LeasedKeys {
  /** Returns null if the key does not exist. */
  get(key: string, options?: ReadOptions): Promise<LeasedEntry | null>;
  /** All keys with a prefix, in order. */
  list(prefix: string, options?: ReadOptions): Promise<readonly LeasedEntry[]>;
  /**
   * Watches keys with a prefix: first reports all of them, then each change. Ends with `ABORTED` or `CLOSED`.
   *
   * Prefixes that end with the first slash of the keys, such as "workers/", are the most efficient.
   */
  watch(prefix: string, options?: { readonly signal?: AbortSignal }): AsyncIterableIterator<LeasedChange>;
}

const DEFAULT_TTL_MS = 10_000;
/** Separates the keys of users from those of the service registry. */
const KEY_PREFIX = "key:";

export interface LeasesOptions {
  readonly environment: ClientEnvironment;
  readonly handles: OpenHandles;
  readonly backend: LeaseBackend;
}

/** A lease with the keys of the backend. */
export interface RawLease extends Handle {
  readonly token: number;
  readonly isHeld: boolean;
  put(
    key: string,
    value: unknown,
    options?: CallOptions,
    claim?: Pick<PutRequest, "author" | "ifUnclaimed">,
  ): Promise<void>;
  delete(key: string, options?: CallOptions): Promise<boolean>;
}

export class Leases {
  readonly #options: LeasesOptions;

  constructor(options: LeasesOptions) {
    this.#options = options;
  }

  async lease(options: LeaseOptions): Promise<Lease> {
    const raw = await this.rawLease(options);
    return {
      token: raw.token,
      signal: raw.signal,
      get isHeld() {
        return raw.isHeld;
      },
      put: (key, value, callOptions) =>
        rejectInvalid("lease.put", callOptions, CALL_OPTIONS) ?? raw.put(KEY_PREFIX + key, value, callOptions),
      delete: (key, callOptions) =>
        rejectInvalid("lease.delete", callOptions, CALL_OPTIONS) ?? raw.delete(KEY_PREFIX + key, callOptions),
      release: raw.release,
      [Symbol.asyncDispose]: raw.release,
    };
  }

  /**
   * @param onRenewed called with the number of keys after each renewal
   * @throws ConclaveError `BUSY`, `ABORTED`, `INVALID_ARGUMENT`
   */
  async rawLease(
    { ttlMs: requestedTtlMs = DEFAULT_TTL_MS, signal }: LeaseOptions,
    onRenewed: (keys: number) => void = () => {},
  ): Promise<RawLease> {
    const { environment, handles, backend } = this.#options;
    const ttlMs = backend.roundTtlMs?.(requestedTtlMs) ?? requestedTtlMs;
    let owner = "";
    const grant = await requestGrant({ environment, handles, ttlMs, signal, wait: false }, (id) => {
      owner = id;
      const submit = async (options: CallOptions) => {
        const { token } = await translateRejections(backend.grant({ owner, ttlMs }, options));
        return { granted: token, revision: 0 };
      };
      // Leases are never queued.
      const request: GrantRequest<number> = {
        submit,
        renew: submit,
        notified: async () => null,
        cancel: (options) => backend.revoke({ owner }, options),
      };
      return request;
    });
    if (grant === null) throw new ConclaveError("LOST", "The lease has expired before it was granted.");
    const keepAlive = new KeepAlive({
      environment,
      what: "The lease",
      ttlMs,
      requestedMs: grant.requestedMs,
      renew: async (options) => {
        const renewed = await backend.renew({ owner }, options);
        if (renewed !== null) onRenewed(renewed.keys);
        return renewed !== null;
      },
      release: (options) => backend.revoke({ owner }, options),
    });
    const lost = (): ConclaveError => new ConclaveError("LOST", "The lease has expired.");
    return handles.add({
      token: grant.granted,
      signal: keepAlive.signal,
      get isHeld() {
        return keepAlive.isHeld;
      },
      put: async (key, value, options, claim) => {
        if (!keepAlive.isHeld) throw lost();
        if (await translateRejections(backend.put({ owner, key, value, ...claim }, options))) return;
        keepAlive.expired();
        throw lost();
      },
      delete: (key, options) => backend.delete({ owner, key }, options),
      release: () => {
        const released = keepAlive.release();
        handles.addRelease(released);
        return released;
      },
    });
  }

  get keys(): LeasedKeys {
    const watchRaw = this.watchRaw.bind(this);
    const toUserKey = <T extends { readonly key: string }>(entry: T): T => ({
      ...entry,
      key: entry.key.slice(KEY_PREFIX.length),
    });
    return {
      get: async (key, options = {}) => {
        checkOptions("leased.get", options, READ_OPTIONS);
        const entry = await this.#options.backend.get(KEY_PREFIX + key, options);
        return entry && toUserKey(entry);
      },
      list: async (prefix, options = {}) => {
        checkOptions("leased.list", options, READ_OPTIONS);
        return (await this.listRaw(KEY_PREFIX + prefix, options)).map(toUserKey);
      },
      watch: (prefix, options = {}) => {
        checkOptions("leased.watch", options, SIGNAL_OPTIONS);
        return closableIterator(options.signal, async function* (ended) {
          for await (const update of watchRaw(KEY_PREFIX + prefix, ended)) {
            if (update.type === "current") yield { ...update, entries: update.entries.map(toUserKey) };
            else yield toUserKey(update.change);
          }
        });
      },
    };
  }

  /** All keys of the backend with a prefix. */
  async listRaw(prefix: string, options: ReadOptions): Promise<readonly LeasedEntry[]> {
    const { entries } = await readPages((after) => this.#options.backend.list({ prefix, after }, options));
    return entries;
  }

  /** Watches the keys of the backend with a prefix. */
  watchRaw(
    prefix: string,
    signal: AbortSignal,
  ): AsyncGenerator<StateUpdate<LeasedEntry, LeaseChange>, void, undefined> {
    const { environment, backend } = this.#options;
    return watchState({
      environment,
      page: (after) => backend.list({ prefix, after }, { signal }),
      changes: (fromRevision) => backend.changes(prefix, fromRevision, signal),
    });
  }
}
