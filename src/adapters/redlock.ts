/**
 * The calls of the package `redlock` 5, over the locks of a cluster. A lock survives the failure of any minority of the
 * nodes, and has a fencing token.
 *
 * @example
 * ```ts
 * import { Redlock } from "conclave/adapters/redlock";
 *
 * const redlock = new Redlock(client);
 * await redlock.using(["invoices"], 5_000, async (signal) => {
 *   if (!signal.aborted) await client.put("invoices/7", "sent");
 * });
 * ```
 */

import { EventEmitter } from "node:events";
import { checkOptions, type OptionTypes } from "../base/api/options.ts";
import { standardClock, standardRandom } from "../base/async/clock.ts";
import { retryUntilAvailable } from "../base/async/retry.ts";
import { sleep } from "../base/async/wait.ts";
import { brandClass } from "../base/brand.ts";
import { hasCode, invalidArgument, messageOf } from "../base/errors.ts";
import type { Client } from "../client.ts";
import type { LockBackend } from "../features/lock/backend.ts";
import { lockKey } from "../features/lock/client.ts";
import type { LockOwner } from "../features/lock/machine.ts";
import { ExpiringSignal } from "../features/shared/expiring-signal.ts";
import { toNumber, withNumbers } from "./shared/numbers.ts";

/** `using` extends a lock no more often than this, whatever its threshold. */
const MIN_EXTEND_EVERY_MS = 50;

/** The settings of `Redlock`, with the same defaults as in the package `redlock`. */
export interface Settings {
  /**
   * The fraction of a duration by which clocks might drift apart. In this process, a lock counts as expired this much
   * earlier. Default 0.01.
   */
  readonly driftFactor: number;
  /** The attempts after the first one; -1 for no limit. Default 10. */
  readonly retryCount: number;
  /** Milliseconds between attempts. Default 200. */
  readonly retryDelay: number;
  /** The maximum number of milliseconds by which a delay is randomly longer or shorter. Default 100. */
  readonly retryJitter: number;
  /** `using` extends its lock when fewer than this many milliseconds are left. Default 500. */
  readonly automaticExtensionThreshold: number;
}

const SETTINGS: OptionTypes<Partial<Settings>> = {
  driftFactor: "number?",
  retryCount: "number?",
  retryDelay: "number?",
  retryJitter: "number?",
  automaticExtensionThreshold: "number?",
};

/** The signal that `using` passes to its routine. It is aborted before another process can hold the lock. */
export type RedlockAbortSignal = AbortSignal & {
  /** The reason, once the signal is aborted. */
  readonly error?: Error;
};

/**
 * Another process holds one of the resources. `Redlock` emits this error for each attempt that fails.
 *
 * @example
 * ```ts
 * import { Redlock, ResourceLockedError } from "conclave/adapters/redlock";
 *
 * const redlock = new Redlock(client);
 * redlock.on("error", (error) => {
 *   if (!(error instanceof ResourceLockedError)) console.error(error);
 * });
 * ```
 */
export class ResourceLockedError extends Error {
  override readonly name = "ResourceLockedError";

  static {
    brandClass(ResourceLockedError, "ResourceLockedError");
  }
}

/** The result of one attempt, in the format of the package `redlock`. It has one vote, which is the cluster's. */
interface ExecutionStats {
  readonly membershipSize: number;
  readonly quorumSize: number;
  readonly votesFor: ReadonlySet<unknown>;
  readonly votesAgainst: ReadonlyMap<unknown, Error>;
}

/** The result of `release`. */
interface ExecutionResult {
  /** The last attempt is the one that has succeeded. */
  readonly attempts: readonly Promise<ExecutionStats>[];
}

/** @param error missing if the attempt has succeeded */
const statsOf = async (error?: Error): Promise<ExecutionStats> => ({
  membershipSize: 1,
  quorumSize: 1,
  votesFor: new Set(error === undefined ? ["cluster"] : []),
  votesAgainst: new Map(error === undefined ? [] : [["cluster", error]]),
});

/**
 * All attempts to acquire, extend or release a lock have failed. `cause` is the error of the final attempt.
 *
 * @example
 * ```ts
 * import { ExecutionError, Redlock, ResourceLockedError } from "conclave/adapters/redlock";
 *
 * const redlock = new Redlock(client, { retryCount: 0 });
 * const lock = await redlock.acquire(["invoices"], 5_000);
 * const error: unknown = await redlock.acquire(["invoices"], 5_000).catch((reason) => reason);
 * console.log(error instanceof ExecutionError && error.cause instanceof ResourceLockedError); // true
 * await lock.release();
 * ```
 */
