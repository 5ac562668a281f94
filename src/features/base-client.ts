/** The methods that a client has with every backend. A backend is either a Conclave cluster or etcd. */

/// <reference lib="esnext.disposable" preserve="true" />

import { closableIterator } from "../client/closable-iterator.ts";
import type { Leases } from "../client/leases.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  LEASE_OPTIONS,
  type Lease,
  type LeaseOptions,
  LIST_OPTIONS,
  type ListOptions,
  READ_OPTIONS,
  type ReadOptions,
  SIGNAL_OPTIONS,
  type SignalOptions,
  WATCH_OPTIONS,
  type WatchOptions,
} from "../client/options.ts";
import { StartedWork } from "../client/started-work.ts";
import { nameCallers } from "../platform/caller.ts";
import { checkNoOptions, checkOptions, rejectInvalid } from "../platform/options.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import { type Counter, counter } from "./counter/client.ts";
import { type KeySpace, type KeyValueStore, PUT_OPTIONS, type PutOptions } from "./key-value/client.ts";
import type { Expected } from "./key-value/commands.ts";
import { checkDeletedPrefix, checkWatchedKey } from "./key-value/prefixes.ts";
import type { Change, KeyValueEntry, KeyValuePage, KeyValueResults, OperationOutcome } from "./key-value/responses.ts";
import { ONCE, RATE_LIMITS } from "./key-value/spaces.ts";
import type { Comparable, Transaction, TransactionOperation, TransactionResult } from "./key-value/transactions.ts";
import { decodeItem, decodeItems } from "./key-value/values.ts";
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
import { checkWholePage } from "./shared/whole-list.ts";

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

export abstract class BaseClient {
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
  /** @internal The keys, with their values as they are stored. */
  readonly store: KeyValueStore;
  readonly #environment: ClientEnvironment;
  readonly #locks: Locks;
  readonly #reloads: Reloads | undefined;

  static {
    nameCallers(BaseClient.prototype);
  }

  /** @internal */
  constructor({ environment, store, locks, leases, runs, space, maxCloseMs }: Backend, reloads?: Reloads) {
    this.runBackend = runs;
    this.clock = environment.clock;
    this.space = space;
    this.leases = leases;
    this.#environment = environment;
    this.store = store;
    this.lockBackend = locks;
    this.work = new StartedWork(environment, maxCloseMs);
    this.#locks = new Locks(environment, leases, locks, this.work);
    this.#reloads = reloads;
  }

  /**
   * Reads a key. Returns null if it does not exist. `T` is the type that you expect, and is not checked.
   *
   * @example
   * ```ts
   * await client.put("users/7", { name: "ann" });
   * console.log((await client.get<{ name: string }>("users/7"))?.value.name); // ann
   * const nearby = await client.get("users/7", { consistency: "stale" });
   * ```
   */
  get<T = unknown>(key: string, options?: ReadOptions): Promise<KeyValueEntry<NoInfer<T>> | null> {
    return (
      rejectInvalid("get", options, READ_OPTIONS) ??
      this.store.get(key, options).then(decodeItem<KeyValueEntry<T> | null>)
    );
  }

  /**
   * Lists the keys with a prefix, in order.
   *
   * @example
   * ```ts
   * await client.put("colours/blue", "#00f");
   * for (const { key, value } of (await client.list("colours/")).entries) console.log(key, value); // colours/blue #00f
   * ```
   *
   * @throws ConclaveError `TOO_LARGE` above 10,000 keys or 2 MiB. Read such lists in pages, with `limit` and `after`
   */
  async list<T = unknown>(prefix: string, options: ListOptions = {}): Promise<KeyValuePage<NoInfer<T>>> {
    checkOptions("list", options, LIST_OPTIONS);
    const page = checkWholePage(await this.store.list(prefix, options), options.limit);
    return { ...page, entries: page.entries.map(decodeItem<KeyValueEntry<T>>) };
  }

  /**
   * Sets a key to a plain value. With `ttlMs` or `lease`, the key expires. Without these options, the key is
   * permanent, even if it had an expiry before.
   *
   * @example
   * ```ts
   * await client.put("greeting", "hello");
   * await client.put("users/7", { name: "ann" });
   * await client.put("photo", Uint8Array.of(0xff, 0xd8));
   * await client.put("sessions/7", "ann", { ttlMs: 60_000 });
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the value is undefined or not plain, `LOST` if the lease has ended; see
   * also `ERROR_CODES`
   */
  put(key: string, value: unknown, options?: PutOptions): Promise<KeyValueResults["put"]> {
    return rejectInvalid("put", options, PUT_OPTIONS) ?? this.store.put(key, value, options);
  }

