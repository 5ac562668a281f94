/** The methods that a client has with every backend. A backend is either a Conclave cluster or etcd. */

/// <reference lib="esnext.disposable" preserve="true" />

import { addAsyncStacks } from "../base/api/async-stacks.ts";
import { checkOptions, rejectInvalid } from "../base/api/options.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { closableIterator } from "../client/closable-iterator.ts";
import type { Leases } from "../client/leases.ts";
import { LEASE_OPTIONS, type Lease, type LeaseOptions, SIGNAL_OPTIONS, type SignalOptions } from "../client/options.ts";
import { StartedWork } from "../client/started-work.ts";
import type { KeySpace, KeyValueStore } from "./key-value/client.ts";
import { KeyValueMethods } from "./key-value/methods.ts";
import { ONCE, RATE_LIMITS } from "./key-value/spaces.ts";
import type { ElectedLeader, LockBackend } from "./lock/backend.ts";
import {
  ELECT_OPTIONS,
  type ElectOptions,
  type LeaderContext,
  type Leadership,
  LOCK_OPTIONS,
  type Lock,
  type LockOptions,
  Locks,
  RUN_SINGLETON_OPTIONS,
  SEMAPHORE_OPTIONS,
  type SemaphoreOptions,
  type SingletonOptions,
} from "./lock/client.ts";
import { type OnceOptions, runOnce } from "./once/client.ts";
import { RATE_LIMIT_OPTIONS, type RateLimiter, rateLimiter } from "./rate-limit/client.ts";
import type { RateLimit } from "./rate-limit/machine.ts";
import type { Reloads } from "./reloads.ts";
import type { RunBackend } from "./schedule/backend.ts";

/** The parts that each backend implements. */
export interface Backend {
  readonly environment: ClientEnvironment;
  readonly store: KeyValueStore;
  readonly locks: LockBackend;
  readonly leases: Leases;
  readonly runs: RunBackend;
  readonly maxCloseMs: number | undefined;
  /** Returns the key space of a feature, see `key-value/spaces.ts`. */
  space(name: string): KeySpace;
}

export abstract class BaseClient extends KeyValueMethods {
  /** @internal */
  readonly lockBackend: LockBackend;
  /** @internal */
  readonly leases: Leases;
  /** @internal */
  readonly work: StartedWork;
  /** @internal */
  readonly runBackend: RunBackend;
  /** @internal */
  readonly clock: ClientEnvironment["clock"];
  /** @internal */
  readonly space: Backend["space"];
  readonly #environment: ClientEnvironment;
  readonly #locks: Locks;
  readonly #reloads: Reloads | undefined;

  static {
    addAsyncStacks(BaseClient.prototype);
  }

  /** @internal */
  constructor({ environment, store, locks, leases, runs, space, maxCloseMs }: Backend, reloads?: Reloads) {
    super(store);
    this.runBackend = runs;
    this.clock = environment.clock;
    this.space = space;
    this.leases = leases;
    this.#environment = environment;
    this.lockBackend = locks;
    this.work = new StartedWork(environment, maxCloseMs);
    this.#locks = new Locks(environment, leases, locks, this.work);
    this.#reloads = reloads;
  }

