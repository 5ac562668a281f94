/** Locks, semaphores and elections. */

/// <reference lib="esnext.disposable" preserve="true" />

import { keepIdentity, withAsyncStack } from "../../base/api/async-stacks.ts";
import { type OptionTypes, rejectInvalid } from "../../base/api/options.ts";
import { isAborted, linkAbort, onAbort } from "../../base/async/abort.ts";
import { rejectOnAbort, sleep, untilAborted, withTimeout } from "../../base/async/wait.ts";
import { encodeProgramValue } from "../../base/codec/program-values.ts";
import { encodeValue } from "../../base/codec/value-codec.ts";
import type { ClientEnvironment, Clock } from "../../base/environment.ts";
import { ConclaveError, hasCode, invalidArgument } from "../../base/errors.ts";
import { type TracingChannel, tracing } from "../../base/tracing.ts";
import { SHORT_TIMEOUT_MS } from "../../client/call.ts";
import { closedError } from "../../client/errors.ts";
import type { LeaseHandle } from "../../client/lease.ts";
import type { Leases } from "../../client/leases.ts";
import { CALL_OPTIONS, type CallOptions, LEASE_OPTIONS } from "../../client/options.ts";
import type { StartedWork } from "../../client/started-work.ts";
import { checkName } from "../shared/checks.ts";
import { linkExpiringSignal } from "../shared/expiring-signal.ts";
import { warnOfLateError } from "../shared/late-error.ts";
import { translateRejections } from "../shared/rejections.ts";
import type { ElectedLeader, GrantedLock, LockBackend } from "./backend.ts";
import { OwnHolders } from "./own-holders.ts";

/** Options of `lock`, `withLock` and `tryLock`. */
export interface LockOptions {
  /**
   * If this client dies or is disconnected, the next client gets the lock after this time. A live client renews the
   * lock, so this does not limit how long you hold it. From 10 ms to 24 hours. Default: the `ttlMs` of the client,
   * normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Stops waiting after this time, with `TIMEOUT`, and leaves the queue. By default, `lock` waits indefinitely. */
  readonly timeoutMs?: number;
  /** Stops waiting, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

export const LOCK_OPTIONS: OptionTypes<LockOptions> = { ttlMs: "number?", ...CALL_OPTIONS };

/** Options of `semaphore`. */
export interface SemaphoreOptions extends LockOptions {
  /** The maximum number of holders at the same time, up to 1,000,000. All clients must pass the same number. */
  readonly permits: number;
}

export const SEMAPHORE_OPTIONS: OptionTypes<SemaphoreOptions> = { permits: "number", ...LOCK_OPTIONS };

/**
 * A lock, a permit of a semaphore, or the leadership of an election, while this client holds it. It is renewed until it
 * is released.
 */
export interface Lock {
  readonly name: string;
  /**
   * A number that is larger than the token of every earlier holder of any lock. Send it along with your writes. A
   * database that remembers the largest token can then reject late writes of earlier holders.
   */
  readonly fencingToken: number;
  /**
   * Aborted when the lock is released, or can't be renewed in time. The abort comes before another client can get the
   * lock.
   *
   * Check `signal.aborted` before each step of your work. That property reads the clock, so it is right even just after
   * a pause of the process, when the `abort` event has not fired yet. A lost lock causes a warning if the program has
   * read neither this property nor `isHeld`.
   */
  readonly signal: AbortSignal;
  /** False as soon as another client might hold the lock. */
  readonly isHeld: boolean;
  /** Resolves when the cluster has released the lock. See `Lease.release`. */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Options of `runSingleton`. It has no `timeoutMs`, because it waits again after each lost leadership. */
export interface SingletonOptions {
  /** The value that `watchElection` shows while this client leads, such as its address. At most 16 KiB when encoded. */
  readonly value?: unknown;
  /**
   * If this client fails, another leader is elected after this time. From 10 ms to 24 hours. Default: the `ttlMs` of
   * the client, normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /**
   * Stops waiting to be elected, with `ABORTED`. It also ends a `runSingleton` whose function is running. It does not
   * release a leadership that `elect` has already returned.
   */
  readonly signal?: AbortSignal;
}

/** Names the value in errors. The client checks it, so that all backends reject it with the same message. */
const ELECTION_VALUE = "value of the election";

export const RUN_SINGLETON_OPTIONS: OptionTypes<SingletonOptions> = { value: "unknown?", ...LEASE_OPTIONS };

/** Options of `elect`. */
export interface ElectOptions extends SingletonOptions, Pick<LockOptions, "timeoutMs"> {}

export const ELECT_OPTIONS: OptionTypes<ElectOptions> = { ...RUN_SINGLETON_OPTIONS, timeoutMs: "number?" };

/** The leadership of an election, until it is released. */
export interface Leadership extends Lock {
  /** Changes the value that `watchElection` shows. @throws ConclaveError `LOST` */
  proclaim(value: unknown, options?: CallOptions): Promise<void>;
}

/** The arguments of a function that `runSingleton` runs. */
export interface LeaderContext {
  /**
   * Aborted before another process can run the function, and when the caller's `signal` is aborted. The function must
   * stop then.
   */
  readonly signal: AbortSignal;
  /** A number that is larger than in every earlier run. See `Lock.fencingToken`. */
  readonly fencingToken: number;
}

interface AcquireOptions {
  readonly ttlMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** The subject of error messages, such as `The singleton "mailer"`. Default: the result of `describe`. */
  readonly what?: string | undefined;
  /** If true, a request that does not wait for a permit is still repeated until the cluster responds. */
  readonly isRepeated?: boolean;
}

/** A granted lock, which is held until its lease ends. Its `name` is the backend's key, see `keyOf`. */
interface HeldLock extends GrantedLock {
  readonly lease: LeaseHandle;
}

export class Locks {
  readonly #environment: ClientEnvironment;
  readonly #clock: Clock;
  readonly #leases: Leases;
  readonly #backend: LockBackend;
  readonly #work: StartedWork;
  readonly #ownHolders: OwnHolders;

