/**
 * Manages the leases of a client. With a Conclave cluster, the client has one lease for each time to live in use,
 * however many locks or keys it holds.
 */

import { isAborted, linkAbort } from "../base/async/abort.ts";
import { isRetryable, RetryBackoff } from "../base/async/retry.ts";
import { waitAtMost } from "../base/async/wait.ts";
import { ByteReader } from "../base/codec/bytes.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { abortedError, busy, ConclaveError, hasCode, invalidArgument } from "../base/errors.ts";
import {
  decodeLeaseResult,
  encodeLeaseCommand,
  type LeaseCommand,
  type LeaseResult,
  MAX_TTL_MS,
  MIN_TTL_MS,
} from "../transport/protocol/leases.ts";
import type { Commands } from "./commands.ts";
import { closedError } from "./errors.ts";
import { type LeaseBackend, type LeaseContext, LeaseHandle, released, SharedLease } from "./lease.ts";
import type { CallOptions, Lease, LeaseOptions } from "./options.ts";
import type { Requests } from "./requests.ts";
import { MIN_RELEASE_MS } from "./started-work.ts";

/**
 * The default time to live. Other processes wait this long after a crash, so it should be short. But it must survive
 * busy programs: if all processes are repeatedly blocked for 2 s, a renewal takes 4 s, and the lease has to outlast two
 * such renewals.
 */
export const DEFAULT_TTL_MS = 10_000;
const REOPEN_MS = 1_000;
/**
 * After a restore or a forced new cluster, the cluster opens no lease for up to a minute, until old leases have
 * expired. A call that is rejected with this message is retried even if its `wait` is false.
 */
const TOO_EARLY = "The cluster was just restored or forced, and waits until earlier locks and leases have expired.";

export interface AcquireOptions {
  readonly ttlMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** If true, the attempt is retried until the cluster responds. */
  readonly wait: boolean;
  /** The subject of the error messages of the handle's signal, such as `The lock "a"`. Default: "The lease". */
  readonly what?: string;
}

interface Acquired<T> {
  readonly lease: LeaseHandle;
  readonly result: T;
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkTtl(ttlMs = DEFAULT_TTL_MS): void {
  if (ttlMs >= MIN_TTL_MS && ttlMs <= MAX_TTL_MS) return;
  throw invalidArgument(`ttlMs must be a number from ${MIN_TTL_MS} to ${MAX_TTL_MS}, not ${ttlMs}.`);
}

export class Leases {
  readonly #defaultTtlMs: number;
  readonly #context: LeaseContext;
  readonly #open = new Set<SharedLease>();
  /** The leases that new handles can join, by time to live. */
  readonly #shared = new Map<number, SharedLease>();
  /**
   * The only lease that may stay open without handles. Without this limit, a program that uses a different `ttlMs` in
   * each call would pile up idle leases.
   */
  #idle: SharedLease | null = null;
  /** The leases whose end the cluster has not confirmed yet, with the promise of that confirmation. */
  readonly #ending = new Map<SharedLease, Promise<void>>();
  #isClosing = false;
  #hasLeftovers = false;
  readonly #closed = new AbortController();