  /**
   * Deletes a key.
   *
   * @example
   * ```ts
   * await client.put("draft", "...");
   * const { existed } = await client.delete("draft");
   * console.log(existed); // true
   * ```
   */
  delete(key: string, options?: CallOptions): Promise<KeyValueResults["delete"]> {
    return rejectInvalid("delete", options, CALL_OPTIONS) ?? this.store.delete(key, options);
  }

  /**
   * Deletes all keys with a prefix in one atomic step, up to 10,000 keys. Watches receive a change for each key.
   *
   * @example
   * ```ts
   * await client.put("carts/ann/tea", 2);
   * await client.put("carts/ann/milk", 1);
   * const { deleted } = await client.deletePrefix("carts/ann/");
   * console.log(deleted); // 2
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the prefix is empty or ends in a letter or digit, because "carts/7"
   * would also match "carts/70"; `TOO_LARGE` if more than 10,000 keys have the prefix. Then none is deleted.
   */
  async deletePrefix(prefix: string, options: CallOptions = {}): Promise<KeyValueResults["deletePrefix"]> {
    checkOptions("deletePrefix", options, CALL_OPTIONS);
    checkDeletedPrefix(prefix);
    return await this.store.deletePrefix(prefix, options);
  }

  /**
   * Compare-and-swap: sets a key like `put`, but only if the key has the expected value or revision. A key's revision
   * is the number of its most recent change. Expect revision 0 to set a key only if it does not exist. An object can
   * be expected only by its revision.
   *
   * @example
   * ```ts
   * const config = await client.get("config");
   * const { swapped } = await client.cas("config", { revision: config?.revision ?? 0 }, "v2");
   * if (!swapped) console.log("another client has changed the key");
   * ```
   *
   * @throws ConclaveError `WRONG_TYPE` if you expect "9" and the key has 9, or the reverse
   */
  cas(
    key: string,
    expected: Expected<Comparable>,
    value: unknown,
    options?: PutOptions,
  ): Promise<KeyValueResults["cas"]> {
    return rejectInvalid("cas", options, PUT_OPTIONS) ?? this.store.cas(key, expected, value, options);
  }

  /**
   * Adds to the integer in a key, and returns the sum. A key that does not exist counts as 0. `ttlMs` and `lease` apply
   * only if the key has no expiry yet. With `ttlMs: 60_000`, the key therefore counts the calls in the minute after the
   * first call.
   *
   * @example
   * ```ts
   * await client.put("stock/7", 10);
   * console.log((await client.increment("stock/7", -1)).value); // 9
   * ```
   *
   * @throws ConclaveError `NOT_A_NUMBER`
   */
  increment(key: string, by = 1, options?: PutOptions): Promise<KeyValueResults["increment"]> {
    return rejectInvalid("increment", options, PUT_OPTIONS) ?? this.store.increment(key, by, options);
  }

  /**
   * Appends a string to a string, or bytes to bytes. Returns the new size in bytes. The key keeps its expiry.
   *
   * @example
   * ```ts
   * await client.put("log", "a");
   * console.log((await client.append("log", ",b")).bytes); // 3
   * ```
   *
   * @throws ConclaveError `WRONG_TYPE`, `TOO_LARGE`
   */
  append(key: string, value: string | Uint8Array, options?: CallOptions): Promise<KeyValueResults["append"]> {
    return rejectInvalid("append", options, CALL_OPTIONS) ?? this.store.append(key, value, options);
  }

