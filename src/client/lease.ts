/**
 * A lease of this client in the cluster, and the handles that share it.
 *
 * Each lock or `client.lease()` has its own `LeaseHandle`. With a Conclave cluster, handles with the same
 * time to live share one `SharedLease`, so that one renewal serves all of them. An *attachment* is anything in the
 * cluster that ends with a handle, such as a held lock or a key.
 *
 * The client counts the time to live from before it sent the most recent confirmed renewal. The cluster counts from
 * when the leader received that renewal. The handles' signals are therefore aborted before the cluster ends the lease,
 * unless the client's clock is slower than `MAX_CLOCK_DRIFT` allows.
 */

/// <reference lib="esnext.disposable" preserve="true" />

import { exposeSignal, linkAbort } from "../base/async/abort.ts";
import { waitAtMost } from "../base/async/wait.ts";
import { ShortLivedSet } from "../base/collections/short-lived.ts";
import type { ClientEnvironment, Timer } from "../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../base/errors.ts";
import { MAX_BLOCK_MS, warn } from "../base/warning.ts";
import type { Lease } from "./options.ts";

/** The fraction by which the client's clock may run slower than the leader's clock. */
export const MAX_CLOCK_DRIFT = 0.01;
/** The number of renewals within a time to live. */
export const RENEWALS_PER_TTL = 5;
/** The timer of a lease also fires between renewals, to detect a blocked event loop. This is its shortest interval. */
const MIN_CHECK_MS = 500;

const BLOCKED =
  "The event loop was blocked, or the process suspended, for so long that it can lose its locks, singletons and " +
  "actors. Move long work to a worker thread, or set `ttlMs` to five times the longest block. Set it in " +
  "`join` or `connect`, and in each call that passes its own `ttlMs`.";
const SLOW_COMMITS =
  "Leases expire before the cluster has confirmed them, because its commits take longer than `ttlMs`. This process " +
  "gets no new lock, singleton or actor while that lasts. Raise `ttlMs` above the time of the slowest write, write " +
  "less data at once, or give the nodes faster links and disks.";
const UNNOTICED_LOSS =
  "The program has not checked its `signal`, so it might continue while another process takes over. Stop the work, " +
  "or acquire it again, when `signal` is aborted.";

/** Shortens a time to live by the allowed clock drift. The client relies only on this shorter time. */
export const safeTtlMs = (ttlMs: number): number => ttlMs * (1 - MAX_CLOCK_DRIFT);

/** The guarantees of a lease backend. A Conclave cluster gives all of them. */
export interface LeaseGuarantees {
  /** `release` ends one handle and leaves the lease open, so that handles can share a lease. */
  readonly canShare: boolean;
  /** The backend applies a client's calls in order, so that a call need not wait until its lease is open. */
  readonly isOrdered: boolean;
  /** The backend retries a write whose response was lost, for example in a change of its leader. */
  readonly retriesWrites: boolean;
}

/** The leases of a cluster, or of another backend. The client chooses their ids. */
export interface LeaseBackend {
  readonly guarantees: LeaseGuarantees;
  /** Returns the time to live that the backend grants for a requested one. */
  roundTtlMs(ttlMs: number): number;
  /** @throws ConclaveError `BUSY` if there are too many leases */
  open(id: string, ttlMs: number): Promise<void>;
  /** Restarts the time to live. @throws ConclaveError `LOST` */
  renew(id: string, timeoutMs: number): Promise<unknown>;
  /** Returns a new fencing token, which is larger than all earlier tokens. @throws ConclaveError `LOST` */
  token(id: string, signal: AbortSignal): Promise<number>;
  /** Ends the lease. Returns false if it had too many attachments for one call, and has to be called again. */
  end(id: string): Promise<boolean>;
  /** Ends the attachments of one handle. Returns false if it has to be called again. */
  release(id: string, handle: number): Promise<boolean>;
}

