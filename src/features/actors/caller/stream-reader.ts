/**
 * The caller's side of a stream. See `stream-messages.ts`, and `streams.ts` for the side of the executor, which is the
 * process that runs the actor.
 */

import { abortedError, toConclaveError } from "../../../client/errors.ts";
import { nameCaller } from "../../../platform/caller.ts";
import { decodeValue } from "../../../platform/codec/value-codec.ts";
import { ConclaveError, invalidArgument } from "../../../platform/errors.ts";
import { isRetryable } from "../../../platform/retry.ts";
import { onAbort } from "../../../platform/runtime/async/abort.ts";
import { Alarm } from "../../../platform/runtime/async/alarm.ts";
import type { Clock } from "../../../platform/runtime/environment.ts";
import { errorOfAnswer, KEEP_ALIVE_MS } from "../messages.ts";
import { type StreamItems, type StreamRequest, WINDOW_BYTES, WINDOW_ITEMS } from "../stream-messages.ts";

export interface StreamReaderOptions {
  readonly clock: Clock;
  /** The id of the call. */
  readonly id: string;
  /** The actor and the method, such as `agent/1.answer`. */
  readonly title: string;
  /** The longest wait for an item. */
  readonly timeoutMs: number;
  readonly signals: readonly AbortSignal[];
  /** Whether the actor has moved away from the executor that produces the stream. */
  hasMoved(): boolean;
  send(request: StreamRequest): Promise<unknown> | undefined;
  /** Called when the reader no longer needs messages. */
  onClose(): void;
}

interface Waiter {
  readonly deadlineMs: number;
  resolve(result: IteratorResult<unknown>): void;
  reject(error: unknown): void;
}

const DONE: IteratorResult<unknown> = { done: true, value: undefined };
/**
 * The reader reports to the executor each time it has consumed this fraction of `WINDOW_ITEMS` or `WINDOW_BYTES`, so
 * that the executor sends more.
 */
const REPORTED_SHARE = 1 / 4;

export class StreamReader implements AsyncIterableIterator<unknown> {
  readonly #options: StreamReaderOptions;
  readonly #alarm: Alarm;
  readonly #removeListeners: readonly (() => void)[];
  readonly #items: Uint8Array[] = [];
  readonly #waiters: Waiter[] = [];
  #received = 0;
  /** The share of the window that was consumed since the previous `StreamRequest`. */
  #unreported = 0;
  #round = 0;
  #probesAtMs = 0;
  /** True once no further items will arrive. */
  #isClosed = false;
  /** Thrown once, after the final item. */
  #error: Error | null = null;

  constructor(options: StreamReaderOptions) {
    this.#options = options;
    this.#alarm = new Alarm(options.clock, () => this.#checkTime());
    this.#removeListeners = options.signals.map((signal) => onAbort(signal, () => this.cancel(abortedError(signal))));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<unknown>> {
    const { clock, timeoutMs, signals } = this.#options;
    // Checks the signals here, because their listeners are removed once the final item has arrived, while items might
    // still be unread.
    const aborted = this.#items.length > 0 ? signals.find((signal) => signal.aborted) : undefined;
    if (aborted !== undefined) this.cancel(abortedError(aborted));
    return new Promise((resolve, reject) => {
      this.#waiters.push({ deadlineMs: clock.nowMs() + timeoutMs, resolve, reject });
      this.#deliver();
    });
  }

  async return(): Promise<IteratorResult<unknown>> {
    this.cancel(null);
    return DONE;
  }

  /** Ends the stream, and drops the items that have arrived. */
  cancel(error: Error | null): void {
    this.#items.length = 0;
    this.#error = error;
    this.#close(error);
  }

  /** Asks for all items that have not arrived, because they are lost. */
  repeat(): void {
    this.#round++;
    this.#probe();
  }