  constructor(environment: ClientEnvironment, leases: Leases, backend: LockBackend, work: StartedWork) {
    this.#environment = environment;
    this.#clock = environment.clock;
    this.#leases = leases;
    this.#backend = backend;
    this.#work = work;
    this.#ownHolders = new OwnHolders(environment);
  }

  async lock(name: string, options: LockOptions): Promise<Lock> {
    return this.#handOver(await this.#waitForLock(name, options), name, "lock");
  }

  async withLock<T>(name: string, run: (lock: Lock) => Promise<T> | T, options: LockOptions): Promise<T> {
    if (typeof run !== "function") throw invalidArgument("The second argument of withLock must be a function.");
    const held = await this.#waitForLock(name, options);
    const { lease } = held;
    if (!this.#work.canStart) return this.#refuse(lease);
    const lock = new AcquiredLock(held, name);
    const endWork = this.#work.add(`withLock "${name}"`);
    lease.isInUse = true;
    try {
      const result = await this.#ownHolders.runHolder(name, lease, () => run(lock));
      lease.throwIfLost(); // Another holder might have run beside the function.
      return result;
    } catch (error) {
      throw keepIdentity(error);
    } finally {
      endWork();
      await lease.release();
    }
  }

  /** Gives a lock to the program. `close` waits until it is released or lost. */
  #handOver(held: HeldLock, name: string, kind: "lock" | "semaphore"): Lock | Promise<never> {
    const { lease } = held;
    if (!this.#work.canStart) return this.#refuse(lease);
    if (!lease.hasEnded) {
      const endWork = this.#work.add(`the ${kind} "${name}"`);
      if (kind === "lock") this.#ownHolders.hold(name, lease);
      lease.isInUse = true;
      lease.onEnd = () => {
        endWork();
        this.#ownHolders.forget(name, lease);
      };
    }
    return new AcquiredLock(held, name);
  }

  /** Passes on a lock that was granted too late in `close`. */
  #refuse(lease: LeaseHandle): Promise<never> {
    void lease.release();
    return this.#work.refuse();
  }

  async #waitForLock(name: string, options: LockOptions): Promise<HeldLock> {
    const key = keyOf("lock", name);
    const acquire = (signal?: AbortSignal) => this.#acquire(key, 1, { ttlMs: options.ttlMs, signal });
    const endWait = this.#ownHolders.beginWait(name);
    try {
      return await withTimeout(this.#clock, options, `the lock "${name}"`, acquire);
    } finally {
      endWait();
    }
  }

