/** A browser's call of an actor, and its stream if the method has one. */

import { NO_BYTES, utf8Length } from "../base/codec/bytes.ts";
import { decodeValue, encodeValue } from "../base/codec/value-codec.ts";
import { invalidArgument } from "../base/errors.ts";
import { Items } from "./items.ts";
import type { GatewayRequestOptions, GatewayRequests } from "./requests.ts";

export interface Method {
  /** The actor, such as `room/7`. */
  readonly name: string;
  readonly method: string;
  /** See `CallMessage.isLoad`. */
  readonly isLoad: boolean;
}

/** The browser reports its progress after this many items or bytes: a quarter of the window in `stream-messages.ts`. */
const REPORTED_ITEMS = 64;
const REPORTED_BYTES = 32 * 1024;

export class BrowserCalls {
  readonly #requests: GatewayRequests;
  readonly #createId: () => string;
  /** The conversations whose most recent call has its result. See `features/actors/machine/saved-calls.ts`. */
  readonly #free: string[] = [];

  constructor(requests: GatewayRequests, createId: () => string) {
    this.#requests = requests;
    this.#createId = createId;
  }

  /** The result is also an async iterable, because the browser does not know which methods stream. */
  call(
    method: Method,
    args: readonly unknown[],
    options: GatewayRequestOptions,
  ): Promise<unknown> & AsyncIterable<unknown> {
    const result = new Promise((resolve, reject) => this.#open(method, args, options, { resolve, reject }));
    const iterate = (): AsyncIterator<unknown> => {
      const opened = result.then((items) => {
        if (items instanceof Items) return items;
        throw invalidArgument("The method does not stream. Use `await` instead of `for await`, or make it `async *`.");
      });
      const done = { done: true, value: undefined } as const;
      return {
        next: async () => (await opened).next(),
        return: () =>
          opened.then(
            (items) => items.return(),
            () => done,
          ),
      };
    };
    return Object.assign(result, { [Symbol.asyncIterator]: iterate });
  }

  #open(
    { name, method, isLoad }: Method,
    args: readonly unknown[],
    options: GatewayRequestOptions,
    { resolve, reject }: { resolve(value: unknown): void; reject(error: unknown): void },
  ): void {
    const requests = this.#requests;
    const title = `${name}.${method}`;
    const value = encodeArguments(title, args);
    const conversation = this.#free.pop() ?? this.#createId();
    let items: Items<unknown> | null = null;
    /** The encoded sizes of the unread items. */
    const sizes: number[] = [];
    let consumed = 0;
    let unreported = 0;
    const report = (): void => {
      unreported = 0;
      requests.connection.add({ type: "consumed", id: request.id, consumed });
      requests.connection.flush();
    };
    const onConsumed = (): void => {
      consumed++;
      unreported += Math.max(1 / REPORTED_ITEMS, (sizes.shift() ?? 0) / REPORTED_BYTES);
      if (unreported >= 1 && request.phase === "open") report();
    };
    const request = requests.open(
      {
        title,
        isCall: true,
        bytes: utf8Length(title) + value.length,
        toMessage: ({ id, repetition, sinceMs, hasEnded, isExpired, wasOpen }, timeoutMs) => ({
          type: "call",
          id,
          conversation,
          repetition,
          sinceMs,
          name,
          method,
          isLoad,
          timeoutMs,
          isCancelled: hasEnded || isExpired,
          isStreaming: wasOpen,
          received: consumed + sizes.length,
          consumed,
          value: hasEnded || wasOpen ? NO_BYTES : value,
        }),
        onOpened: () => {
          const onWaiting = (isWaiting: boolean): void => requests.setWaiting(request, isWaiting);
          items ??= new Items({ onConsumed, onWaiting, onReturn: () => requests.cancel(request, null) });
          report();
          resolve(items);
        },
        onItem: (item) => {
          sizes.push(item.length);
          items?.unread.push(decodeValue(item));
          items?.deliver();
        },
        onResult: (result) => {
          if (items !== null) return items.end(null);
          this.#free.push(conversation);
          resolve(decodeValue(result));
        },
        onError: (error) => {
          if (items !== null && options.signal?.aborted) items.unread = [];
          items?.end(error);
          reject(error);
        },
      },
      options,
    );
  }
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function encodeArguments(title: string, args: unknown): Uint8Array {
  try {
    return encodeValue(args);
  } catch (cause) {
    throw invalidArgument(`Invalid arguments of ${title}: ${(cause as Error).message}.`, cause);
  }
}
