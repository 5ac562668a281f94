/** Tracks the pending calls of a client. A call ends exactly once: with a result, at its deadline, or by an abort. */

import { ConclaveError, invalidArgument } from "../platform/errors.ts";
import { onAbort } from "../platform/runtime/async/abort.ts";
import { Alarm } from "../platform/runtime/async/alarm.ts";
import { List, type ListNode } from "../platform/runtime/collections/short-lived.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import { abortedError, closedError } from "./errors.ts";

export const DEFAULT_TIMEOUT_MS = 5_000;

const IS_OWN = Symbol("is own");
/**
 * The options of a request that Conclave makes by itself, and repeats after a timeout. Such a request does not time out
 * while data is being sent, even if the client has a `timeoutMs`.
 */
export const OWN_REQUEST: object = { [IS_OWN]: true };

const IS_URGENT = Symbol("is urgent");
/** The options of a command that may overtake the client's earlier commands, such as the extension of a running job. */
export const URGENT_COMMAND: object = { ...OWN_REQUEST, [IS_URGENT]: true };
export const isUrgent = (options: object): boolean => IS_URGENT in options;

export interface CallStart<T> {
  readonly startMs: number;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  /** True if neither the call nor its client has a `timeoutMs`. Only then can `Calls.postpone` move the deadline. */
  readonly hasDefaultTimeout: boolean;
  /** True if the timeout starts again with each `transferMs`. */
  readonly waitsForData: boolean;
  readonly resolve: (value: T) => void;
  readonly reject: (error: Error) => void;
  /** Called once, when the call ends. */
  onEnd(call: OpenCall<never>): void;
}

/** A pending call. It is a single object without closures, because a client can have many thousands of calls. */
export abstract class OpenCall<T> {
  readonly startMs: number;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  /** This call's node in the linked list of open calls. */
  openEntry: ListNode<OpenCall<never>> | null = null;
  readonly #start: CallStart<T>;
  #hasEnded = false;