  async tryLock(name: string, options: LockOptions): Promise<Lock | null> {
    const { ttlMs, timeoutMs = 0 } = options;
    const isRepeated = timeoutMs > SHORT_TIMEOUT_MS;
    const held = await withTimeout(this.#clock, options, `the lock "${name}"`, async (signal) =>
      this.#request(keyOf("lock", name), 1, { ttlMs, signal, isRepeated }, null, false),
    );
    return held && this.#handOver(held, name, "lock");
  }

  async semaphore(name: string, { permits, ttlMs, ...options }: SemaphoreOptions): Promise<Lock> {
    const key = keyOf("semaphore", name);
    const acquire = (signal?: AbortSignal) => this.#acquire(key, permits, { ttlMs, signal });
    const held = await withTimeout(this.#clock, options, `the semaphore "${name}"`, acquire);
    return this.#handOver(held, name, "semaphore");
  }

  async elect(name: string, options: ElectOptions): Promise<Leadership> {
    const held = await withTimeout(this.#clock, options, `the election "${name}"`, async (signal) =>
      this.#elect(name, options, signal),
    );
    const update = async (value: unknown, callOptions: CallOptions = {}): Promise<void> => {
      encodeProgramValue(ELECTION_VALUE, value);
      if (await this.#backend.update({ name: held.name, owner: held.owner, value }, callOptions)) return;
      throw new ConclaveError("LOST", `This process no longer leads the election "${name}".`);
    };
    const proclaim: Leadership["proclaim"] = (value, callOptions) =>
      withAsyncStack(rejectInvalid("proclaim", callOptions, CALL_OPTIONS) ?? update(value, callOptions));
    return Object.assign(new AcquiredLock(held, name), { proclaim });
  }

  async #elect(
    name: string,
    { value = null, ttlMs }: SingletonOptions,
    signal?: AbortSignal,
    what?: string,
  ): Promise<HeldLock> {
    encodeProgramValue(ELECTION_VALUE, value);
    return this.#acquire(keyOf("election", name), 1, { ttlMs, signal, what }, value);
  }

  async *observe(name: string, signal: AbortSignal): AsyncGenerator<ElectedLeader | null, void, undefined> {
    yield* this.#backend.watchHolder(keyOf("election", name), signal);
  }

  async runSingleton<T>(
    name: string,
    run: (context: LeaderContext) => Promise<T> | T,
    options: SingletonOptions,
  ): Promise<T | undefined> {
    const { closing } = this.#work;
    if (this.#leases.isClosing) throw closedError();
    // A loop around this call would otherwise block the event loop, and `close` could never end.
    if (closing.aborted) await sleep(this.#clock, 1);
    const ended = new AbortController();
    try {
      return await this.#runWhenElected(name, run, options, linkAbort(ended, options.signal, closing));
    } catch (error) {
      if (closing.aborted && !isAborted(options.signal) && hasCode(error, "ABORTED", "CLOSED")) return undefined;
      throw error;
    } finally {
      ended.abort();
    }
  }

  /** @param stopped aborted by the caller, or by `close`. @throws ConclaveError `ABORTED` after that */
  async #runWhenElected<T>(
    name: string,
    run: (context: LeaderContext) => Promise<T> | T,
    options: SingletonOptions,
    stopped: AbortSignal,
  ): Promise<T> {
    const what = `The singleton "${name}"`;
    for (;;) {
      const { token, lease } = await this.#elect(name, options, stopped, what);
      const context = createLeaderContext(lease, token, stopped);
      const endWork = this.#work.add(`the singleton "${name}"`);
      try {
        const result = await run(context);
        if (!isFinalResult(result)) await untilEnded(lease, stopped);
        // After the leadership was lost, another process might run the function, so this result does not count.
        if (lease.isHeld && !this.#work.closing.aborted) return result;
      } catch (error) {
        if (!context.signal.aborted) throw keepIdentity(error);
        warnOfLateError(this.#environment, what, error, context.signal);
      } finally {
        endWork();
        await lease.release();
      }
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
    { ttlMs, signal, what = describe(key), isRepeated = false }: AcquireOptions,
    value: unknown,
    wait: boolean,
  ): Promise<HeldLock | null> {
    let attempts = 0;
    const attempt = (handle: LeaseHandle): Promise<GrantedLock | null> => {
      const ask = () => this.#backend.acquire({ name: key, permits, value, wait }, handle, signal);
      if (++attempts === 1) return ask();
      // On a retry, the lock might still be held by this call's first attempt, whose lease has not ended in the cluster
      // yet. So if the lock is taken, waits for that end and asks once more.
      return ask().then((granted) => granted ?? this.#leases.waitForEnds(ttlMs).then(ask));
    };
    const { lease, result } = await tracing.lock.trace({ phase: "wait", name: key }, () =>
      this.#leases.acquireWithoutSignal({ ttlMs, signal, wait: wait || isRepeated, what }, (handle) =>
        // The backend might be waiting for the lease to open, and that wait ignores the signal.
        translateRejections(rejectOnAbort(attempt(handle), signal)),
      ),
    );
    if (result === null) void lease.release();
    else traceUntilAborted(tracing.lock, { phase: "hold", name: key }, lease);
    return result && { ...result, lease };
  }
}

/** This is a class to save memory: V8 keeps an object literal with getters until the next full garbage collection. */
class AcquiredLock implements Lock {
  readonly name: string;
  readonly fencingToken: number;
  readonly release: () => Promise<void>;
  readonly #lease: LeaseHandle;

  constructor({ token, lease }: HeldLock, name: string) {
    this.name = name;
    this.fencingToken = token;
    this.release = lease.release;
    this.#lease = lease;
    lease.giveToProgram();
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

/**
 * Returns the argument for a function that runs under a lease, which the caller has to release afterwards. The signal is
 * created on first use, so that the lease knows whether the function can notice its loss.
 *
 * @param stopped aborts the function's signal too
 */
export function createLeaderContext(lease: LeaseHandle, fencingToken: number, stopped?: AbortSignal): LeaderContext {
  let signal: AbortSignal | undefined;
  lease.isInUse = true;
  lease.giveToProgram();
  return {
    fencingToken,
    get signal() {
      signal ??= linkExpiringSignal(lease.signal, stopped);
      return signal;
    },
  };
}

/** Does not read the signal of the lease, so that a loss still causes a warning if the function has not read it. */
function untilEnded(lease: LeaseHandle, stopped: AbortSignal): Promise<void> {
  const ended = new AbortController();
  lease.onEnd = () => ended.abort();
  return lease.hasEnded ? Promise.resolve() : untilAborted(ended.signal, stopped);
}

/** Returns false for undefined, and for a result such as a timer or a server, because the work might still run then. */
function isFinalResult(result: unknown): boolean {
  try {
    encodeValue(result);
    return result !== undefined;
  } catch {
    return false;
  }
}

/** Returns the subject of an error message for a key of `keyOf`, such as `The semaphore "uploads"`. */
function describe(key: string): string {
  const colon = key.lastIndexOf(":");
  return `The ${key.slice(colon + 1)} "${key.slice(0, colon)}"`;
}

/** The key of a lock for the backend. @throws ConclaveError `INVALID_ARGUMENT` */
export const lockKey = (name: string): string => keyOf("lock", name);

/**
 * Returns the key under which the backend stores a lock. The key includes the kind, so that a lock and a semaphore with
 * the same name are unrelated. The name comes first, so that locks can be listed by the start of their names.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the name is invalid. The backend can't detect an empty name, because it
 * sees only the whole key
 */
function keyOf(kind: "lock" | "semaphore" | "election", name: string): string {
  checkName(name);
  return `${name}:${kind}`;
}

/** Traces a span that ends when the holder's signal is aborted. The span has failed unless the reason is `RELEASED`. */
function traceUntilAborted<Context extends object>(
  channel: TracingChannel<Context>,
  context: Context,
  holder: { readonly signal: AbortSignal },
): void {
  if (!channel.hasSubscribers) return;
  const { signal } = holder;
  const aborted = new Promise<void>((resolve, reject) => {
    onAbort(signal, () => (hasCode(signal.reason, "RELEASED") ? resolve() : reject(signal.reason)));
  });
  channel.trace(context, () => aborted).catch(() => {}); // The subscribers have received the error.
}
