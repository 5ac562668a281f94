/** The leases of a client: one for each time to live that it uses, however much it holds. */

import { ByteReader } from "../platform/codec/bytes.ts";
import { busy, ConclaveError, hasCode, invalidArgument } from "../platform/errors.ts";
import { Backoff, isRetryable } from "../platform/retry.ts";
import { isAborted, linkAbort } from "../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import {
  decodeLeaseResult,
  encodeLeaseCommand,
  type LeaseCommand,
  type LeaseResult,
  MAX_TTL_MS,
  MIN_TTL_MS,
} from "../transport/protocol/leases.ts";
import type { Commands } from "./commands.ts";
import { abortedError, closedError } from "./errors.ts";
import { type LeaseBackend, type LeaseContext, LeaseHandle, released, SharedLease, waitAtMost } from "./lease.ts";
import type { CallOptions, Lease, LeaseOptions } from "./options.ts";
import type { Requests } from "./requests.ts";

/**
 * Other processes wait this long after a crash. But if all processes are blocked for 2 s again and again, a renewal
 * takes 4 s, and a lease has to last for two of them.
 */
export const DEFAULT_TTL_MS = 10_000;
/** Closing a client waits at most this time for the end of its leases. Otherwise they expire later. */
export const MAX_CLOSE_MS = 500;
const REOPEN_MS = 1_000;
/** A new generation of the cluster opens no lease at first. All callers wait for that: it ends within a minute. */
const TOO_EARLY = "The cluster was just restored or forced, and waits until earlier locks and leases have expired.";

export interface AcquireOptions {
  readonly ttlMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** If true, the attempt is repeated until the cluster answers. */
  readonly wait: boolean;
  /** Begins the messages of the lease's signal. Default: "The lease". */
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
  readonly defaultTtlMs: number;
  readonly #context: LeaseContext;
  readonly #open = new Set<SharedLease>();
  /** The leases that take more handles, by time to live. */
  readonly #shared = new Map<number, SharedLease>();
  /** The only lease that may be without handles. A program that computes its times to live would collect them. */
  #idle: SharedLease | null = null;
  /** The ends that the cluster has not confirmed yet. */
  readonly #ending = new Set<Promise<void>>();
  #isClosing = false;
  readonly #closed = new AbortController();

