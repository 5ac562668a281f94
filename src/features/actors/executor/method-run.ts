/**
 * One run of a method, with its signal and its deadline. JavaScript can't stop a function, so an aborted run is
 * abandoned: the actor no longer waits for the method, and ignores everything that the method still does.
 */

import { exposeSignal } from "../../../base/async/abort.ts";
import { sha256 } from "../../../base/codec/sha256.ts";
import { encodeValue } from "../../../base/codec/value-codec.ts";
import type { Clock, Timer } from "../../../base/environment.ts";
import { ConclaveError, invalidArgument } from "../../../base/errors.ts";
import type { AnyActor } from "../definition.ts";
import type { CallAttempt, CallingTimer } from "../machine/saved-calls.ts";
import { type ActorCall, type ActorResponse, DEFAULT_ACTOR_TIMEOUT_MS, InvalidCall, idOf } from "../messages.ts";
import { InnerCalls } from "./inner-calls.ts";

/** 40 hex digits are 160 bits, so that a user can't find two calls with the same hash. */
const HASH_LENGTH = 40;

const hashOf = (...parts: readonly unknown[]): string => sha256(encodeValue(parts)).slice(0, HASH_LENGTH);

/** The parts of the actor that a run needs. */
export interface RunOwner {
  readonly clock: Clock;
  readonly definition: AnyActor;
  /** Returns the signal that is aborted before another process can run the actor. */
  getLostSignal(): AbortSignal;
}

/** The `timeoutMs` of a user with an access token extends the default deadline of a method to at most this time. */
const MAX_USER_RUN_MS = 300_000;

/**
 * Returns the error for a call whose caller no longer waits. Its code is `UNKNOWN_OUTCOME`, because the caller reports
 * the same at its own deadline, and because an earlier run of the method might have called other actors.
 */
export const givenUpError = ({ name, method }: ActorCall): ConclaveError =>
  new InvalidCall("UNKNOWN_OUTCOME", `${name}.${method} was ended, because its caller has cancelled it or timed out.`);

/**
 * A running method, which is also the caller of other actors. The method might run again, for example because its
 * process has crashed before the save. If it then makes the same calls, they get the same ids, so that each call takes
 * effect once.
 */
export class MethodRun {
  readonly call: ActorCall;
  readonly #owner: RunOwner;
  /** The longest time that the method may run. A streaming method has this time for each item. */
  readonly limitMs: number;
  #endsAtMs: number;
  /** The time at which the caller stops waiting. */
  #expiresAtMs: number;
  /** Created when the signal is first used, because most methods do not need it. */
  #controller: AbortController | null = null;
  #reason: ConclaveError | null = null;
  /** The error that the caller gets; null until the run is aborted. */
  #error: ConclaveError | null = null;
  #timer: Timer | null = null;
  #abandon: ((reason: ConclaveError) => void) | null = null;
  #hasEnded = false;
  /** Null unless the method streams to a caller. */
  stream: { readonly hasLeft: boolean; readonly end: (response: ActorResponse) => void } | null = null;

  // The remaining fields are for the calls that the method makes.
  /** The `chain` for the calls that this method makes: the chain of its own call, and then the id of its own call. */
  readonly chain: readonly string[];
  /** The number of the attempt that runs this method. Above 1, the method might have run before. */
  attempt: number;
  /**
   * The `sinceMs` for the calls that this method makes. Null for a scheduled or one-way method, whose calls the cluster
   * keeps in `timerCalls`, and for a stream.
   */
  sinceMs: number | null;
  timer: CallingTimer | null;
  root: string | undefined;
  /** Returns the signal that is aborted before another process can run this method again, and repeat its calls. */
  readonly getLostSignal: () => AbortSignal;
  /**
   * The names of the actors whose responses the method awaits, keyed by call id. Null until the method makes its first
   * call.
   */
  openCalls: Map<string, string> | null = null;
  /** Null until the method makes its first call. */
  #innerCalls: InnerCalls | null = null;
  /** Whether the method has begun to stream. */
  isStreaming = false;
  hasCalled = false;
  /**
   * A hash of the method's own call. It includes the arguments, because a user can send other arguments with the same
   * id.
   */
  #hash: string | null = null;
  /** How often this method has made each call, by the hash of the call's actor, method and arguments. */
  readonly #counts = new Map<string, number>();

  /** @param expiresAtMs when the caller no longer waits; infinite if there is no caller */
  constructor(owner: RunOwner, call: ActorCall, expiresAtMs: number, sinceMs: number | null) {
    this.call = call;
    this.chain = [...call.chain, idOf(call)];
    // A user with an access token can send any number as `attempt`, so it is reduced to 1 for a first attempt, or 2
    // for any other.
    this.attempt = call.user === null || call.attempt === 1 ? call.attempt : 2;
    this.sinceMs = sinceMs;
    this.timer = call.timer;
    this.root = call.root;
    this.getLostSignal = owner.getLostSignal;
    this.#owner = owner;
    this.#expiresAtMs = expiresAtMs;
    const requestedMs = call.user === null ? call.timeoutMs : Math.min(call.timeoutMs, MAX_USER_RUN_MS);
    this.limitMs = owner.definition.maxRunMs ?? Math.max(DEFAULT_ACTOR_TIMEOUT_MS, requestedMs);
    this.#endsAtMs = owner.clock.nowMs() + this.limitMs;
  }

  get isAborted(): boolean {
    return this.#reason !== null;
  }

