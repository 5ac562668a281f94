/**
 * A lease of this client in the cluster, and the handles that share it.
 *
 * The client counts the time to live from before it sent the last renewal, and the cluster from when the leader
 * received it. So the signals of the handles are aborted before the cluster ends the lease, unless the client's clock
 * is slower than `MAX_CLOCK_DRIFT` allows.
 */

/// <reference lib="esnext.disposable" preserve="true" />

import { ConclaveError, hasCode } from "../platform/errors.ts";
import { exposeSignal, linkAbort } from "../platform/runtime/abort.ts";
import { ShortLivedSet } from "../platform/runtime/collections.ts";
import type { ClientEnvironment, Timer } from "../platform/runtime/environment.ts";
import { MAX_BLOCK_MS, warn } from "../platform/runtime/warning.ts";
import type { Lease } from "./options.ts";

/** The share by which the client's clock may run slower than the leader's. */
export const MAX_CLOCK_DRIFT = 0.01;
/** The number of renewals within a time to live. */
export const RENEWALS_PER_TTL = 5;
/** The timer of a lease also fires between renewals, to notice blocks of the event loop. */
const MIN_CHECK_MS = 500;

const BLOCKED =
  "The event loop was blocked, or the process suspended, for so long that it can lose its locks, singletons and " +
  "actors. Move long work to a worker thread, or set `ttlMs` to five times the longest block: in the options of " +
  "`join` or `connect`, and in calls that have their own.";

/** The part of a time to live that the client can rely on. */
export const safeTtlMs = (ttlMs: number): number => ttlMs * (1 - MAX_CLOCK_DRIFT);

/** The leases of a cluster, or of another backend such as etcd. The client chooses their ids. */
export interface LeaseBackend {
  /** Returns the time to live that the backend grants for a requested one. */
  roundTtlMs(ttlMs: number): number;
  /** @throws ConclaveError `BUSY` if there are too many leases */
  open(id: string, ttlMs: number): Promise<void>;
  /** Restarts the time to live. @throws ConclaveError `LOST` */
  renew(id: string, timeoutMs: number): Promise<unknown>;
  /** Returns a number that is larger than all earlier ones. @throws ConclaveError `LOST` */
  token(id: string, signal: AbortSignal): Promise<number>;
  /** Ends the lease. Returns false if it has to be called again, because attachments are left. */
  end(id: string): Promise<boolean>;
  /**
   * Ends the attachments of one handle, and returns like `end`. A backend with this method applies the client's calls
   * in their order. Without it, each handle has a lease of its own, and its calls wait until that is open.
   */
  release?(id: string, handle: number): Promise<boolean>;
}

/** The parts that all leases of a client share. */
export interface LeaseContext {
  readonly environment: ClientEnvironment;
  readonly backend: LeaseBackend;
  /** Repeats a call until it returns true, also after errors that may pass. @throws the other errors */
  repeat(call: () => Promise<boolean>): Promise<void>;
  /** The lease has no handles left, and stays open for the next one. */
  onIdle(lease: SharedLease): void;
  /** The lease takes no more handles. The promise resolves when the cluster has confirmed its end. */
  onEnd(lease: SharedLease, confirmed: Promise<void>): void;
}

/** Creates the reason of a handle's signal. @param what the beginning of a sentence, such as "The lease" */
type Reason = (what: string) => unknown;

const expired: Reason = (what) => new ConclaveError("LOST", `${what} has expired.`);

/** The error has no stack, which would cost more than the rest of a handle. */
export const released: Reason = (what) => {
  const limit = Reflect.get(Error, "stackTraceLimit");
  Reflect.set(Error, "stackTraceLimit", 0);
  const error = new ConclaveError("RELEASED", `${what} was released.`);
  Reflect.set(Error, "stackTraceLimit", limit);
  return error;
};