  constructor(environment: ClientEnvironment, backend: LeaseBackend, defaultTtlMs = DEFAULT_TTL_MS) {
    this.#defaultTtlMs = defaultTtlMs;
    this.#context = {
      environment,
      backend,
      repeat: (call) => this.#repeat(call),
      onIdle: (lease) => {
        if (this.#idle !== lease && this.#idle?.handles.size === 0) void this.#idle.end(released);
        this.#idle = lease;
      },
      onEnd: (lease, confirmed) => {
        this.#open.delete(lease);
        this.#shared.delete(lease.ttlMs);
        this.#ending.set(lease, confirmed);
        void confirmed.then(() => this.#ending.delete(lease));
      },
    };
  }

  get isClosing(): boolean {
    return this.#isClosing;
  }

  /** True if `close` has left something in the cluster that ends only with its lease, such as a lock that is still held. */
  get hasLeftovers(): boolean {
    return this.#hasLeftovers;
  }

  /** Whether this client renews the lease with this id. */
  isRenewing(id: string): boolean {
    return [...this.#open].some((lease) => lease.id === id);
  }

  /** Returns a handle without asking the cluster. @throws ConclaveError `CLOSED`, `INVALID_ARGUMENT` */
  create(requestedTtlMs: number = this.#defaultTtlMs, what = "The lease"): LeaseHandle {
    const { backend } = this.#context;
    if (this.#isClosing) throw closedError();
    checkTtl(requestedTtlMs);
    const ttlMs = backend.roundTtlMs(requestedTtlMs);
    const shared = this.#shared.get(ttlMs);
    const lease = shared?.endReason === null ? shared : new SharedLease(this.#context, ttlMs);
    this.#open.add(lease);
    if (backend.guarantees.canShare) this.#shared.set(ttlMs, lease);
    return lease.createHandle(what);
  }

  /** Returns a handle that the cluster has confirmed, with its token. See `BaseClient.lease`. */
  async grant(options: LeaseOptions): Promise<LeaseHandle> {
    const { backend } = this.#context;
    const { lease, result } = await this.acquire({ ...options, wait: false }, (handle, signal) =>
      handle.use((id, isEmpty) => {
        isEmpty();
        return backend.token(id, signal);
      }),
    );
    lease.fencingToken = result;
    lease.giveToProgram();
    return lease;
  }

  /**
   * Creates a handle, and runs an attempt to acquire something with it, such as a lock. Returns the handle and the
   * attempt's result.
   *
   * If the attempt fails, the handle is released. That also undoes any call of the attempt whose outcome is unknown. If
   * the lease is lost during the attempt, the attempt is retried with a new handle.
   *
   * @param attempt gets a signal that is aborted when the caller aborts or the handle ends. If the attempt calls
   * `forget`, its result counts even though the handle has ended
   * @throws ConclaveError `ABORTED`, `CLOSED`, `INVALID_ARGUMENT`; errors of the attempt, except temporary errors if
   * `wait` is true
   */
  acquire<T>(
    options: AcquireOptions,
    attempt: (lease: LeaseHandle, signal: AbortSignal) => Promise<T>,
  ): Promise<Acquired<T>> {
    return this.acquireWithoutSignal(options, (lease) =>
      lease.withSignal(options.signal, (signal) => attempt(lease, signal)),
    );
  }

  /** Like `acquire`, but saves the cost of a signal. An attempt that has to wait gets one from `withSignal`. */
  async acquireWithoutSignal<T>(
    { ttlMs, signal, wait, what }: AcquireOptions,
    attempt: (lease: LeaseHandle) => Promise<T>,
  ): Promise<Acquired<T>> {
    let backoff: RetryBackoff | null = null;
    for (let count = 1; ; count++) {
      if (isAborted(signal)) throw abortedError(signal);
      const lease = this.create(ttlMs, what);
      try {
        const result = await attempt(lease);
        if (!lease.isForgotten && !lease.isHeld) throw lease.signal.reason;
        return { lease, result };
      } catch (thrown) {
        const hasEnded = !lease.isHeld && !hasCode(lease.signal.reason, "RELEASED");
        const error = hasEnded ? lease.signal.reason : thrown;
        void lease.release();
        if (isAborted(signal)) throw abortedError(signal);
        if (this.#isClosing) throw closedError();
        // Even a caller that does not wait gets one retry, because it might have joined a shared lease just before its
        // end.
        if (hasEnded && hasCode(error, "LOST") && (wait || count === 1)) continue;
        const isEarly = hasCode(error, "BUSY") && error.message === TOO_EARLY;
        // Retries once for a backend that does not. That is safe, because the release above undoes the first attempt.
        const { retriesWrites } = this.#context.backend.guarantees;
        const isUndone = count === 1 && !retriesWrites && hasCode(error, "UNKNOWN_OUTCOME");
        if (!isEarly && !isUndone && (!wait || !isRetryable(error))) throw error;
        backoff ??= new RetryBackoff(this.#context.environment);
        const waited = new AbortController();
        await backoff.wait(error, linkAbort(waited, signal, this.#closed.signal));
        waited.abort();
      }
    }
  }

  /**
   * Waits until the cluster has confirmed the end of all leases that are ending now. Waits at most `ttlMs`, because the
   * leases expire by then anyway.
   */
  waitForEnds(ttlMs: number = this.#defaultTtlMs): Promise<void> {
    return waitAtMost(this.#context.environment.clock, ttlMs, Promise.all(this.#ending.values()));
  }

  /** Returns the handle for the option `lease` of a call. @throws ConclaveError `INVALID_ARGUMENT` */
  handleOf(lease: Lease): LeaseHandle {
    if (lease instanceof LeaseHandle && lease.belongsTo(this.#context)) return lease;
    throw invalidArgument("The option `lease` must be a result of `lease()` of the same client.");
  }

  /**
   * Ends all confirmed leases with `LOST`, after the cluster has dropped them. Holders must stop at once, so that
   * nothing based on an old lease, such as an actor's state, reaches the cluster. A lease that is still being opened
   * fails by itself.
   */
  loseAll(reason: string): void {
    const lost = (what: string) => new ConclaveError("LOST", `${what} is lost: ${reason}.`);
    for (const lease of [...this.#open]) if (lease.isConfirmed) void lease.end(lost);
  }

  /**
   * Ends all leases, each with one command. Returns null if there is nothing to wait for.
   *
   * @param limitMs the longest wait for the cluster, see `StartedWork.releaseMs`. Leases that are left expire later
   */
  close(limitMs = MIN_RELEASE_MS): Promise<void> | null {
    this.#isClosing = true;
    const releases: Promise<void>[] = [];
    for (const lease of this.#open) {
      const handles = [...lease.handles];
      if (!handles.some(({ isInUse }) => isInUse)) void lease.end(released);
      else for (const handle of handles) releases.push(handle.close());
    }
    const mayHaveAttachments = (): boolean =>
      [...this.#open, ...this.#ending.keys()].some((lease) => lease.mayHaveAttachments);
    const stop = (): void => {
      this.#hasLeftovers = mayHaveAttachments();
      this.#closed.abort(closedError());
      for (const lease of this.#open) void lease.end(released);
    };
    if (releases.length + this.#ending.size > 0) {
      const confirmed = Promise.all(releases).then(() => Promise.all(this.#ending.values()));
      // An empty lease must not delay the last process of a cluster that shuts down.
      const waitMs = mayHaveAttachments() ? limitMs : Math.min(limitMs, MIN_RELEASE_MS);
      return waitAtMost(this.#context.environment.clock, waitMs, confirmed).then(stop);
    }
    stop();
    return null;
  }

  async #repeat(call: () => Promise<boolean>): Promise<void> {
    const { signal } = this.#closed;
    for (let backoff: RetryBackoff | null = null; !signal.aborted;) {
      try {
        if (await call()) return;
      } catch (error) {
        if (!isRetryable(error)) throw error;
        backoff ??= new RetryBackoff(this.#context.environment);
        await backoff.wait(error, signal);
      }
    }
  }
}

/** @throws ConclaveError `LOST`, `BUSY` */
function decodeResult(bytes: Uint8Array): LeaseResult {
  const result = decodeLeaseResult(bytes);
  if (result.status === "ended") throw new ConclaveError("LOST", "The lease has ended.");
  if (result.status === "full") throw busy("The cluster has no capacity for more leases.", REOPEN_MS);
  if (result.status === "early") throw busy(TOO_EARLY, REOPEN_MS);
  return result;
}

/** Lease commands have no deadline, so that they stay in order with other commands however long the cluster is down. */
const NO_DEADLINE: CallOptions = { timeoutMs: Number.POSITIVE_INFINITY };

/**
 * Returns the lease backend of a Conclave cluster. Renewals are separate requests, so that they never wait behind the
 * client's commands.
 */
export function clusterLeases(commands: Pick<Commands, "submit">, requests: Pick<Requests, "request">): LeaseBackend {
  const submit = (command: LeaseCommand, options = NO_DEADLINE): Promise<LeaseResult> =>
    commands.submit(encodeLeaseCommand(command), decodeResult, options);
  return {
    guarantees: { canShare: true, isOrdered: true, retriesWrites: true },
    roundTtlMs: Math.ceil,
    open: async (id, ttlMs) => void (await submit({ type: "open", id, ttlMs })),
    renew: (id, timeoutMs) =>
      requests.request({ type: "renew-lease", id }, { to: "leader", repeatable: true, timeoutMs }),
    token: async (id, signal) => new ByteReader((await submit({ type: "token", id }, { signal })).result).u53(),
    end: async (id) => (await submit({ type: "end", id })).status === "empty",
    release: async (id, handle) => (await submit({ type: "release", id, handle })).status === "empty",
  };
}

/** Submits a command of a machine with a lease. */
export async function submitWithLease<T>(
  leases: Leases,
  lease: Lease,
  call: Uint8Array,
  decode: (result: Uint8Array) => T,
  submit: (command: Uint8Array, decode: (result: Uint8Array) => T) => Promise<T>,
): Promise<T> {
  const handle = leases.handleOf(lease);
  return handle.use((id, isEmpty) =>
    submit(encodeLeaseCommand({ type: "call", id, handle: handle.number, call }), (bytes) => {
      const { status, result } = decodeResult(bytes);
      if (status === "empty") isEmpty();
      return decode(result);
    }),
  );
}