  /**
   * The signal of the method. Reading `aborted` checks the clock, because timers are late after a pause or a long
   * computation.
   */
  get signal(): AbortSignal {
    if (this.#controller !== null) return this.#controller.signal;
    const controller = new AbortController();
    this.#controller = controller;
    if (this.#reason !== null) controller.abort(this.#reason);
    const lost = this.getLostSignal();
    return exposeSignal(controller, () => {
      if (this.#reason === null && lost.aborted) this.#abort(lost.reason);
      this.#checkTime();
    });
  }

  /**
   * From now on, the method's calls are treated like those of a client, because a stream never runs again, and may be
   * endless.
   */
  startStreaming(): void {
    this.isStreaming = true;
    this.attempt = 1;
    this.sinceMs = null;
    this.timer = null;
    this.root = undefined;
    this.#expiresAtMs = Number.POSITIVE_INFINITY;
  }

  /**
   * Returns the conversation (see `saved-calls.ts`) for a call that this method makes, or null if the method streams.
   * Each call has a conversation of its own, because a conversation keeps only its most recent result, and a second run
   * of the method needs all results.
   */
  placeOf(name: string, method: string, args: Uint8Array): Pick<CallAttempt, "conversation" | "number"> | null {
    this.hasCalled = true;
    if (this.isStreaming) return null;
    const call = this.call;
    this.#hash ??= hashOf(idOf(call), call.name, call.method, call.args, call.isViewer === true);
    const hash = hashOf(this.#hash, name, method, args);
    const count = (this.#counts.get(hash) ?? 0) + 1;
    this.#counts.set(hash, count);
    return { conversation: `${hash}-${count}`, number: 0 };
  }

  /** See `InnerCalls.add`. */
  addInnerCall(title: string, result: Promise<unknown>): Promise<unknown> {
    this.#innerCalls ??= new InnerCalls();
    return this.#innerCalls.add(title, result);
  }

  /**
   * Has to be called as soon as the method has returned.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the method has not awaited a call that could get lost
   */
  checkInnerCalls(): void {
    const title = this.#innerCalls?.findLeftBehind();
    if (title === undefined) return;
    throw invalidArgument(
      `${this.call.name}.${this.call.method} returned without awaiting its call of ${title}, which could get lost. ` +
        "So its own changes are not saved. Write `await actor(type, id).method()`, or `send(type, id).method()` if " +
        "you need no result.",
    );
  }

  restartDeadline(): void {
    this.#endsAtMs = this.#owner.clock.nowMs() + this.limitMs;
  }

  suspendDeadline(): void {
    this.#endsAtMs = Number.POSITIVE_INFINITY;
  }

  /** Aborts a streaming method that might still be running after its stream has failed. */
  abandon(): void {
    this.abort(new ConclaveError("ABORTED", "The stream has failed."));
  }

  throwIfAborted(): void {
    if (this.#error !== null) throw this.#error;
  }

  /** Returns the result of the method, or a promise for it. Fails as soon as the run is aborted. */
  waitFor(result: unknown): unknown {
    if (!isThenable(result)) {
      this.throwIfAborted();
      return result;
    }
    return new Promise((resolve, reject) => {
      Promise.resolve(result).then(resolve, reject);
      this.#abandon = reject;
      if (this.#error !== null) reject(this.#error);
      else if (this.#timer === null) this.#setTimer();
    });
  }

  /**
   * Aborts the run because its caller has cancelled or timed out. Calls to other actors can't be undone. So once the
   * method has made such a call, neither a timeout nor a user with an access token can abort it.
   */
  cancel(hasTimedOut = false): void {
    this.#expiresAtMs = Number.POSITIVE_INFINITY;
    if (this.#hasEnded || (this.hasCalled && (hasTimedOut || this.call.user !== null))) return;
    this.#abort(
      new ConclaveError("ABORTED", "The caller has cancelled the call or timed out."),
      givenUpError(this.call),
    );
  }

  /** Aborts the run. Returns false if it has already ended. */
  abort(reason: ConclaveError): boolean {
    if (this.#hasEnded) return false;
    const unknown = `${reason.message} It has not changed its actor, but its calls of others may take effect.`;
    this.#abort(reason, this.hasCalled && !this.isStreaming ? new InvalidCall("UNKNOWN_OUTCOME", unknown) : reason);
    return true;
  }

  /** From now on, the run can't be aborted. */
  end(): void {
    this.#hasEnded = true;
    this.#timer?.cancel();
  }

  #abort(reason: ConclaveError, error = reason): void {
    this.#reason = reason; // Set first, because some runtimes read `signal.aborted` while they abort the signal.
    this.#error = error;
    this.end();
    this.#abandon?.(error);
    this.#controller?.abort(reason);
  }

  #checkTime(): void {
    if (this.#hasEnded) return;
    const nowMs = this.#owner.clock.nowMs();
    if (nowMs >= this.#expiresAtMs) this.cancel(true);
    if (nowMs < this.#endsAtMs) return;
    const what = `${this.call.name}.${this.call.method} was aborted after ${Math.round(this.limitMs)} ms`;
    this.abort(new InvalidCall("TIMEOUT", `${what}. If it needs more time, raise \`maxRunMs\` of its type.`));
  }

  #setTimer(): void {
    const { clock } = this.#owner;
    const delayMs = Math.min(this.#expiresAtMs, this.#endsAtMs) - clock.nowMs();
    this.#timer = null;
    if (delayMs === Number.POSITIVE_INFINITY) return;
    this.#timer = clock.setTimer(Math.max(0, delayMs), () => {
      this.#checkTime();
      if (!this.#hasEnded) this.#setTimer();
    });
  }
}

export const isThenable = (value: unknown): boolean =>
  typeof (value as PromiseLike<unknown> | null)?.then === "function";