export class ExecutionError extends Error {
  override readonly name = "ExecutionError";
  readonly attempts: readonly Promise<ExecutionStats>[];

  static {
    brandClass(ExecutionError, "ExecutionError");
  }

  constructor(message: string, errors: readonly Error[]) {
    super(message, { cause: errors.at(-1) });
    this.attempts = errors.map(statsOf);
  }
}

/**
 * A lock on one or several resources, as returned by `acquire`. Other processes can get it after `release`, or when it
 * has expired.
 *
 * @example
 * ```ts
 * import { type Lock, Redlock } from "conclave/adapters/redlock";
 *
 * const lock: Lock = await new Redlock(client).acquire(["accounts/ann", "accounts/bob"], 5_000);
 * await client.put("transfer", `written with token ${lock.fencingToken}`);
 * await lock.release();
 * ```
 */
export class Lock {
  readonly redlock: Redlock;
  readonly resources: string[];
  /**
   * A number that is larger than the token of every earlier lock. A database that remembers the largest token can
   * reject late writes of an earlier holder.
   */
  readonly fencingToken: number;
  /** A string that is unique to this lock. */
  readonly value: string;
  /** The time of day at which the lock expires, in milliseconds; 0 after its release. */
  expiration = 0;
  /** The attempts of the call that has acquired or extended the lock. */
  attempts: readonly Promise<ExecutionStats>[] = [];
  /** @internal When the lock expires, by the clock of this process. */
  expiresAtMs = 0;
  /** @internal Called when an extension has changed `expiresAtMs`. */
  onRestart: (() => void) | null = null;
  /** @internal */
  readonly owners: readonly LockOwner[];

  /** @internal Use `acquire`. */
  constructor(redlock: Redlock, resources: string[], owners: readonly LockOwner[], token: number) {
    this.redlock = redlock;
    this.resources = resources;
    this.owners = owners;
    this.fencingToken = token;
    this.value = String(token);
  }

  /** @throws ExecutionError if the lock has expired */
  release(): Promise<ExecutionResult> {
    return this.redlock.release(this);
  }

  /**
   * Restarts the time until the lock expires.
   *
   * @param duration milliseconds from now on
   * @throws ExecutionError if the lock has expired
   */
  extend(duration: number): Promise<Lock> {
    return this.redlock.extend(this, duration);
  }
}

/** A client of Conclave or etcd. */
interface LockClient extends Pick<Client, "close" | "lock"> {
  /** @internal */
  readonly lockBackend: LockBackend;
}

const DEFAULTS: Settings = {
  driftFactor: 0.01,
  retryCount: 10,
  retryDelay: 200,
  retryJitter: 100,
  automaticExtensionThreshold: 500,
};
const environment = { clock: standardClock, random: standardRandom };

/**
 * Locks with the same calls as the package `redlock`. A lock here and a lock of `client.lock` with the same name
 * exclude each other.
 *
 * Emits `error` for each attempt that fails. Programs need no listener for that.
 *
 * @example
 * ```ts
 * import { Redlock } from "conclave/adapters/redlock";
 *
 * const redlock = new Redlock(client, { retryCount: 5 });
 * const lock = await redlock.acquire(["accounts/ann", "accounts/bob"], 5_000);
 * await lock.release();
 * ```
 */
export class Redlock extends EventEmitter {
  readonly settings: Settings;
  readonly #client: LockClient;

  /**
   * @param client a client of Conclave, or of `conclave/etcd`
   * @param scripts not supported: in the package `redlock`, it replaces the Lua scripts that Redis runs
   */
  constructor(client: LockClient, settings: Partial<Settings> = {}, scripts?: never) {
    super();
    if (Object.values(scripts ?? {}).some((script) => script !== undefined))
      throw invalidArgument("Redlock does not support the scripts of Redis. Remove the third argument.");
    this.on("error", () => {}); // Without a listener, `emit` would throw the error.
    if (client?.lockBackend === undefined) throw new TypeError("Pass one client of Conclave, not an array.");
    this.#client = client;
    this.settings = merge(DEFAULTS, settings);
  }

  /** Closes the client. */
  quit(): Promise<void> {
    return this.#client.close();
  }

