/** Locks, semaphores and elections. */

/// <reference lib="esnext.disposable" preserve="true" />

import { abortedError } from "../../client/errors.ts";
import type { LeaseHandle } from "../../client/lease.ts";
import type { Leases } from "../../client/leases.ts";
import { CALL_OPTIONS, type CallOptions, LEASE_OPTIONS } from "../../client/options.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { type OptionTypes, rejectInvalid } from "../../platform/options.ts";
import { isAborted } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment, Clock } from "../../platform/runtime/environment.ts";
import { tracing } from "../../platform/runtime/tracing.ts";
import { checkName } from "../shared/checks.ts";
import { linkExpiringSignal } from "../shared/expiring-signal.ts";
import { warnOfLateError } from "../shared/late-error.ts";
import { translateRejection, translateRejections } from "../shared/rejections.ts";
import { traceUntilAborted } from "../shared/trace.ts";
import { rejectOnAbort, withTimeout } from "../shared/waiting.ts";
import type { ElectedLeader, GrantedLock, LockBackend } from "./backend.ts";

/** Options of `lock` and `tryLock`. */
export interface LockOptions {
  /**
   * The time to live: if this client fails, others get the lock after this time. From 10 ms to 24 hours; default: the
   * `ttlMs` of the client, 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Stops waiting after this time, with `TIMEOUT`, and leaves the queue. By default, `lock` waits without a limit. */
  readonly timeoutMs?: number;
  /** Stops waiting, with `ABORTED`. */
  readonly signal?: AbortSignal;
  /** This client can acquire the lock again while it holds it. The lock is released after the last `release`. */
  readonly reentrant?: boolean;
}

export const TRY_LOCK_OPTIONS: OptionTypes<Omit<LockOptions, "reentrant">> = {
  ttlMs: "number?",
  ...CALL_OPTIONS,
};
export const LOCK_OPTIONS: OptionTypes<LockOptions> = { ...TRY_LOCK_OPTIONS, reentrant: "boolean?" };

/** Options of `semaphore`. */
export interface SemaphoreOptions extends Omit<LockOptions, "reentrant"> {
  /** The most holders at the same time, up to 1,000,000. All clients must pass the same number. */
  readonly permits: number;
}

export const SEMAPHORE_OPTIONS: OptionTypes<SemaphoreOptions> = { permits: "number", ...TRY_LOCK_OPTIONS };

/**
 * A lock, a permit of a semaphore, or the leadership of an election, while this client holds it. It is renewed until it
 * is released.
 */
export interface Lock {
  readonly name: string;
  /**
   * A fencing token: larger than that of every earlier holder of any lock. A store that remembers the largest token can
   * reject late writes of earlier holders.
   */
  readonly fencingToken: number;
  /**
   * Aborted before another client can hold the lock, if it could not be renewed in time, and when it is released. Check
   * `signal.aborted` before each step: it reads the clock, while the `abort` event is late after a pause of the
   * process.
   */
  readonly signal: AbortSignal;
  /** False as soon as another client may hold the lock. */
  readonly isHeld: boolean;
  /** Resolves when the cluster has released the lock. See `Lease.release`. */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Options of `elect` and `runSingleton`. */
export interface ElectOptions {
  /** A value for observers, such as the address of this process. At most 16 KiB, encoded. */
  readonly value?: unknown;
  /**
   * If this client fails, another leader is elected after this time. From 10 ms to 24 hours; default: the `ttlMs`
   * of the client, 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Leaves the election, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const RUN_SINGLETON_OPTIONS: OptionTypes<ElectOptions> = { value: "unknown?", ...LEASE_OPTIONS };

/** Only `elect` has a timeout: `runSingleton` takes part again whenever it has lost the leadership. */
export type TimedElectOptions = ElectOptions & Pick<LockOptions, "timeoutMs">;

export const ELECT_OPTIONS: OptionTypes<TimedElectOptions> = { ...RUN_SINGLETON_OPTIONS, timeoutMs: "number?" };

/** The leadership of an election, until it is released. */
export interface Leadership extends Lock {
  /** Changes the value for observers. @throws ConclaveError `LOST` */
  proclaim(value: unknown, options?: CallOptions): Promise<void>;
}

/** The arguments of a function that `runSingleton` runs. */
export interface LeaderContext {
  /** Aborted before another process may run the function, and with the caller's signal. The function must stop then. */
  readonly signal: AbortSignal;
  /** The fencing token: larger than that of every earlier run. */
  readonly fencingToken: number;
}

interface AcquireOptions {
  readonly ttlMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** How errors call it. Default: by its kind and name. */
  readonly what?: string | undefined;
}

/** Only the first of several reentrant locks is acquired; the others share it. */
interface ReentrantLock {
  readonly acquired: Promise<HeldLock>;
  /** Stops waiting for the lock. */
  readonly controller: AbortController;
  /** The calls that hold the lock or wait for it. */
  count: number;
}

/** A lock that the cluster has granted, by the key of the backend. It is held as long as its lease. */
interface HeldLock extends GrantedLock {
  readonly lease: LeaseHandle;
}

export class Locks {
  readonly #environment: ClientEnvironment;
  readonly #clock: Clock;
  readonly #leases: Leases;
  readonly #backend: LockBackend;
  readonly #reentrant = new Map<string, ReentrantLock>();