  constructor(start: CallStart<T>) {
    this.startMs = start.startMs;
    this.deadlineMs = start.deadlineMs;
    this.timeoutMs = start.timeoutMs;
    this.#start = start;
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** The most recent time at which a slow transfer of data that this call might wait for made progress. */
  get transferMs(): number {
    return Number.NEGATIVE_INFINITY;
  }

  /** Returns the time at which the call expires, as far as `Calls.postpone` and `transferMs` have moved its deadline. */
  getExpiryMs(postponedToMs: number): number {
    const { hasDefaultTimeout, waitsForData } = this.#start;
    const deadlineMs = hasDefaultTimeout ? Math.max(this.deadlineMs, postponedToMs) : this.deadlineMs;
    return waitsForData ? Math.max(deadlineMs, this.transferMs + this.timeoutMs) : deadlineMs;
  }

  /** Only the first `resolve` or `reject` has an effect. */
  resolve(value: T): void {
    if (this.#end()) this.#start.resolve(value);
  }

  reject(error: Error): void {
    if (this.#end()) this.#start.reject(error);
  }

  /** Ends the call before it has a result. */
  abstract cancel(reason: ConclaveError | "expired"): void;

  /** Releases all that the call holds. Called once. */
  protected abstract onEnd(): void;

  #end(): boolean {
    if (this.#hasEnded) return false;
    this.#hasEnded = true;
    this.#start.onEnd(this);
    this.onEnd();
    return true;
  }
}

export interface CallsOptions {
  readonly environment: Pick<ClientEnvironment, "clock" | "closed">;
  /** The timeout of calls that have none of their own. If undefined, `DEFAULT_TIMEOUT_MS` applies. */
  readonly timeoutMs: number | undefined;
  readonly maxCalls: number;
}

type Call = OpenCall<never>;

export interface OpenOptions<C> {
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /**
   * Receives the call, so that the caller can cancel it later. This is much cheaper than an `AbortSignal` for each
   * call.
   */
  readonly onOpen?: (call: C) => void;
}

/**
 * The pending calls of one kind, such as commands. One timer serves all deadlines. Closing the client ends all calls.
 */
export class Calls {
  readonly #options: CallsOptions;
  readonly #open = new List<Call>();
  /** Functions that remove the listeners from callers' signals. */
  readonly #unlisten = new Map<Call, () => void>();
  readonly #alarm: Alarm;
  /** No call with the default timeout ends before this time. */
  #postponedToMs = 0;
  #isClosed = false;
  readonly #stopListening: (() => void) | undefined;

  constructor(options: CallsOptions) {
    this.#options = options;
    const { clock, closed } = options.environment;
    this.#alarm = new Alarm(clock, () => this.#expire());
    if (closed?.aborted === true) this.close();
    else if (closed !== undefined) this.#stopListening = onAbort(closed, () => this.close());
  }

  /** @throws ConclaveError `CLOSED`, `BUSY`, `INVALID_ARGUMENT`, `ABORTED` */
  open<T, C extends Call>(options: OpenOptions<C>, create: (start: CallStart<T>) => C): Promise<T> {
    const { environment, maxCalls } = this.#options;
    const { signal } = options;
    const chosenMs = options.timeoutMs ?? this.#options.timeoutMs;
    const timeoutMs = chosenMs ?? DEFAULT_TIMEOUT_MS;
    if (this.#isClosed) return Promise.reject(closedError());
    if (this.#open.size >= maxCalls) {
      const remedy = "Start fewer calls at once, or use `connect` with a higher `maxCalls`.";
      return Promise.reject(
        new ConclaveError("BUSY", `This client has ${maxCalls} open calls, which is its limit. ${remedy}`),
      );
    }
    if (!(timeoutMs >= 0)) {
      return Promise.reject(invalidArgument(`timeoutMs must be 0 or more, not ${timeoutMs}.`));
    }
    if (signal?.aborted === true) return Promise.reject(abortedError(signal));
    return new Promise((resolve, reject) => {
      const startMs = environment.clock.nowMs();
      const deadlineMs = startMs + timeoutMs;
      const hasDefaultTimeout = chosenMs === undefined;
      const waitsForData = hasDefaultTimeout || IS_OWN in options;
      const onEnd = this.#onEnd;
      const call = create({ startMs, deadlineMs, timeoutMs, hasDefaultTimeout, waitsForData, resolve, reject, onEnd });
      call.openEntry = this.#open.add(call);
      if (signal !== undefined) this.#listen(call, signal);
      this.#alarm.setFor(deadlineMs);
      options.onOpen?.(call);
    });
  }

  /**
   * Restarts the default timeout of all pending calls. Called when the cluster has completed earlier calls, because the
   * later calls were only waiting for their turn.
   */
  postpone(): void {
    this.#postponedToMs = this.#options.environment.clock.nowMs() + DEFAULT_TIMEOUT_MS;
  }

  readonly #onEnd = (call: Call): void => {
    if (call.openEntry !== null) this.#open.remove(call.openEntry);
    if (this.#unlisten.size > 0) this.#unlisten.get(call)?.();
  };

  #listen(call: Call, signal: AbortSignal): void {
    const removeListener = onAbort(signal, () => call.cancel(abortedError(signal)));
    this.#unlisten.set(call, () => {
      this.#unlisten.delete(call);
      removeListener();
    });
  }

  /** Cancels all open calls, and rejects new ones. */
  close(): void {
    this.#isClosed = true;
    this.#stopListening?.();
    this.#alarm.cancel();
    for (const call of [...this.#open]) call.cancel(closedError());
  }

  #expire(): void {
    const nowMs = this.#options.environment.clock.nowMs();
    let nextMs = Number.POSITIVE_INFINITY;
    for (const call of [...this.#open]) {
      const expiryMs = call.getExpiryMs(this.#postponedToMs);
      if (expiryMs <= nowMs) call.cancel("expired");
      else nextMs = Math.min(nextMs, expiryMs);
    }
    this.#alarm.setFor(nextMs);
  }
}
