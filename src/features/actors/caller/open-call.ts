/**
 * One open call to an actor, on the caller's side. If the caller gives up after an attempt was sent, the call turns
 * into a request to cancel it. Once the executor, which is the process that runs the actor, has responded to that
 * request, the method has ended, and no attempt can take effect any longer.
 */

import { onAbort } from "../../../base/async/abort.ts";
import type { RetryBackoff } from "../../../base/async/retry.ts";
import { abortedError, ConclaveError } from "../../../base/errors.ts";
import { type CallStart, OpenCall } from "../../../client/call.ts";
import type { MethodRun } from "../executor/method-run.ts";
import { type ActorCall, type FROM_THIS_PROCESS, idOf } from "../messages.ts";
import type { StreamReceiver, StreamSource } from "./stream-receiver.ts";

/** The fields that all attempts of a call share. */
type CallFields = Omit<
  ActorCall,
  "caller" | keyof typeof FROM_THIS_PROCESS | "attempt" | "sinceMs" | "token" | "timeoutMs" | "place"
>;

/** A call in its sequence: see `sequences.ts`. */
export interface SequenceLink {
  readonly call: Call;
  readonly position: number;
  previous: SequenceLink | null;
  next: SequenceLink | null;
}

/** The part of a call that a gateway makes for a browser. */
export interface BrowserPart {
  /** The calls of a browser form their own sequences. This object is the same for all its calls. */
  readonly browser: object;
  /** Whether the call only continues a stream that an earlier call has opened. */
  readonly isStreaming: boolean;
  /** Replaces the reader of a program. */
  receiveStream(source: StreamSource): StreamReceiver;
  onRelease(): void;
}

export interface CallOwner {
  /** The error of a call that has not reached an actor before its deadline. */
  timeoutError(call: Call): ConclaveError;
  /** See `describeTransfer`. */
  describeTransfer(): string | null;
  restart(call: Call): void;
  remove(call: Call): void;
}

/** A call is not repeated after this many executors have crashed while they were handling it. */
const MAX_CRASHES = 2;

export class Call extends OpenCall<unknown> {
  readonly id: string;
  fields: CallFields;
  readonly #owner: CallOwner;
  readonly signal: AbortSignal | undefined;
  readonly from: MethodRun | null;
  /** Null unless a gateway makes the call for a browser. */
  forBrowser: BrowserPart | null = null;
  readonly #removeListeners: readonly (() => void)[] | null;
  /** Whether the call has ended, and not even a request to cancel it is sent any longer. */
  isReleased = false;
  /** The call's node in its sequence. Null if the call need not be ordered. */
  link: SequenceLink | null = null;
  /** Whether the call waits until the previous call of its sequence is sent again, or has ended. */
  isHeldBack = false;
  attempt: number;
  /** See `CallAttempt.sinceMs`. Null until it is chosen for the first attempt. */
  sinceMs: number | null;
  /** The fencing token with which the latest attempt was sent; null while the call waits to be sent. */
  token: number | null = null;
  /** The id of the executor to which the latest attempt was sent. */
  executor = "";
  /** The time at which the call is sent again, or at which its `KeepAlive` is sent. */
  dueMs = Number.POSITIVE_INFINITY;
  /** The number of the next `KeepAlive` of the latest attempt, from 1; null if the call has to be sent again. */
  keepAlive: number | null = null;
  /** Delays the attempts while the owner does not accept the call. It is reset when the owner or the leader changes. */
  backoff: RetryBackoff | null = null;
  /** The id of the executor if the leader could not deliver the latest attempt to it; otherwise null. */
  deadExecutor: string | null = null;
  /** The number of attempts that might have reached an actor. */
  sent = 0;
  /** The fencing token of an owner that has received an attempt, and has not responded; otherwise null. */
  receivedBy: number | null = null;
  #crashes = 0;
  /** Cancels the sending of the latest attempt, if that is still in progress. */
  withdraw: (() => void) | null = null;

