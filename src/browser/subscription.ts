/** A browser's subscription to a topic or an actor. */

/// <reference lib="esnext.disposable" preserve="true" />

import { BasicBackoff } from "../base/async/retry.ts";
import { utf8Length } from "../base/codec/bytes.ts";
import { decodeValue } from "../base/codec/value-codec.ts";
import type { Timer } from "../base/environment.ts";
import { ConclaveError, hasCode, invalidArgument } from "../base/errors.ts";
import { callListener } from "../client/call-listener.ts";
import type { Positioned } from "../features/actors/messages.ts";
import type { SubscribeOptions, Subscription } from "../features/topics/client/listeners.ts";
import type { Volatile } from "../gateway/protocol.ts";
import type { BrowserEnvironment } from "./connection.ts";
import { Items } from "./items.ts";
import { type GatewayRequestOptions, type GatewayRequests, logError } from "./requests.ts";

/** The options of a browser's `subscribe`. */
export interface BrowserSubscribeOptions extends SubscribeOptions {
  /**
   * Called if the subscription ends although the browser has not closed it: with `FORBIDDEN` if a new token does not
   * allow it, with `BUSY`, or with the error of the method in `load`. Default: the error is written to the console.
   */
  readonly onError?: (error: ConclaveError) => void;
}

/** The browser that has sent a volatile message. The server has added both fields, so they can be trusted. */
export interface Sender {
  /** The subject of the browser's token. */
  readonly user: string;
  /** An id of the browser's client, which stays the same when it reconnects. No other user has the same id. */
  readonly tab: string;
}

/** The options that only the subscription to an actor has. */
export interface VolatileOptions {
  /** Gets the messages that other browsers pass to `sendVolatile`. Another user has chosen the content, so check it. */
  readonly onVolatile?: (message: unknown, sender: Sender) => void;
}

interface Source {
  readonly requests: GatewayRequests;
  /** A topic, or an actor such as `room/7`. */
  readonly name: string;
  readonly isActor: boolean;
  /** A gateway knows the tab only after the browser has sent a volatile message on the current connection. */
  isOwnTab(tab: string): boolean;
  readonly loading?: Pick<LoaderOptions, "environment" | "load"> & { onLoad(data: unknown): void };
}

export function subscribe<T>(
  { requests, name, isActor, isOwnTab, loading }: Source,
  onMessage: (message: T) => void,
  options: Pick<BrowserSubscribeOptions, "onGap" | "onError"> & VolatileOptions & GatewayRequestOptions,
): Promise<Subscription> {
  const warnOfGap = (): void => {
    if (!isActor) console.warn(`Conclave: messages of "${name}" might be missing. Pass onGap to subscribe.`);
  };
  const { timeoutMs, hasDefaultTimeout, signal, onGap = warnOfGap, onError = logError, onVolatile } = options;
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
        waitsIndefinitely: hasDefaultTimeout,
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
        bytes: utf8Length(name),
        toMessage: ({ id }) => ({ type: "subscribe", id, name, isActor }),
        onOpened: () => (loader === undefined ? activate() : loader.load()),
        onItem,
        onVolatile: (bytes) => {
          const [user, tab, value] = decodeValue(bytes) as Volatile;
          if (isActive && !isOwnTab(tab))
            callListener(() => onVolatile?.(decodeValue(value), { user, tab }), undefined);
        },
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

interface LoaderOptions {
  readonly environment: BrowserEnvironment;
  /** Calls the method that returns the data. @param waitsIndefinitely if true, the timeout restarts while data is transferred */
  load(signal: AbortSignal, waitsIndefinitely: boolean): Promise<unknown>;
  /** Whether the program waits for the first load without a time limit. Later loads never have a limit. */
  readonly waitsIndefinitely: boolean;
  onLoad(value: Uint8Array): void;
  onMessage(value: Uint8Array): void;
  onError(error: Error): void;
}

/** `loading` collects the broadcasts that arrive before the result. `waiting` drops them, because a load will follow. */
type Phase =
  | { readonly type: "waiting"; readonly timer?: Timer }
  | { readonly type: "loading"; readonly early: Positioned[]; hasGap: boolean }
  | { readonly type: "current"; readonly token: number; readonly sequence: number };

const FIRST_DELAY_MS = 500;
const MAX_DELAY_MS = 15_000;

/** Whether a new call would fail in the same way. */
const isFinal = (error: unknown): boolean =>
  !(error instanceof ConclaveError) || hasCode(error, "NOT_SUPPORTED", "FORBIDDEN", "INVALID_ARGUMENT", "TOO_LARGE");

/**
 * Keeps the data of a subscription to an actor current. A broadcast can overtake the result of a load, or the other way
 * round. Both have a position in the actor's history, so the browser skips the broadcasts that the result already
 * reflects.
 */
class Loader {
  readonly #options: LoaderOptions;
  readonly #stopping = new AbortController();
  readonly #backoff: BasicBackoff;
  #phase: Phase = { type: "waiting" };
  #hasLoaded = false;

  constructor(options: LoaderOptions) {
    this.#options = options;
    this.#backoff = new BasicBackoff(options.environment, FIRST_DELAY_MS, MAX_DELAY_MS);
  }

  /** Called when the subscription has become active, and might have missed broadcasts before. */
  load(): void {
    if (this.#phase.type === "loading") this.#phase.hasGap = true;
    else void this.#load();
  }

  receive(broadcast: Positioned): void {
    const phase = this.#phase;
    const [token, sequence, value] = broadcast;
    if (phase.type === "loading") phase.early.push(broadcast);
    if (phase.type === "current" && (token - phase.token || sequence - phase.sequence) > 0)
      this.#options.onMessage(value);
  }

  stop(): void {
    this.#stopping.abort();
    this.#setPhase({ type: "waiting" });
  }

  async #load(): Promise<void> {
    const { environment, load, onLoad, onError } = this.#options;
    const waitsIndefinitely = this.#hasLoaded || this.#options.waitsIndefinitely;
    const { signal } = this.#stopping;
    const loading: Phase = { type: "loading", early: [], hasGap: false };
    this.#setPhase(loading);
    try {
      const result = await load(signal, waitsIndefinitely);
      if (result instanceof Items) {
        void result.return();
        throw invalidArgument("The method of `load` must return its data, and not stream it.");
      }
      if (signal.aborted) return;
      const [token, sequence, value] = result as Positioned;
      this.#backoff.reset();
      this.#hasLoaded = true;
      this.#setPhase({ type: "current", token, sequence });
      onLoad(value);
      if (!loading.hasGap) for (const broadcast of loading.early) this.receive(broadcast);
      else if (!signal.aborted) this.load();
    } catch (error) {
      if (signal.aborted) return;
      // A method that has never worked probably has a bug. Otherwise a service that it needs might be down.
      const isBroken = !this.#hasLoaded && hasCode(error, "ACTOR_FAILED");
      if (isFinal(error) || isBroken || !waitsIndefinitely) return onError(error as Error);
      this.#backoff.fail();
      const delayMs = this.#backoff.remainingMs;
      this.#setPhase({ type: "waiting", timer: environment.clock.setTimer(delayMs, () => this.load()) });
    }
  }

  #setPhase(phase: Phase): void {
    if (this.#phase.type === "waiting") this.#phase.timer?.cancel();
    this.#phase = phase;
  }
}