  /**
   * Waits for a lock, and holds it until it is released. Clients get the lock in the order of their requests. The
   * client renews the lock automatically. If the holder dies or is disconnected, the next client gets the lock after at
   * most `ttlMs`. A lock is not reentrant: after 10 s behind one holder in the same client, a call causes a warning.
   *
   * `close` waits until the lock is released. For a lock that a process holds all its life, use `elect`.
   *
   * @example
   * ```ts
   * await using lock = await client.lock("invoices", { ttlMs: 5_000 });
   * if (!lock.signal.aborted) await client.put("invoices/7", `written with token ${lock.fencingToken}`);
   * ```
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`, `CLOSED`, `INVALID_ARGUMENT` if an argument is out of range
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return rejectInvalid("lock", options, LOCK_OPTIONS) ?? this.#locks.lock(name, options);
  }

  /**
   * Waits for a lock, runs a function, and releases the lock when the function returns or throws. Returns the function's
   * result. `close` waits for the function.
   *
   * The function must stop when `lock.signal` is aborted. Pass that signal to Conclave's own calls too, because a call
   * can wait for the cluster for longer than the lock lasts.
   *
   * @example
   * ```ts
   * await client.withLock("invoices", async ({ signal }) => {
   *   const last = await client.get<number>("invoices/last", { signal });
   *   await client.put("invoices/last", (last?.value ?? 0) + 1, { signal });
   * });
   * ```
   *
   * @throws any error of the function; ConclaveError `LOST` if the lock was lost before the function returned; the
   * errors of `lock`
   */
  withLock<T>(name: string, run: (lock: Lock) => Promise<T> | T, options: LockOptions = {}): Promise<T> {
    return rejectInvalid("withLock", options, LOCK_OPTIONS) ?? this.#locks.withLock(name, run, options);
  }

  /**
   * Acquires a lock if it is free. Returns null otherwise. It never waits for a holder, even with `timeoutMs`.
   *
   * @example
   * ```ts
   * const lock = await client.tryLock("clean-up");
   * if (lock === null) console.log("another process is cleaning up");
   * else await lock.release();
   * ```
   */
  tryLock(name: string, options: LockOptions = {}): Promise<Lock | null> {
    return rejectInvalid("tryLock", options, LOCK_OPTIONS) ?? this.#locks.tryLock(name, options);
  }

  /**
   * Waits for a permit of a semaphore, which is a lock that up to `permits` callers can hold at the same time.
   *
   * @example
   * ```ts
   * await using permit = await client.semaphore("downloads", { permits: 3 });
   * ```
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`, `CLOSED`, `INVALID_ARGUMENT` if other clients use a different number of
   * permits
   */
  async semaphore(name: string, options: SemaphoreOptions): Promise<Lock> {
    checkOptions("semaphore", options, SEMAPHORE_OPTIONS);
    return this.#locks.semaphore(name, options);
  }

  /**
   * Takes part in an election among your processes, and resolves when this client is elected. At most one client leads
   * an election at a time. This has nothing to do with the leader of the cluster's nodes. `close` releases the
   * leadership without waiting for the program.
   *
   * @example
   * ```ts
   * await using leadership = await client.elect("scheduler", { value: "http://10.0.0.7:8080" });
   * console.log(leadership.isHeld); // true
   * ```
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`, `CLOSED`
   */
  elect(name: string, options: ElectOptions = {}): Promise<Leadership> {
    return rejectInvalid("elect", options, ELECT_OPTIONS) ?? this.#locks.elect(name, options);
  }