  constructor(
    start: CallStart<unknown>,
    owner: CallOwner,
    fields: CallFields,
    from: MethodRun | null,
    signal: AbortSignal | undefined,
  ) {
    super(start);
    this.id = idOf(fields);
    this.fields = fields;
    this.#owner = owner;
    this.signal = signal;
    if (from !== null) from.openCalls = (from.openCalls ?? new Map()).set(this.id, fields.name);
    this.from = from;
    // If the calling method is itself a repetition, this call counts as a repetition too, so that the executor looks
    // for a saved result.
    this.attempt = (from?.attempt ?? 1) - 1;
    this.sinceMs = from?.sinceMs ?? null;
    this.#removeListeners =
      from && [from.getLostSignal(), from.signal].map((ended) => onAbort(ended, () => this.#abort(ended)));
  }

  /** Whether the call waits to be sent to the actor's current owner. */
  get isWaiting(): boolean {
    return this.token === null;
  }

  /** Only its browser ends the call of a browser, see `user-call.ts`. The executor still gets the deadline. */
  override getExpiryMs(): number {
    return this.forBrowser === null ? this.deadlineMs : Number.POSITIVE_INFINITY;
  }

  holdBack(): void {
    this.isHeldBack = true;
    this.token = null;
    this.deadExecutor = null;
    this.dueMs = Number.POSITIVE_INFINITY;
  }

  /**
   * Whether another attempt may be sent. Reads the signals instead of relying on their events, which are late after a
   * pause of this process. By then, another process might have run the calling method again, and made the same call.
   */
  get canBeSent(): boolean {
    if (this.isReleased || this.#isLost) return false;
    return this.hasEnded || !(this.signal?.aborted === true || this.from?.isAborted === true);
  }

  /**
   * Whether the calling method has lost its actor, so that another process might run that method and make this call
   * again.
   */
  get #isLost(): boolean {
    return this.from?.getLostSignal().aborted === true;
  }

  cancel(reason: ConclaveError | "expired"): void {
    if (this.hasEnded) {
      this.release();
      return;
    }
    this.withdraw?.();
    if (this.sent === 0) {
      this.reject(reason === "expired" ? this.#owner.timeoutError(this) : reason);
      return;
    }
    const hasGivenUp = (reason === "expired" || reason.code === "ABORTED") && !this.#isLost;
    if (hasGivenUp) this.fields = { ...this.fields, kind: "cancel", args: new Uint8Array() };
    if (reason !== "expired") this.rejectAsUnknown(`it ended without a response (${reason.code})`, reason);
    else {
      const why = `there was no response within ${Math.round(this.timeoutMs)} ms`;
      this.rejectAsUnknown(why, undefined, this.#owner.describeTransfer());
    }
  }

  /**
   * Counts a crash of the owner that was handling the call. Returns false if the call is given up, because it might be
   * the cause of the crashes.
   */
  countCrash(): boolean {
    if (this.hasEnded || ++this.#crashes < MAX_CRASHES) return true;
    const { name, method } = this.fields;
    const why = `${MAX_CRASHES} processes have ended or stalled while they had the call ${name}.${method}`;
    const message = `${why}, so it is not repeated. It may take effect or not. Their logs show whether it is the cause.`;
    this.fields = { ...this.fields, kind: "cancel", args: new Uint8Array() };
    this.reject(new ConclaveError("UNKNOWN_OUTCOME", message, { details: { crashes: MAX_CRASHES } }));
    return false;
  }

  /** Ends the call, because the calling method runs again and has made the same call. */
  supersede(): void {
    this.rejectAsUnknown("the method that has made the call runs again");
    this.release();
  }

  rejectAsUnknown(why: string, cause?: unknown, advice: string | null = null): void {
    const { name, method } = this.fields;
    const message = `${name}.${method} was sent, but ${why}. It may take effect or not.`;
    this.reject(new ConclaveError("UNKNOWN_OUTCOME", advice === null ? message : `${message} ${advice}`, { cause }));
  }

  release(): void {
    if (this.isReleased) return;
    this.isReleased = true;
    this.withdraw?.();
    for (const removeListener of this.#removeListeners ?? []) removeListener();
    this.#owner.remove(this);
    this.forBrowser?.onRelease();
  }

  protected onEnd(): void {
    this.from?.openCalls?.delete(this.id);
    if (this.fields.kind === "cancel" && !this.isReleased) this.#owner.restart(this);
    else this.release();
  }

  #abort(signal: AbortSignal): void {
    if (!this.hasEnded || this.#isLost) this.cancel(abortedError(signal));
  }
}