  /**
   * Compares keys, and then runs the operations of `then` or of `else`, all in one atomic step. The comparisons see the
   * state before the transaction. Each operation sees the changes of the operations before it. If an operation fails,
   * nothing is changed. A transaction can change a key only once.
   *
   * @example
   * ```ts
   * const { succeeded, results } = await client.transaction({
   *   if: [{ key: "leader", exists: false }, { key: "epoch", revision: { lessThan: 1_000_000 } }],
   *   then: [{ put: "leader", value: "me" }, { increment: "epoch" }],
   *   else: [{ get: "leader" }],
   * });
   * if (succeeded) console.log("epoch", results[1].value);
   * else console.log("the leader is", results[0]?.value);
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`, `RESPONSE_TOO_LARGE`, `NOT_A_NUMBER`, `WRONG_TYPE`
   */
  async transaction<
    const Then extends readonly TransactionOperation[] = readonly [],
    const Else extends readonly TransactionOperation[] = readonly [],
  >(transaction: Transaction<Then, Else>, options: CallOptions = {}): Promise<TransactionResult<Then, Else>> {
    checkOptions("transaction", options, CALL_OPTIONS);
    const outcome = await this.store.transaction(transaction, options);
    // The store's results have the values as they are stored, which their types don't show.
    const stored = outcome.results as readonly OperationOutcome[];
    const results = stored.map((result) => (result !== null && "key" in result ? decodeItem(result) : result));
    return { ...outcome, results } as typeof outcome;
  }

  /**
   * Yields every change of one key, as `watchPrefix` does for many keys.
   *
   * @example
   * ```ts
   * const changes = client.watch<string>("orders/7");
   * await client.put("orders/7", "paid");
   * for await (const change of changes) if (change.type === "put" && change.value === "paid") break;
   * ```
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the key is empty or ends in "/"; otherwise like `watchPrefix`
   */
  watch<T = unknown>(key: string, options: WatchOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    checkOptions("watch", options, WATCH_OPTIONS);
    checkWatchedKey(key);
    return decodeItems(this.store.watch(key, options));
  }

  /**
   * Yields every change of the keys with a prefix, once and in order, even if nodes fail. While your loop is busy, the
   * client buffers up to 8 MiB of changes.
   *
   * By default the watch starts with new changes, which include all writes that this client sends after the call. To
   * continue after a list or another watch, pass its revision plus 1 as `fromRevision`. The changes of one transaction
   * are yielded consecutively, and all but the last have `more: true`.
   *
   * @example
   * ```ts
   * const { entries, revision } = await client.list("prices/");
   * await client.put("prices/tea", 3);
   * for await (const change of client.watchPrefix("prices/", { fromRevision: revision + 1 })) {
   *   console.log(change.key, change.type); // prices/tea put
   *   break;
   * }
   * ```
   *
   * @throws ConclaveError `COMPACTED` if the reader is so slow that the cluster no longer keeps the next change.
   * `details.firstRevision` is then the oldest revision that is kept. Also `ABORTED`, `CLOSED`
   */
  watchPrefix<T = unknown>(prefix: string, options: WatchOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    checkOptions("watchPrefix", options, WATCH_OPTIONS);
    return decodeItems(this.store.watchPrefix(prefix, options));
  }

  /**
   * Returns a counter: an integer that is stored in a key.
   *
   * @example
   * ```ts
   * const visits = await client.counter("visits").add();
   * ```
   */
  counter(key: string, ...rest: []): Counter {
    checkNoOptions("counter", rest);
    return nameCallers(counter(this.store, key));
  }

  /**
   * Waits for a lock, and holds it until it is released. Clients get the lock in the order of their requests. The
   * client renews the lock automatically. If the holder dies or is disconnected, the next client gets the lock after at
   * most `ttlMs`. A lock is not reentrant: after 10 s behind one holder in the same client, a call causes a warning.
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
   * result. `close` waits for the function, which it can't do for the holder of `lock`.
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
   * @throws any error of the function; the errors of `lock`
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
   * an election at a time. This has nothing to do with the leader of the cluster's nodes.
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
   * If the function returns or throws before the abort, the call ends with that result or error. Another process is
   * then elected, and runs the function too. To end on purpose, return a plain value, such as true. Any other result
   * causes a warning, because such a function has often only started its work, for example with `setInterval`.
   *
   * `close` aborts the signal, and waits for the function. The call then returns undefined, and another process takes
   * over. If the function outlasts `maxCloseMs`, the other process waits for `ttlMs`, as after a crash.
   *
   * @example
   * ```ts
   * await client.runSingleton("mailer", async ({ signal }) => {
   *   for await (const mail of unsentMails(signal)) await send(mail);
   * });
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
    return nameCallers(rateLimiter(this.space(RATE_LIMITS), name, limit));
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