  constructor(environment: ClientEnvironment, leases: Leases, backend: LockBackend) {
    this.#environment = environment;
    this.#clock = environment.clock;
    this.#leases = leases;
    this.#backend = backend;
  }

  lock(name: string, options: LockOptions): Promise<Lock> {
    const { ttlMs, reentrant } = options;
    return withTimeout(this.#clock, options, `the lock "${name}"`, async (signal) => {
      if (reentrant === true) return this.#lockReentrant(name, { ttlMs, signal });
      return new AcquiredLock(await this.#acquire(keyOf("lock", name), 1, { ttlMs, signal }), name);
    });
  }

  async tryLock(name: string, options: LockOptions): Promise<Lock | null> {
    const held = await withTimeout(this.#clock, options, `the lock "${name}"`, async (signal) =>
      this.#request(keyOf("lock", name), 1, { ttlMs: options.ttlMs, signal }, null, false),
    );
    return held === null ? null : new AcquiredLock(held, name);
  }

  async semaphore(name: string, { permits, ttlMs, ...options }: SemaphoreOptions): Promise<Lock> {
    const key = keyOf("semaphore", name);
    const acquire = (signal?: AbortSignal) => this.#acquire(key, permits, { ttlMs, signal });
    return new AcquiredLock(await withTimeout(this.#clock, options, `the semaphore "${name}"`, acquire), name);
  }

  async elect(name: string, options: TimedElectOptions): Promise<Leadership> {
    const held = await withTimeout(this.#clock, options, `the election "${name}"`, async (signal) =>
      this.#elect(name, options, signal),
    );
    const update = async (value: unknown, callOptions: CallOptions = {}): Promise<void> => {
      if (await this.#backend.update({ name: held.name, owner: held.owner, value }, callOptions)) return;
      throw new ConclaveError("LOST", `This process no longer leads the election "${name}".`);
    };
    const proclaim: Leadership["proclaim"] = (value, callOptions) =>
      rejectInvalid("proclaim", callOptions, CALL_OPTIONS) ?? update(value, callOptions);
    return Object.assign(new AcquiredLock(held, name), { proclaim });
  }

  #elect(name: string, { value = null, ttlMs }: ElectOptions, signal?: AbortSignal, what?: string): Promise<HeldLock> {
    return this.#acquire(keyOf("election", name), 1, { ttlMs, signal, what }, value);
  }

  async *observe(name: string, signal: AbortSignal): AsyncGenerator<ElectedLeader | null, void, undefined> {
    yield* this.#backend.watchHolder(keyOf("election", name), signal);
  }

  async runSingleton<T>(
    name: string,
    run: (context: LeaderContext) => Promise<T> | T,
    options: ElectOptions,
  ): Promise<T | undefined> {
    const what = `The singleton "${name}"`;
    const wasOpen = !this.#leases.isClosing;
    for (;;) {
      let leadership: HeldLock;
      try {
        leadership = await this.#elect(name, options, options.signal, what);
      } catch (error) {
        if (wasOpen && hasCode(error, "CLOSED")) return undefined;
        throw error;
      }
      const { token, lease } = leadership;
      const signal = linkExpiringSignal(lease.signal, options.signal);
      try {
        const result = await lease.run(() => run({ signal, fencingToken: token }));
        // After the leadership was lost, another process may run the function: this result does not count.
        if (lease.isHeld) return result;
      } catch (error) {
        if (lease.isHeld && options.signal?.aborted !== true) throw error;
        warnOfLateError(this.#environment, what, error, signal);
      } finally {
        await lease.release();
      }
      if (options.signal?.aborted === true) throw abortedError(options.signal);
    }
  }

  /** Waits for a permit. */
  async #acquire(key: string, permits: number, options: AcquireOptions, value: unknown = null): Promise<HeldLock> {
    const held = await this.#request(key, permits, options, value, true);
    if (held === null)
      throw new ConclaveError("LOST", `${options.what ?? describe(key)} was not granted: the request has expired.`);
    return held;
  }

  /** @returns null if `wait` is false and there is no free permit */
  async #request(
    key: string,
    permits: number,
    { ttlMs, signal, what = describe(key) }: AcquireOptions,
    value: unknown,
    wait: boolean,
  ): Promise<HeldLock | null> {
    let attempts = 0;
    const attempt = (handle: LeaseHandle): Promise<GrantedLock | null> => {
      const ask = () => this.#backend.acquire({ name: key, permits, value, wait }, handle, signal);
      if (++attempts === 1) return ask();
      // The holder may be the first attempt, if this one has overtaken the end of its lease.
      return ask().then((granted) => granted ?? this.#leases.waitForEnds(ttlMs).then(ask));
    };
    const { lease, result } = await tracing.lock.trace({ phase: "wait", name: key }, () =>
      this.#leases.acquireWithoutSignal({ ttlMs, signal, wait, what }, (handle) =>
        // The backend may wait for the opening of the lease, which has no signal.
        translateRejections(rejectOnAbort(attempt(handle), signal)),
      ),
    );
    if (result === null) void lease.release();
    else traceUntilAborted(tracing.lock, { phase: "hold", name: key }, lease);
    return result && { ...result, lease };
  }

  async #lockReentrant(name: string, options: AcquireOptions): Promise<Lock> {
    const { signal } = options;
    if (isAborted(signal)) throw abortedError(signal);
    let shared = this.#reentrant.get(name);
    if (shared === undefined) {
      const controller = new AbortController();
      const acquired = this.#acquire(keyOf("lock", name), 1, { ...options, signal: controller.signal });
      shared = { acquired, controller, count: 0 };
      this.#reentrant.set(name, shared);
    }
    const own = shared;
    own.count++;
    const forget = (): void => {
      if (this.#reentrant.get(name) === own) this.#reentrant.delete(name);
    };
    /** Returns true for the last of the calls that share the lock. */
    const leave = (): boolean => {
      own.count--;
      if (own.count === 0) forget();
      return own.count === 0;
    };
    let held: HeldLock;
    try {
      held = await rejectOnAbort(own.acquired, signal);
    } catch (error) {
      if (!isAborted(signal)) forget();
      if (leave()) {
        own.controller.abort();
        own.acquired.then(
          (late) => late.lease.release(), // The lock was granted just before.
          () => {},
        );
      }
      throw error;
    }
    if (!held.lease.isHeld) {
      forget();
      return this.#lockReentrant(name, options);
    }
    let isReleased = false;
    return new AcquiredLock(held, name, async () => {
      if (isReleased) return;
      isReleased = true;
      if (leave()) await held.lease.release();
    });
  }
}

/** A class, because V8 keeps an object literal with getters until the next full garbage collection. */
class AcquiredLock implements Lock {
  readonly name: string;
  readonly fencingToken: number;
  readonly release: () => Promise<void>;
  readonly #lease: LeaseHandle;

  constructor({ token, lease }: HeldLock, name: string, release = lease.release) {
    this.name = name;
    this.fencingToken = token;
    this.release = release;
    this.#lease = lease;
  }

  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  get isHeld(): boolean {
    return this.#lease.isHeld;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}

/** Returns how errors call the lock with this key of the backend, such as `The semaphore "uploads"`. */
function describe(key: string): string {
  const colon = key.lastIndexOf(":");
  return `The ${key.slice(colon + 1)} "${key.slice(0, colon)}"`;
}

/** The key of a lock for the backend. @throws ConclaveError `INVALID_ARGUMENT` */
export const lockKey = (name: string): string => keyOf("lock", name);

/**
 * The key of the backend. Locks, semaphores and elections have names of their own. The key starts with the name,
 * because access rights depend on it.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the name is invalid: the backend only sees the key, which is never empty
 */
function keyOf(kind: "lock" | "semaphore" | "election", name: string): string {
  try {
    checkName(name);
  } catch (error) {
    throw translateRejection(error);
  }
  return `${name}:${kind}`;
}