  constructor(environment: ClientEnvironment, backend: LeaseBackend, defaultTtlMs = DEFAULT_TTL_MS) {
    this.defaultTtlMs = defaultTtlMs;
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
        this.#ending.add(confirmed);
        void confirmed.then(() => this.#ending.delete(confirmed));
      },
    };
  }

  get isClosing(): boolean {
    return this.#isClosing;
  }

  /** Returns a handle without asking the cluster. @throws ConclaveError `CLOSED`, `INVALID_ARGUMENT` */
  create(requestedTtlMs = this.defaultTtlMs, what = "The lease"): LeaseHandle {
    const { backend } = this.#context;
    if (this.#isClosing) throw closedError();
    checkTtl(requestedTtlMs);
    const ttlMs = backend.roundTtlMs(requestedTtlMs);
    const shared = this.#shared.get(ttlMs);
    const lease = shared?.endReason === null ? shared : new SharedLease(this.#context, ttlMs);
    this.#open.add(lease);
    if (backend.release !== undefined) this.#shared.set(ttlMs, lease);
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
    return lease;
  }

  /**
   * Runs an attempt to acquire something with a new handle, and returns both while the handle is held. If the attempt
   * fails, the handle is released, which also undoes calls whose outcome is unknown. If the lease is lost before the
   * attempt has ended, it is repeated with a new one.
   *
   * @param attempt its signal is aborted with that of the caller, and with that of the handle. If it calls `forget`,
   * its result counts whether the lease lives or not
   * @throws ConclaveError `ABORTED`, `CLOSED`, `INVALID_ARGUMENT`; errors of the attempt, except those that `wait`
   * retries
   */
  acquire<T>(
    options: AcquireOptions,
    attempt: (lease: LeaseHandle, signal: AbortSignal) => Promise<T>,
  ): Promise<Acquired<T>> {
    return this.acquireWithoutSignal(options, (lease) =>
      lease.withSignal(options.signal, (signal) => attempt(lease, signal)),
    );
  }

  /** Like `acquire`, for an attempt that seldom waits. It calls `withSignal` of the handle when it does. */
  async acquireWithoutSignal<T>(
    { ttlMs, signal, wait, what }: AcquireOptions,
    attempt: (lease: LeaseHandle) => Promise<T>,
  ): Promise<Acquired<T>> {
    let backoff: Backoff | null = null;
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
        // A shared lease may have been about to end, so even a caller that does not wait gets a second one.
        if (hasEnded && hasCode(error, "LOST") && (wait || count === 1)) continue;
        const isEarly = hasCode(error, "BUSY") && error.message === TOO_EARLY;
        // A backend without ordered calls does not repeat a write after a change of its leader. The release undoes it.
        const isUndone =
          count === 1 && this.#context.backend.release === undefined && hasCode(error, "UNKNOWN_OUTCOME");
        if (!isEarly && !isUndone && (!wait || !isRetryable(error))) throw error;
        backoff ??= new Backoff(this.#context.environment);
        const waited = new AbortController();
        await backoff.wait(error, linkAbort(waited, signal, this.#closed.signal));
        waited.abort();
      }
    }
  }

  /** Waits until the cluster has confirmed the ends of leases so far. After their time to live, they expire anyway. */
  waitForEnds(ttlMs = this.defaultTtlMs): Promise<void> {
    return waitAtMost(this.#context.environment, ttlMs, Promise.all(this.#ending));
  }

  /** Returns the handle that a caller has passed. @throws ConclaveError `INVALID_ARGUMENT` */
  handleOf(lease: Lease): LeaseHandle {
    if (lease instanceof LeaseHandle && lease.belongsTo(this.#context)) return lease;
    throw invalidArgument("The option `lease` must be a result of `lease()` of the same client.");
  }

  /**
   * The cluster has ended all leases. Nothing that rests on one may reach it, such as the state of an actor. Those that
   * are being opened get their own error.
   */
  loseAll(reason: string): void {
    const lost = (what: string) => new ConclaveError("LOST", `${what} is lost: ${reason}.`);
    for (const lease of [...this.#open]) if (lease.isConfirmed) void lease.end(lost);
  }

  /** Ends all leases, each with one command. Returns null if there is nothing to wait for. */
  close(): Promise<void> | null {
    this.#isClosing = true;
    const releases: Promise<void>[] = [];
    for (const lease of this.#open) {
      const handles = [...lease.handles];
      if (!handles.some(({ isWorking }) => isWorking)) void lease.end(released);
      else for (const handle of handles) releases.push(handle.release());
    }
    const stop = (): void => {
      this.#closed.abort(closedError());
      for (const lease of this.#open) void lease.end(released);
    };
    if (releases.length + this.#ending.size > 0) {
      const confirmed = Promise.all(releases).then(() => Promise.all(this.#ending));
      return waitAtMost(this.#context.environment, MAX_CLOSE_MS, confirmed).then(stop);
    }
    stop();
    return null;
  }

  async #repeat(call: () => Promise<boolean>): Promise<void> {
    const { signal } = this.#closed;
    for (let backoff: Backoff | null = null; !signal.aborted; ) {
      try {
        if (await call()) return;
      } catch (error) {
        if (!isRetryable(error)) throw error;
        backoff ??= new Backoff(this.#context.environment);
        await backoff.wait(error, signal);
      }
    }
  }
}

/** @throws ConclaveError `LOST`, `BUSY` */
function decodeResult(bytes: Uint8Array): LeaseResult {
  const result = decodeLeaseResult(bytes);
  if (result.status === "ended") throw new ConclaveError("LOST", "The lease has ended.");
  if (result.status === "full") throw busy("The cluster has no room for more leases.", REOPEN_MS);
  if (result.status === "early") throw busy(TOO_EARLY, REOPEN_MS);
  return result;
}

/** Commands without a deadline keep their position in the queue, however long the cluster is away. */
const NO_DEADLINE: CallOptions = { timeoutMs: Number.POSITIVE_INFINITY };

/** The leases of a Conclave cluster. Renewals do not pass through the queue of commands. */
export function clusterLeases(commands: Pick<Commands, "submit">, requests: Pick<Requests, "request">): LeaseBackend {
  const submit = (command: LeaseCommand, options = NO_DEADLINE): Promise<LeaseResult> =>
    commands.submit(encodeLeaseCommand(command), decodeResult, options);
  return {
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