  receive({ round, start, items, end }: StreamItems): void {
    // A gap in an earlier round needs no new request, because the missing items are on their way again.
    if (start > this.#received && round === this.#round) this.repeat();
    if (start > this.#received || start + items.length < this.#received) return;
    for (const item of items.slice(this.#received - start)) this.#items.push(item);
    this.#received = start + items.length;
    if (end === null) this.#deliver();
    else if (end.type === "done") this.#close(null);
    else this.#close(end.type === "failed" ? errorOfAnswer(end.error) : this.#lostError());
  }

  #deliver(): void {
    for (let waiter = this.#waiters[0]; waiter !== undefined; waiter = this.#waiters[0]) {
      const item = this.#items.shift();
      if (item === undefined && !this.#isClosed) {
        this.#alarm.setFor(waiter.deadlineMs);
        return;
      }
      if (item !== undefined) this.#consume(item);
      else if (this.#error === null) this.#waiters.shift()?.resolve(DONE);
      else {
        this.#waiters.shift()?.reject(this.#error);
        this.#error = null;
      }
    }
  }

  #consume(item: Uint8Array): void {
    try {
      const value = decodeValue(item);
      this.#waiters.shift()?.resolve({ done: false, value });
    } catch (error) {
      this.cancel(toConclaveError(error));
    }
    this.#unreported += Math.max(1 / WINDOW_ITEMS, item.byteLength / WINDOW_BYTES);
    if (this.#unreported >= REPORTED_SHARE && !this.#isClosed) this.#send("continue");
  }

  /** Also tells the executor that this caller is alive. */
  #probe(): void {
    this.#probesAtMs = this.#options.clock.nowMs() + KEEP_ALIVE_MS;
    this.#alarm.setFor(this.#probesAtMs);
    this.#send("probe");
  }

  #send(action: StreamRequest["action"]): void {
    const { id: stream, send } = this.#options;
    const received = this.#received;
    this.#unreported = 0;
    send({ stream, action, round: this.#round, received, consumed: received - this.#items.length })?.catch((error) => {
      if (!isRetryable(error)) this.#close(toConclaveError(error));
    });
  }

  #checkTime(): void {
    const { clock, title, timeoutMs, hasMoved } = this.#options;
    const nowMs = clock.nowMs();
    const deadlineMs = this.#waiters[0]?.deadlineMs ?? Number.POSITIVE_INFINITY;
    if (hasMoved()) this.#close(this.#lostError());
    else if (nowMs >= deadlineMs) {
      const message = `${title} has sent no item within ${Math.round(timeoutMs)} ms, and is cancelled.`;
      this.#close(new ConclaveError("UNKNOWN_OUTCOME", `${message} If it needs more time, raise \`timeoutMs\`.`));
    } else {
      this.#alarm.setFor(deadlineMs);
      if (nowMs >= this.#probesAtMs) this.#probe();
      else this.#alarm.setFor(this.#probesAtMs);
    }
  }

  #close(error: Error | null): void {
    if (!this.#isClosed) {
      this.#isClosed = true;
      this.#error = error;
      this.#alarm.cancel();
      for (const removeListener of this.#removeListeners) removeListener();
      this.#options.onClose();
      this.#send("close");
    }
    this.#deliver();
  }

  #lostError(): ConclaveError {
    const what = `The stream of ${this.#options.title} has ended after ${this.#received} items`;
    const why = "its process has stopped, or has lost the actor or this caller";
    return new ConclaveError("LOST", `${what}, because ${why}. Call the method again to continue.`);
  }
}

/**
 * Makes the promise of a call usable in `for await`. Every call gets this, because a caller might not know which
 * methods stream.
 */
export function asIterable(result: Promise<unknown>): Promise<unknown> {
  (result as Promise<unknown> & AsyncIterable<unknown>)[Symbol.asyncIterator] = iterate;
  return result;
}

function iterate(this: Promise<unknown>): AsyncIterableIterator<unknown> {
  const opened = this.then((reader) => {
    if (reader instanceof StreamReader) return reader;
    throw invalidArgument("The method does not stream. Use `await` instead of `for await`, or make it `async *`.");
  });
  opened.catch(() => {});
  return {
    next: () => nameCaller(opened.then((reader) => reader.next())),
    return: () =>
      opened.then(
        (reader) => reader.return(),
        () => DONE,
      ),
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
