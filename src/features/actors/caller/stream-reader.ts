/** The iterator with which a program reads a stream. */

import { withAsyncStack } from "../../../base/api/async-stacks.ts";
import { onAbort } from "../../../base/async/abort.ts";
import { Alarm } from "../../../base/async/alarm.ts";
import { decodeValue } from "../../../base/codec/value-codec.ts";
import { abortedError, ConclaveError, invalidArgument } from "../../../base/errors.ts";
import { toConclaveError } from "../../../client/errors.ts";
import { REPORTED_SHARE, WINDOW_BYTES, WINDOW_ITEMS } from "../stream-messages.ts";
import { StreamReceiver, type StreamSource } from "./stream-receiver.ts";

export interface StreamReaderOptions extends StreamSource {
  /** The longest wait for an item. */
  readonly timeoutMs: number;
  readonly signals: readonly AbortSignal[];
}

interface Waiter {
  readonly deadlineMs: number;
  resolve(result: IteratorResult<unknown>): void;
  reject(error: unknown): void;
}

const DONE: IteratorResult<unknown> = { done: true, value: undefined };

export class StreamReader implements AsyncIterableIterator<unknown> {
  readonly receiver: StreamReceiver;
  readonly #options: StreamReaderOptions;
  readonly #alarm: Alarm;
  readonly #removeListeners: readonly (() => void)[];
  readonly #items: Uint8Array[] = [];
  readonly #waiters: Waiter[] = [];
  #consumed = 0;
  /** The share of the window that was consumed since the previous report. */
  #unreported = 0;
  /** True once no further items will arrive. */
  #isClosed = false;
  /** Thrown once, after the final item. */
  #error: Error | null = null;

  constructor(options: StreamReaderOptions) {
    this.#options = options;
    const onItem = (item: Uint8Array): void => {
      if (!this.#isClosed) this.#items.push(item);
      this.#deliver();
    };
    this.receiver = new StreamReceiver(options, { onItem, onEnd: (error) => this.#close(error) });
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
    const isUrgent = this.#unreported >= REPORTED_SHARE;
    if (isUrgent) this.#unreported = 0;
    this.receiver.setConsumed(++this.#consumed, isUrgent);
  }

  #checkTime(): void {
    const { clock, title, timeoutMs } = this.#options;
    const deadlineMs = this.#waiters[0]?.deadlineMs ?? Number.POSITIVE_INFINITY;
    const message = `${title} has sent no item within ${Math.round(timeoutMs)} ms, and is cancelled.`;
    if (clock.nowMs() < deadlineMs) this.#alarm.setFor(deadlineMs);
    else this.#close(new ConclaveError("UNKNOWN_OUTCOME", `${message} If it needs more time, raise \`timeoutMs\`.`));
  }

  #close(error: Error | null): void {
    if (!this.#isClosed) {
      this.#isClosed = true;
      this.#error = error;
      this.#alarm.cancel();
      for (const removeListener of this.#removeListeners) removeListener();
      this.receiver.close();
    }
    this.#deliver();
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
    next: () => withAsyncStack(opened.then((reader) => reader.next())),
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