  /**
   * Watches an election: yields the current leader, or null, and then every change. Ends with `ABORTED` or `CLOSED`.
   *
   * @example
   * ```ts
   * await using leadership = await client.elect("scheduler", { value: "http://10.0.0.7:8080" });
   * for await (const leader of client.watchElection("scheduler")) {
   *   console.log(leader?.value); // http://10.0.0.7:8080
   *   break;
   * }
   * ```
   */
  watchElection(name: string, options: SignalOptions = {}): AsyncIterableIterator<ElectedLeader | null> {
    checkOptions("watchElection", options, SIGNAL_OPTIONS);
    return closableIterator(options.signal, (signal) => this.#locks.observe(name, signal));
  }

  /**
   * Runs a function in only one of the processes that call this with the same name. If that process dies or is
   * disconnected, another process takes over, by default after ten seconds. For a job that should run only once, use
   * `runOnce`.
   *
   * The function must stop when its signal is aborted. The call then continues, and runs the function again if this
   * process is elected again. After the abort, a result is ignored, and an error that the abort has not caused becomes
   * a process warning.
   *
   * The process stays elected after the function has returned, because it might only have started its work, for example
   * with `setInterval`. The exceptions are an error and a plain value other than undefined, such as true. The call then
   * ends with that error or value, and another process is elected, and runs the function too.
   *
   * `close` aborts the signal, and waits for the function. The call then returns undefined, and another process takes
   * over. If the function outlasts `maxCloseMs`, the other process waits for `ttlMs`, as after a crash.
   *
   * @example
   * ```ts
   * import type { LeaderContext } from "conclave/client";
   *
   * async function sendMails({ signal }: LeaderContext): Promise<void> {
   *   for await (const mail of unsentMails(signal)) await send(mail);
   * }
   * client.runSingleton("mailer", sendMails).catch(console.error); // Not awaited, because it lasts until `close`.
   * ```
   *
   * @throws an error of the function before its signal has fired; ConclaveError `ABORTED`, `CLOSED`
   */
  runSingleton<T>(
    name: string,
    run: (context: LeaderContext) => Promise<T> | T,
    options: SingletonOptions = {},
  ): Promise<T | undefined> {
    const start = (signal?: AbortSignal) =>
      this.#locks.runSingleton(name, run, signal ? { ...options, signal } : options);
    return (
      rejectInvalid("runSingleton", options, RUN_SINGLETON_OPTIONS) ??
      this.#reloads?.runSingleton(name, options.signal, start) ??
      start()
    );
  }

  /**
   * Runs a job once for each name, in one of the processes that call this. The other callers wait until the job is
   * done. Returns true to the caller whose run was recorded. Returns false to all other callers, until `rememberMs` has
   * passed.
   *
   * If the job throws, this call throws the same error, and the next caller runs the job. The job also runs again if
   * its process dies, or is paused or disconnected for `ttlMs`, before the run is recorded. So make the job idempotent.
   * `close` waits for the job.
   *
   * @example
   * ```ts
   * const today = new Date().toISOString().slice(0, 10);
   * const job = () => console.log("sending the statistics");
   * await client.runOnce(`statistics ${today}`, job, { rememberMs: 48 * 3_600_000 }); // In each process.
   * ```
   *
   * @throws any error of the job; ConclaveError `TIMEOUT`, `ABORTED`, `CLOSED`, `INVALID_ARGUMENT`
   */
  runOnce(name: string, run: (context: LeaderContext) => unknown, options: OnceOptions): Promise<boolean> {
    const client = { environment: this.#environment, leases: this.leases, work: this.work, store: this.space(ONCE) };
    return runOnce(client, name, run, options);
  }

  /**
   * Returns a rate limiter. All clients that pass the same name, `limit` and `windowMs` share the same limiter.
   *
   * @example
   * ```ts
   * const api = client.rateLimiter("api", { limit: 100, windowMs: 60_000 });
   * const { allowed, retryAfterMs } = await api.take("ann");
   * if (!allowed) console.log(`try again in ${retryAfterMs} ms`);
   * ```
   */
  rateLimiter(name: string, limit: RateLimit): RateLimiter {
    checkOptions("rateLimiter", limit, RATE_LIMIT_OPTIONS);
    return addAsyncStacks(rateLimiter(this.space(RATE_LIMITS), name, limit));
  }

  /**
   * Creates a lease, and keeps renewing it until it is released. Keys that you put with the lease are deleted when it
   * is released, or `ttlMs` after this process has died.
   *
   * @example
   * ```ts
   * await using lease = await client.lease({ ttlMs: 5_000 });
   * await client.put("workers/w1", "idle", { lease });
   * ```
   *
   * @throws ConclaveError `BUSY` if there are too many leases, `INVALID_ARGUMENT` if an argument is out of range
   */
  lease(options: LeaseOptions = {}): Promise<Lease> {
    return rejectInvalid("lease", options, LEASE_OPTIONS) ?? this.leases.grant(options);
  }
}