export class SharedLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly handles: ShortLivedSet<LeaseHandle> = new ShortLivedSet();
  readonly context: LeaseContext;
  #lastHandle = 0;
  #opened: Promise<void> | null = null;
  /** Infinite until the cluster has confirmed the lease. */
  #expiresAtMs = Number.POSITIVE_INFINITY;
  /** The start of the last renewal. */
  #sentMs = Number.NEGATIVE_INFINITY;
  /** For the next renewal, check or expiry. */
  #timer: Timer | null = null;
  #dueMs = Number.POSITIVE_INFINITY;
  #endReason: Reason | null = null;
  #ended = Promise.resolve();

  constructor(context: LeaseContext, ttlMs: number) {
    this.context = context;
    this.id = context.environment.random.id();
    this.ttlMs = ttlMs;
  }

  /** Null while the lease lives. Reads the clock, because timers are late after a pause of the process. */
  get endReason(): Reason | null {
    if (this.context.environment.clock.nowMs() >= this.#expiresAtMs) void this.end(expired);
    return this.#endReason;
  }

  get isConfirmed(): boolean {
    return Number.isFinite(this.#expiresAtMs);
  }

  createHandle(what: string): LeaseHandle {
    const handle = new LeaseHandle(this, ++this.#lastHandle, what);
    this.handles.add(handle);
    return handle;
  }

  /** Opens the lease, unless that has begun. Resolves when it is open, or has ended. */
  open(): Promise<void> {
    this.#opened ??= this.#open();
    return this.#opened;
  }

  /** Resolves when the cluster has ended the attachments of the handle. */
  async remove(handle: LeaseHandle, hasAttachments: boolean): Promise<void> {
    const { backend, repeat } = this.context;
    if (this.endReason !== null) return;
    this.handles.delete(handle);
    // An open lease stays for the next handle. If none comes, `#renew` ends it.
    if (backend.release === undefined || (this.handles.size === 0 && this.#opened === null)) return this.end(released);
    if (this.handles.size === 0) this.context.onIdle(this);
    if (!hasAttachments) return;
    try {
      await repeat(async () => this.#endReason !== null || (await backend.release?.(this.id, handle.number)) === true);
    } catch {
      void this.end(expired); // The attachments must not live on with the other handles.
    }
    return this.#ended;
  }

  /**
   * Stops the renewals, aborts the signals of all handles, and ends the lease in the cluster, so that nothing waits for
   * its expiry. Resolves when the cluster has confirmed that, or can't.
   */
  end(reason: Reason): Promise<void> {
    if (this.#endReason !== null) return this.#ended;
    const { backend, repeat, onEnd } = this.context;
    this.#endReason = reason;
    if (reason === expired) this.#warnOfBlock(true);
    this.#timer?.cancel();
    // Ordered calls are sent right behind the opening, the others only after its confirmation.
    const isUsed = backend.release === undefined ? this.isConfirmed : this.#opened !== null;
    if (isUsed) this.#ended = repeat(() => backend.end(this.id)).catch(() => {});
    onEnd(this, this.#ended);
    for (const handle of this.handles) handle.abort(reason);
    this.handles.clear();
    return this.#ended;
  }

  async #open(): Promise<void> {
    const { environment, backend } = this.context;
    const sentMs = environment.clock.nowMs();
    try {
      await backend.open(this.id, this.ttlMs);
    } catch (error) {
      void this.end(() => error);
    }
    if (this.#endReason !== null) return;
    if (environment.clock.nowMs() - sentMs < this.ttlMs / 2) this.#extend(sentMs);
    else {
      // After a late answer, the holder would have too little of the time to live.
      this.#setTimer(safeTtlMs(this.ttlMs), () => void this.end(expired));
      await this.#renew();
    }
    this.#keepAlive();
  }

  /** The cluster has confirmed a request that was sent at this time. */
  #extend(sentMs: number): void {
    this.#sentMs = Math.max(this.#sentMs, sentMs);
    const expiresAtMs = sentMs + safeTtlMs(this.ttlMs);
    if (!this.isConfirmed || expiresAtMs > this.#expiresAtMs) this.#expiresAtMs = expiresAtMs;
  }

  /** A renewal does not wait for the answer to the last one: the lease would have to outlast two slow ones in a row. */
  #keepAlive(): void {
    if (this.endReason !== null) return;
    this.#warnOfBlock(false);
    const nowMs = this.context.environment.clock.nowMs();
    const intervalMs = this.ttlMs / RENEWALS_PER_TTL;
    if (nowMs >= this.#sentMs + intervalMs) void this.#renew();
    if (this.#endReason !== null) return;
    const checkMs = nowMs + Math.max(MIN_CHECK_MS, intervalMs / 4);
    this.#dueMs = Math.min(this.#sentMs + intervalMs, this.#expiresAtMs, checkMs);
    this.#setTimer(this.#dueMs - nowMs, () => this.#keepAlive());
  }

  /** Renews the lease, or ends it. */
  async #renew(): Promise<void> {
    const { environment, backend, repeat } = this.context;
    if (this.handles.size === 0) return void this.end(released);
    this.#sentMs = environment.clock.nowMs();
    const ownMs = this.#sentMs;
    const attempt = async (): Promise<boolean> => {
      // Only the newest renewal is repeated.
      if (this.endReason !== null || this.#sentMs > ownMs) return true;
      const sentMs = environment.clock.nowMs();
      await backend.renew(this.id, safeTtlMs(this.ttlMs));
      if (this.endReason === null) this.#extend(sentMs);
      return true;
    };
    await repeat(attempt).catch(() => void this.end(expired));
  }

  /** The timer is late by about the time for which the event loop was blocked. */
  #warnOfBlock(hasExpired: boolean): void {
    const { clock, warn: report = warn } = this.context.environment;
    const lateMs = clock.nowMs() - this.#dueMs;
    if (this.handles.size === 0 || lateMs <= Math.max(this.ttlMs / 4, hasExpired ? 0 : MAX_BLOCK_MS)) return;
    const result = hasExpired ? "has expired" : "was at risk";
    report(
      "renewal-late",
      BLOCKED,
      `It was blocked for at least ${Math.round(lateMs)} ms. A lease of ${this.ttlMs} ms ${result}.`,
    );
  }

  #setTimer(delayMs: number, fire: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.context.environment.clock.setTimer(Math.max(0, delayMs), fire);
  }
}

/** A process that stops with the rest of its cluster does not wait longer for a release. */
const MAX_RELEASE_MS = 5_000;

export class LeaseHandle implements Lease {
  /** Set by `Leases.grant`. */
  fencingToken = 0;
  readonly number: number;
  readonly #lease: SharedLease;
  readonly #what: string;
  #controller: AbortController | null = null;
  #abortReason: Reason | null = null;
  /** The calls that may have attached something. */
  #attachingCalls = 0;
  #isForgotten = false;
  #work: Promise<unknown> | null = null;
  #released: Promise<void> | null = null;

  constructor(lease: SharedLease, number: number, what: string) {
    this.#lease = lease;
    this.number = number;
    this.#what = what;
  }

  /** Created on first use: a signal takes a quarter of the client's time for a lock. */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#abortReason !== null) this.#controller.abort(this.#abortReason(this.#what));
      exposeSignal(this.#controller, () => void this.isHeld);
    }
    return this.#controller.signal;
  }

  get isHeld(): boolean {
    const reason = this.#abortReason ?? this.#lease.endReason;
    if (reason !== null) this.abort(reason);
    return reason === null;
  }

  /** The secret id of the lease in the backend. */
  get id(): string {
    return this.#lease.id;
  }

  get isForgotten(): boolean {
    return this.#isForgotten;
  }

  get isWorking(): boolean {
    return this.#work !== null;
  }

  belongsTo(context: LeaseContext): boolean {
    return this.#lease.context === context;
  }

  /**
   * Makes a call that may attach something to this handle.
   *
   * @param send calls `isEmpty` if the answer says that nothing is attached
   * @throws ConclaveError `LOST` if the handle has ended; the error with which the lease could not be opened
   */
  async use<T>(send: (id: string, isEmpty: () => void) => Promise<T>): Promise<T> {
    const lease = this.#lease;
    const opened = this.isHeld ? lease.open() : null;
    if (lease.context.backend.release === undefined) await opened;
    if (!this.isHeld) throw this.#endError();
    this.#attachingCalls++;
    let isEmpty = false;
    try {
      const result = await send(lease.id, () => (isEmpty = true));
      await opened;
      return result;
    } catch (error) {
      isEmpty ||= !hasCode(error, "UNKNOWN_OUTCOME", "MACHINE_FAILED");
      if (!hasCode(error, "LOST")) throw error;
      await opened;
      void lease.end(expired);
      throw this.#endError();
    } finally {
      if (isEmpty) this.#attachingCalls--;
    }
  }

  /** Runs a function with a signal that is aborted with that of this handle, and with that of the caller. */
  async withSignal<T>(callerSignal: AbortSignal | undefined, run: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const ended = callerSignal === undefined ? null : new AbortController();
    try {
      return await run(ended === null ? this.signal : linkAbort(ended, callerSignal, this.signal));
    } finally {
      ended?.abort();
    }
  }

  /** Runs a function. A release aborts the signal at once, but keeps the attachments until the function has ended. */
  run<T>(work: () => Promise<T> | T): Promise<T> {
    const running = (async () => work())();
    this.#work = running.catch(() => {}).then(() => (this.#work = null));
    return running;
  }

  readonly release = (): Promise<void> => {
    this.#released ??= this.#release();
    return this.#released;
  };

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Releases the handle without a command. Only for a caller that knows that its machine has detached everything. */
  forget(): void {
    this.#isForgotten = true;
    void this.release();
  }

  abort(reason: Reason): void {
    if (this.#abortReason !== null) return;
    this.#abortReason = reason; // First, because some runtimes read `signal.aborted` while they abort it.
    this.#controller?.abort(reason(this.#what));
  }

  async #release(): Promise<void> {
    const lease = this.#lease;
    if (this.isHeld) this.abort(released);
    if (this.#work !== null) await this.#work;
    const removed = lease.remove(this, this.#attachingCalls > 0 && !this.#isForgotten);
    await waitAtMost(lease.context.environment, Math.min(lease.ttlMs, MAX_RELEASE_MS), removed);
  }

  #endError(): unknown {
    const { reason } = this.signal;
    return hasCode(reason, "RELEASED") ? new ConclaveError("LOST", reason.message) : reason;
  }
}

/** Resolves with the promise, which must not reject, or after the time. */
export const waitAtMost = ({ clock }: ClientEnvironment, delayMs: number, promise: Promise<unknown>): Promise<void> =>
  new Promise((resolve) => {
    const timer = clock.setTimer(delayMs, resolve);
    void promise.then(() => {
      timer.cancel();
      resolve();
    });
  });