  /**
   * Locks all resources, or none of them.
   *
   * @param duration milliseconds until the lock expires, from 1 to `Number.MAX_SAFE_INTEGER`
   * @throws ExecutionError if another process holds one of them during all attempts
   */
  async acquire(resources: string[], duration: number, settings: Partial<Settings> = {}): Promise<Lock> {
    const ttlMs = ttlOf(duration);
    const { lockBackend } = this.#client;
    // Programs in JavaScript pass the id of a row as it is, because Redis converts it.
    const names = new Set(
      Array.from(resources, (name) => (Number.isFinite(name) || typeof name === "bigint" ? `${name}` : name)),
    );
    return this.#attemptLock(settings, async () => {
      // Each attempt has its own ids, because the release of the previous attempt might arrive late.
      const owners = [...names].map((name) => ({ name: lockKey(name), owner: environment.random.id() }));
      const startMs = environment.clock.nowMs();
      /** The locks that this attempt might hold. */
      const acquired = new Set(owners);
      const requests = owners.map(async (owner) => {
        const token = await lockBackend.acquireFor({ ...owner, ttlMs });
        if (token !== null) return token;
        acquired.delete(owner);
        throw new ResourceLockedError(`Another process holds the lock "${owner.name}".`);
      });
      try {
        const lock = new Lock(this, resources, owners, Math.max(0, ...(await Promise.all(requests))));
        return this.#restart(lock, startMs, ttlMs, settings);
      } catch (error) {
        const results = await Promise.allSettled(requests);
        // The release is repeated, so that a lock that no caller holds does not stay for its whole duration.
        const mayHold = results.some((one) => one.status === "fulfilled" || hasCode(one.reason, "UNKNOWN_OUTCOME"));
        const release = () => Promise.all([...acquired].map((owner) => lockBackend.release(owner)));
        const released = release().catch(
          () => mayHold && void retryUntilAvailable(environment, release).catch(() => {}),
        );
        // After other errors the cluster is not responding, so the release is not awaited.
        if (error instanceof ResourceLockedError) await released;
        throw error;
      }
    });
  }

  /** Releases a lock. @throws ExecutionError if it has expired, or the cluster can't be reached */
  async release(lock: Lock, settings: Partial<Settings> = {}): Promise<ExecutionResult> {
    merge(this.settings, settings); // Checked first, before the lock counts as released.
    const { expiresAtMs } = lock;
    lock.expiration = 0;
    lock.expiresAtMs = 0;
    const release = async (): Promise<void> => {
      const released = await Promise.all(lock.owners.map((owner) => this.#client.lockBackend.release(owner)));
      if (released.includes(false)) throw new LostError();
    };
    const { attempts } = await this.#attempt(settings, release, expiresAtMs);
    return { attempts };
  }

  /** Restarts the time until a lock expires, and returns the lock. @throws ExecutionError if it has expired */
  async extend(lock: Lock, duration: number, settings: Partial<Settings> = {}): Promise<Lock> {
    const ttlMs = ttlOf(duration);
    return this.#attemptLock(settings, async () => {
      const startMs = environment.clock.nowMs();
      if (startMs >= lock.expiresAtMs) throw new LostError();
      // A shorter duration applies at once, because the cluster might shorten the lock even if its response is lost.
      if (startMs + ttlMs < lock.expiresAtMs) this.#restart(lock, startMs, ttlMs, settings);
      const { lockBackend } = this.#client;
      const extended = await Promise.all(lock.owners.map((owner) => lockBackend.extend({ ...owner, ttlMs })));
      if (extended.includes(false)) throw new LostError();
      return this.#restart(lock, startMs, ttlMs, settings);
    });
  }

  /**
   * Runs a function while it holds a lock, which is extended until the function has ended.
   *
   * @param duration milliseconds after which others get the lock if this process fails
   * @returns the result of the function
   * @throws ExecutionError if the lock could not be acquired, or has expired before the function had ended
   */
  using<T>(resources: string[], duration: number, routine: Routine<T>): Promise<T>;
  using<T>(
    resources: string[],
    duration: number,
    settings: Partial<Settings> | undefined,
    routine: Routine<T>,
  ): Promise<T>;
  async using<T>(
    resources: string[],
    duration: number,
    third: Partial<Settings> | Routine<T> | undefined,
    fourth?: Routine<T>,
  ): Promise<T> {
    const [settings = {}, routine] = typeof third === "function" ? [{}, fourth ?? third] : [third, fourth];
    if (typeof routine !== "function") throw new TypeError("The last argument of `using` must be a function.");
    const { automaticExtensionThreshold } = merge(this.settings, settings);
    if (automaticExtensionThreshold > ttlOf(duration) - 100) {
      throw new RangeError("The duration must be at least 100 ms longer than `automaticExtensionThreshold`.");
    }
    const lock = await this.acquire(resources, duration, settings);
    const expiring = new ExpiringSignal(environment.clock, lock.expiresAtMs, () => new LostError());
    const ended = new AbortController();
    const extend = async (): Promise<void> => {
      while (!expiring.hasExpired) {
        // The function can extend the lock too, to a longer or shorter time.
        const restarted = new AbortController();
        lock.onRestart = () => {
          expiring.expireAt(lock.expiresAtMs);
          restarted.abort();
        };
        const delayMs = Math.max(MIN_EXTEND_EVERY_MS, expiring.remainingMs - automaticExtensionThreshold);
        await sleep(environment.clock, delayMs, ended.signal, restarted.signal);
        ended.signal.throwIfAborted();
        if (restarted.signal.aborted) continue;
        await this.extend(lock, duration, { ...settings, retryCount: 0 }).catch(({ cause }) => {
          if (cause instanceof LostError) expiring.abort(() => cause);
        });
      }
    };
    const extending = extend().catch(() => {}); // Rejects when the routine has ended.
    const signal = Object.defineProperty(expiring.signal, "error", {
      get: () => (expiring.signal.aborted ? expiring.signal.reason : undefined),
    });
    const end = async (): Promise<void> => {
      ended.abort();
      await extending;
      expiring.stop();
      await lock.release();
    };
    let result: T;
    try {
      result = await routine(signal, { lock });
    } catch (error) {
      await end().catch(() => {}); // The error of the function is more useful to the caller.
      throw error;
    }
    await end();
    return result;
  }

  /** Sets the time at which a lock expires, counted from before the request was sent. */
  #restart(lock: Lock, startMs: number, ttlMs: number, settings: Partial<Settings>): Lock {
    const { driftFactor } = merge(this.settings, settings);
    lock.expiresAtMs = startMs + ttlMs * (1 - driftFactor);
    lock.onRestart?.();
    const leftMs = lock.expiresAtMs - environment.clock.nowMs();
    if (leftMs <= 0) throw new Error("The cluster's response arrived after the lock had expired.");
    lock.expiration = environment.clock.timeMs() + Math.floor(leftMs);
    return lock;
  }

  async #attemptLock(settings: Partial<Settings>, run: () => Promise<Lock>): Promise<Lock> {
    const { value: lock, attempts } = await this.#attempt(settings, run);
    lock.attempts = attempts;
    return lock;
  }

  /**
   * @param untilMs when further attempts are useless
   * @throws ExecutionError after the final attempt, or if another attempt would not help
   */
  async #attempt<T>(
    settings: Partial<Settings>,
    run: () => Promise<T>,
    untilMs = Number.POSITIVE_INFINITY,
  ): Promise<ExecutionResult & { readonly value: T }> {
    const { retryCount, retryDelay, retryJitter } = merge(this.settings, settings);
    const errors: Error[] = [];
    for (let left = retryCount; ; left--) {
      try {
        return { value: await run(), attempts: [...errors, undefined].map(statsOf) };
      } catch (thrown) {
        const error = thrown instanceof Error ? thrown : new Error(messageOf(thrown));
        this.emit("error", error);
        if (retryCount === -1) errors.length = 0; // Keeps only the last error, because attempts are unlimited.
        errors.push(error);
        const isUseless = environment.clock.nowMs() >= untilMs || error instanceof LostError;
        const isLast = retryCount !== -1 && left <= 0;
        if (isLast || isUseless || hasCode(error, "CLOSED", "INVALID_ARGUMENT")) {
          throw new ExecutionError(`All attempts have failed. The last error: ${error.message}`, errors);
        }
      }
      const jitterMs = (environment.random.next() * 2 - 1) * retryJitter;
      await sleep(environment.clock, retryDelay + jitterMs);
    }
  }
}

/** A function that runs while a lock is held. */
type Routine<T> = (signal: RedlockAbortSignal, context: { readonly lock: Lock }) => Promise<T>;

/** The lock has expired, so that further attempts are useless. */
class LostError extends ResourceLockedError {
  constructor() {
    super("The lock has expired.");
  }
}

/** Overrides settings with those that are defined. @throws ConclaveError `INVALID_ARGUMENT` */
function merge(settings: Settings, given: Partial<Settings> | null): Settings {
  const others = withNumbers(given ?? {}, Object.keys(SETTINGS) as (keyof Settings)[]);
  checkOptions("Redlock", others, SETTINGS);
  return { ...settings, ...Object.fromEntries(Object.entries(others).filter(([, value]) => value !== undefined)) };
}

function ttlOf(given: number): number {
  const duration = toNumber(given);
  if (!Number.isInteger(duration)) throw new TypeError("Duration must be an integer value in milliseconds.");
  if (duration >= 1 && duration <= Number.MAX_SAFE_INTEGER) return duration;
  throw new RangeError(`Duration must be from 1 to ${Number.MAX_SAFE_INTEGER} milliseconds, not ${duration}.`);
}
