/** A page's subscription to a topic or an actor. */

/// <reference lib="esnext.disposable" preserve="true" />

import { callListener } from "../../client/call-listener.ts";
import type { Positioned } from "../../features/actors/messages.ts";
import type { SubscribeOptions, Subscription } from "../../features/topics/client.ts";
import { textBytes } from "../../platform/codec/bytes.ts";
import { decodeValue } from "../../platform/codec/value-codec.ts";
import { type ConclaveError, hasCode } from "../../platform/errors.ts";
import { Loader, type LoaderOptions } from "./loader.ts";
import type { RequestOptions, Requests } from "./requests.ts";

/** The options of a page's `subscribe`. */
export interface PageSubscribeOptions extends SubscribeOptions {
  /**
   * Called if the subscription ends although the page has not closed it: with `FORBIDDEN` if a new token does not allow
   * it, with `BUSY`, or with the error of the method in `load`. Default: the error is written to the console.
   */
  readonly onError?: (error: ConclaveError) => void;
}

interface Source {
  readonly requests: Requests;
  /** A topic, or an actor such as `room/7`. */
  readonly name: string;
  readonly isActor: boolean;
  readonly loading?: Pick<LoaderOptions, "environment" | "load"> & { onLoad(data: unknown): void };
}

/** Every runtime has this global, but the type check of JSR does not know it. */
declare const console: { error(error: unknown): void };

export function subscribe<T>(
  { requests, name, isActor, loading }: Source,
  onMessage: (message: T) => void,
  options: Pick<PageSubscribeOptions, "onGap" | "onError"> & RequestOptions,
): Promise<Subscription> {
  const { timeoutMs, hasDefaultTimeout, signal, onGap = () => {}, onError = (error) => console.error(error) } = options;
  return new Promise((resolve, reject) => {
    let isActive = false;
    const close = async (): Promise<void> => {
      loader?.stop();
      requests.cancel(request, null);
    };
    const activate = (): void => {
      if (isActive) callListener(onGap, undefined);
      isActive = true;
      resolve({ topic: name, close, [Symbol.asyncDispose]: close });
    };
    const deliver = (value: Uint8Array): void => callListener(onMessage, decodeValue(value) as T);
    const loader =
      loading &&
      new Loader({
        ...loading,
        canRetry: () => isActive || hasDefaultTimeout,
        onLoad: (value) => {
          callListener(loading.onLoad, decodeValue(value));
          activate();
        },
        onMessage: deliver,
        onError: (error) => requests.cancel(request, error as ConclaveError),
      });
    const onItem = (value: Uint8Array): void => {
      if (!isActor) deliver(value);
      else if (loader === undefined) deliver((decodeValue(value) as Positioned)[2]);
      else loader.receive(decodeValue(value) as Positioned);
    };
    const request = requests.open(
      {
        title: "subscribe",
        isCall: false,
        bytes: textBytes(name),
        toMessage: ({ id }) => ({ type: "subscribe", id, name, isActor }),
        onOpened: () => (loader === undefined ? activate() : loader.load()),
        onItem,
        onError: (error) => {
          loader?.stop();
          if (!isActive) reject(error);
          else if (!hasCode(error, "ABORTED", "CLOSED")) callListener(onError, error as ConclaveError);
        },
      },
      { timeoutMs, hasDefaultTimeout, signal },
    );
  });
}