/** The parts that all leases of a client share. */
export interface LeaseContext {
  readonly environment: ClientEnvironment;
  readonly backend: LeaseBackend;
  /** Calls a function until it returns true, and retries after temporary errors. @throws any other error */
  repeat(call: () => Promise<boolean>): Promise<void>;
  /**
   * Called when a lease has no handles left. The lease stays open for a while, so that the next handle can reuse it.
   */
  onIdle(lease: SharedLease): void;
  /** Called when a lease ends, and accepts no more handles. `confirmed` resolves when the cluster has ended it too. */
  onEnd(lease: SharedLease, confirmed: Promise<void>): void;
}

/** Creates the reason of a handle's signal. @param what the beginning of a sentence, such as "The lease" */
type Reason = (what: string) => unknown;

const expired: Reason = (what) => new ConclaveError("LOST", `${what} has expired.`);

/**
 * Creates the reason for a normal release. It has no stack, because capturing a stack costs more than the whole handle.
 */
export const released: Reason = (what) => {
  const limit = Reflect.get(Error, "stackTraceLimit");
  Reflect.set(Error, "stackTraceLimit", 0);
  const error = new ConclaveError("RELEASED", `${what} was released.`);
  Reflect.set(Error, "stackTraceLimit", limit);
  return error;
};

/** The reason for a handle that is still in use when `close` stops waiting. Unlike `released`, it counts as a loss. */
const closed: Reason = (what) => new ConclaveError("RELEASED", `${what} is no longer renewed: the client is closed.`);

