/** Tracks the pending calls of a client. A call ends exactly once: with a result, at its deadline, or by an abort. */

import { onAbort } from "../base/async/abort.ts";
import { Alarm } from "../base/async/alarm.ts";
import { List, type ListNode } from "../base/collections/short-lived.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { abortedError, ConclaveError, invalidArgument } from "../base/errors.ts";
import { closedError } from "./errors.ts";

/** The default timeout of the program's calls. It outlasts a takeover, because few programs catch the error. */
export const DEFAULT_TIMEOUT_MS = 30_000;
/** The default timeout where a late response is useless. */
export const SHORT_TIMEOUT_MS = 5_000;

const IS_SHORT = Symbol("is short");
/** Returns the options of a call whose default timeout is at most `SHORT_TIMEOUT_MS` as soon as `isShort` is true. */
export const shortIf = (isShort: () => boolean): object => ({ [IS_SHORT]: isShort });
/** The options of a call for which a late response is useless, even if the client has a long `timeoutMs`. */
export const SHORT_CALL = shortIf(() => true);

const IS_OWN = Symbol("is own");
/**
 * The options of a request that Conclave makes by itself, and repeats after a timeout. Its default timeout is short,
 * whatever the `timeoutMs` of the client is. It never times out while data is being sent.
 */
export const OWN_REQUEST: object = { [IS_OWN]: true };

const IS_URGENT = Symbol("is urgent");
/** The options of a command that may overtake the client's earlier commands, such as the extension of a running job. */
export const URGENT_COMMAND: object = { ...OWN_REQUEST, [IS_URGENT]: true };
export const isUrgent = (options: object): boolean => IS_URGENT in options;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkTimeout(timeoutMs = 0): void {
  if (!(timeoutMs >= 0)) throw invalidArgument(`timeoutMs must be 0 or more, not ${timeoutMs}.`);
}

export interface CallStart<T> {
  readonly startMs: number;
  /** The option `timeoutMs` of the call. */
  readonly givenMs: number | undefined;
  readonly client: Pick<CallsOptions, "timeoutMs" | "getDefaultMs">;
  /** See `shortIf`. */
  readonly isShort: (() => boolean) | undefined;
  /** See `OWN_REQUEST`. */
  readonly isOwn: boolean;
  readonly resolve: (value: T) => void;
  readonly reject: (error: Error) => void;
  /** Called once, when the call ends. */
  onEnd(call: OpenCall<never>): void;
}

/** A pending call. It is a single object without closures, because a client can have many thousands of calls. */
export abstract class OpenCall<T> {
  readonly startMs: number;
  /** This call's node in the linked list of open calls. */
  openEntry: ListNode<OpenCall<never>> | null = null;
  readonly #start: CallStart<T>;
  #hasEnded = false;

  constructor(start: CallStart<T>) {
    this.startMs = start.startMs;
    this.#start = start;
  }

  /** Can change while the call is open, see `shortIf` and `CallsOptions.getDefaultMs`. */
  get timeoutMs(): number {
    const { givenMs, client, isShort, isOwn } = this.#start;
    if (givenMs !== undefined) return givenMs;
    if (isOwn) return SHORT_TIMEOUT_MS;
    const clientMs = client.timeoutMs ?? client.getDefaultMs?.() ?? DEFAULT_TIMEOUT_MS;
    return isShort?.() === true ? Math.min(clientMs, SHORT_TIMEOUT_MS) : clientMs;
  }

  get deadlineMs(): number {
    return this.startMs + this.timeoutMs;
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** The most recent time at which a slow transfer of data that this call might wait for made progress. */
  get transferMs(): number {
    return Number.NEGATIVE_INFINITY;
  }

  /**
   * Returns the time at which the call expires. A default timeout starts again with `Calls.postpone`, and with each
   * `transferMs`. A timeout that the program has chosen does not.
   */
  getExpiryMs(postponedMs: number): number {
    const { givenMs, client, isOwn } = this.#start;
    const { startMs, timeoutMs } = this;
    const isChosen = givenMs !== undefined || (!isOwn && timeoutMs === client.timeoutMs);
    if (!isChosen) return Math.max(startMs, postponedMs, this.transferMs) + timeoutMs;
    return (isOwn ? Math.max(startMs, this.transferMs) : startMs) + timeoutMs;
  }

  /** The longest time between two checks of the deadline. It is finite if the timeout might become shorter. */
  get maxUncheckedMs(): number {
    return this.#start.isShort === undefined ? Number.POSITIVE_INFINITY : SHORT_TIMEOUT_MS;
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
  /** The option `timeoutMs` of the client, for calls that have none of their own. */
  readonly timeoutMs: number | undefined;
  /** Returns the timeout of a client without that option, in place of `DEFAULT_TIMEOUT_MS`. It must never shrink. */
  getDefaultMs?(): number;
  readonly maxCalls: number;
}

type Call = OpenCall<never>;

export interface OpenOptions<C> {
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly [IS_SHORT]?: () => boolean;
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
  /** The time of the most recent `postpone`. */
  #postponedMs = Number.NEGATIVE_INFINITY;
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
    const { signal, timeoutMs: givenMs, [IS_SHORT]: isShort } = options;
    if (this.#isClosed) return Promise.reject(closedError());
    if (this.#open.size >= maxCalls) {
      const remedy = "Start fewer calls at once, or use `connect` with a higher `maxCalls`.";
      return Promise.reject(
        new ConclaveError("BUSY", `This client has ${maxCalls} open calls, which is its limit. ${remedy}`),
      );
    }
    if (signal?.aborted === true) return Promise.reject(abortedError(signal));
    return new Promise((resolve, reject) => {
      checkTimeout(givenMs);
      const startMs = environment.clock.nowMs();
      const client = this.#options;
      const isOwn = IS_OWN in options;
      const call = create({ startMs, givenMs, client, isShort, isOwn, resolve, reject, onEnd: this.#onEnd });
      call.openEntry = this.#open.add(call);
      if (signal !== undefined) this.#listen(call, signal);
      this.#alarm.setFor(startMs + Math.min(call.timeoutMs, call.maxUncheckedMs));
      options.onOpen?.(call);
    });
  }

  /**
   * Restarts the default timeout of all pending calls. Called when the cluster has completed earlier calls, because the
   * later calls were only waiting for their turn.
   */
  postpone(): void {
    this.#postponedMs = this.#options.environment.clock.nowMs();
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
      const expiryMs = call.getExpiryMs(this.#postponedMs);
      if (expiryMs <= nowMs) call.cancel("expired");
      else nextMs = Math.min(nextMs, expiryMs, nowMs + call.maxUncheckedMs);
    }
    this.#alarm.setFor(nextMs);
  }
}