export class SharedLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly handles: ShortLivedSet<LeaseHandle> = new ShortLivedSet();
  readonly context: LeaseContext;
  #lastHandle = 0;
  /** The number of handles that are known to have left nothing in the cluster. */
  #clearedHandles = 0;
  #opened: Promise<void> | null = null;
  /** The time at which the client considers the lease lost. Infinity until the cluster has confirmed the opening. */
  #expiresAtMs = Number.POSITIVE_INFINITY;
  /** The time at which the most recent renewal was sent. */
  #sentMs = Number.NEGATIVE_INFINITY;
  /** The timer for the next renewal, check or expiry. `#dueMs` is the time at which it should fire. */
  #timer: Timer | null = null;
  #dueMs = Number.POSITIVE_INFINITY;
  #endReason: Reason | null = null;
  #ended = Promise.resolve();

  constructor(context: LeaseContext, ttlMs: number) {
    this.context = context;
    this.id = context.environment.random.id();
    this.ttlMs = ttlMs;
  }

  /**
   * The reason why the lease has ended, or null. Checks the clock too, because the expiry timer fires late after a
   * pause of the process.
   */
  get endReason(): Reason | null {
    if (this.context.environment.clock.nowMs() >= this.#expiresAtMs) void this.end(expired);
    return this.#endReason;
  }

  get isConfirmed(): boolean {
    return Number.isFinite(this.#expiresAtMs);
  }

  /** False if no other client has to wait for the end of this lease. */
  get mayHaveAttachments(): boolean {
    return this.#clearedHandles < this.#lastHandle;
  }

  createHandle(what: string): LeaseHandle {
    const handle = new LeaseHandle(this, ++this.#lastHandle, what);
    this.handles.add(handle);
    return handle;
  }

  /** Opens the lease in the cluster, on the first call only. Resolves when the lease is open, or has ended. */
  open(): Promise<void> {
    this.#opened ??= this.#open();
    return this.#opened;
  }

  /** Removes a handle from the lease. Resolves when the cluster has ended the handle's attachments. */
  async remove(handle: LeaseHandle, hasAttachments: boolean): Promise<void> {
    const { backend, repeat } = this.context;
    if (this.endReason !== null) return;
    this.handles.delete(handle);
    if (!hasAttachments) this.#clearedHandles++;
    // A shared lease that is open stays open for the next handle. If no handle comes, `#renew` ends the lease.
    if (!backend.guarantees.canShare || (this.handles.size === 0 && this.#opened === null)) return this.end(released);
    if (this.handles.size === 0) this.context.onIdle(this);
    if (!hasAttachments) return;
    try {
      await repeat(async () => this.#endReason !== null || (await backend.release(this.id, handle.number)));
      if (this.#endReason === null) this.#clearedHandles++;
    } catch {
      // Ends the whole lease. Otherwise the renewals for other handles would keep these attachments alive.
      void this.end(expired);
    }
    return this.#ended;
  }

  /**
   * Stops the renewals, and aborts the signals of all handles. Also ends the lease in the cluster, so that other
   * clients need not wait for its expiry. Resolves when the cluster has confirmed the end, or the client has given up.
   */
  end(reason: Reason): Promise<void> {
    if (this.#endReason !== null) return this.#ended;
    const { backend, repeat, onEnd } = this.context;
    this.#endReason = reason;
    if (reason === expired) this.#warnOfBlock(true);
    this.#timer?.cancel();
    // Decides whether the lease can have attachments. With a backend that applies calls in order, calls might have been
    // sent right after `open`. With other backends, calls are sent only after `open` was confirmed.
    const isUsed = backend.guarantees.isOrdered ? this.#opened !== null : this.isConfirmed;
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
    const tookMs = environment.clock.nowMs() - sentMs;
    if (tookMs < this.ttlMs / 2) this.#extend(sentMs);
    else {
      // The response was so slow that half of the time to live is gone. Renews first, so that the holder gets enough
      // time.
      const { warn: report = warn } = environment;
      this.#setTimer(safeTtlMs(this.ttlMs), () => {
        // Warns only after this second slow response, because a change of the leader can explain the first one.
        report("commits-slow", SLOW_COMMITS, `Opening a lease of ${this.ttlMs} ms took ${Math.round(tookMs)} ms.`);
        void this.end(expired);
      });
      await this.#renew();
    }
    this.#keepAlive();
  }

  /** Moves the expiry, after the cluster has confirmed an opening or renewal that was sent at `sentMs`. */
  #extend(sentMs: number): void {
    this.#sentMs = Math.max(this.#sentMs, sentMs);
    const expiresAtMs = sentMs + safeTtlMs(this.ttlMs);
    if (!this.isConfirmed || expiresAtMs > this.#expiresAtMs) this.#expiresAtMs = expiresAtMs;
  }

  /**
   * Sends a renewal if one is due, and sets the timer again. A renewal does not wait for the response to the previous
   * renewal, because the lease would then have to outlast two slow responses in a row.
   */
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

  /** Renews the lease. Ends it instead if it has no handles, or if the cluster rejects the renewal. */
  async #renew(): Promise<void> {
    const { environment, backend, repeat } = this.context;
    if (this.handles.size === 0) return void this.end(released);
    this.#sentMs = environment.clock.nowMs();
    const ownMs = this.#sentMs;
    const attempt = async (): Promise<boolean> => {
      // Stops retrying when a newer renewal has been sent.
      if (this.endReason !== null || this.#sentMs > ownMs) return true;
      const sentMs = environment.clock.nowMs();
      await backend.renew(this.id, safeTtlMs(this.ttlMs));
      if (this.endReason === null) this.#extend(sentMs);
      return true;
    };
    await repeat(attempt).catch(() => void this.end(expired));
  }

  /** Warns if the event loop was blocked for a dangerous time. The lateness of the lease's timer measures the block. */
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

/** `release` waits at most this long, so that a process can exit when its whole cluster is shutting down. */
const MAX_RELEASE_MS = 5_000;

export class LeaseHandle implements Lease {
  /** Set by `Leases.grant`. */
  fencingToken = 0;
  /** Called when the handle is released or lost. */
  onEnd: (() => void) | null = null;
  /** True if the program works under this handle. Then only `release` passes its attachments on, and `close` does not. */
  isInUse = false;
  readonly number: number;
  readonly #lease: SharedLease;
  readonly #what: string;
  #controller: AbortController | null = null;
  #abortReason: Reason | null = null;
  /** The number of calls that might have attached something. While it is 0, `release` needs no command. */
  #attachingCalls = 0;
  #isForgotten = false;
  /** True from `giveToProgram` until the next read of `signal` or `isHeld`. */
  #isUnchecked = false;
  #released: Promise<void> | null = null;
  /** Set while `close` waits for the program's `release`. */
  #onRelease: ((released: Promise<void>) => void) | null = null;

  constructor(lease: SharedLease, number: number, what: string) {
    this.#lease = lease;
    this.number = number;
    this.#what = what;
  }

  /** Created on first use, because creating a signal takes a quarter of the client's CPU time for a lock. */
  get signal(): AbortSignal {
    this.#isUnchecked = false;
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#abortReason !== null) this.#controller.abort(this.#abortReason(this.#what));
      exposeSignal(this.#controller, () => void this.isHeld);
    }
    return this.#controller.signal;
  }

  get isHeld(): boolean {
    this.#isUnchecked = false;
    return !this.hasEnded;
  }

  /** From now on, a loss causes a warning, unless the program reads `signal` or `isHeld` first. */
  giveToProgram(): void {
    this.#isUnchecked = true;
  }

  /** The secret id of the lease in the backend. */
  get id(): string {
    return this.#lease.id;
  }

  get isForgotten(): boolean {
    return this.#isForgotten;
  }

  /** Like `!isHeld`, but does not count as a check by the program. */
  get hasEnded(): boolean {
    const reason = this.#abortReason ?? this.#lease.endReason;
    if (reason !== null) this.abort(reason);
    return reason !== null;
  }

  /** @throws ConclaveError `LOST` if the handle has ended in another way than by `release` */
  throwIfLost(): void {
    if (this.hasEnded && this.#abortReason !== released) throw this.#endError();
  }

  belongsTo(context: LeaseContext): boolean {
    return this.#lease.context === context;
  }

  /**
   * Makes a call that might attach something to this handle. Opens the lease first if necessary.
   *
   * @param send sends the call. It calls `isEmpty` if the response shows that nothing was attached
   * @throws ConclaveError `LOST` if the handle has ended; the error with which the lease could not be opened
   */
  async use<T>(send: (id: string, isEmpty: () => void) => Promise<T>): Promise<T> {
    const lease = this.#lease;
    const opened = this.hasEnded ? null : lease.open();
    if (!lease.context.backend.guarantees.isOrdered) await opened;
    if (this.hasEnded) throw this.#endError();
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

  /** Runs a function with a signal that is aborted when this handle ends, or when the caller's signal is aborted. */
  async withSignal<T>(callerSignal: AbortSignal | undefined, run: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const ended = callerSignal === undefined ? null : new AbortController();
    try {
      return await run(ended === null ? this.signal : linkAbort(ended, callerSignal, this.signal));
    } finally {
      ended?.abort();
    }
  }

  readonly release = (): Promise<void> => {
    this.#released ??= this.#release();
    this.#onRelease?.(this.#released);
    return this.#released;
  };

  /** Like `release`. But of a handle in use, it only aborts the signal, and waits until the program releases it. */
  close(): Promise<void> {
    if (!this.isInUse) return this.release();
    return new Promise((resolve) => {
      this.#onRelease = resolve;
      this.abort(closed);
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Releases the handle without telling the cluster. The caller must know that nothing is attached any longer. */
  forget(): void {
    this.#isForgotten = true;
    void this.release();
  }

  abort(reason: Reason): void {
    if (this.#abortReason !== null) return;
    // Set first, because some runtimes read `signal.aborted` during the abort, which calls this again.
    this.#abortReason = reason;
    this.onEnd?.();
    if (this.#isUnchecked && reason !== released && reason !== closed) {
      const { warn: report = warn } = this.#lease.context.environment;
      report("lease-lost", `${messageOf(reason(this.#what))} ${UNNOTICED_LOSS}`);
    }
    this.#controller?.abort(reason(this.#what));
  }

  async #release(): Promise<void> {
    const lease = this.#lease;
    if (!this.hasEnded) this.abort(released);
    const removed = lease.remove(this, this.#attachingCalls > 0 && !this.#isForgotten);
    await waitAtMost(lease.context.environment.clock, Math.min(lease.ttlMs, MAX_RELEASE_MS), removed);
  }

  #endError(): unknown {
    const { reason } = this.signal;
    return hasCode(reason, "RELEASED") ? new ConclaveError("LOST", reason.message) : reason;
  }
}
