/**
 * A call that a gateway makes for a browser. The browser is the real caller: it names the call, and repeats it after a
 * reconnect, perhaps at another gateway, while this gateway still sends its own attempts. Three rules make the call take
 * effect once and in order:
 *
 * - Each repetition has higher attempt numbers than all earlier ones, so its response closes those (`attempts.ts`).
 * - A repetition has a generation from before the browser's first attempt (`saved-calls.ts`).
 * - The call stays in its sequence until the browser has its outcome. A later call thus saves that outcome with its own
 *   (`call-sequencer.ts`).
 *
 * A call that the gateway has failed blocks its sequence until the browser confirms that, because the browser might
 * repeat it. If calls expired here, the next one would expire in that round trip, and a busy browser would never
 * recover. So the browser cancels a call at its timeout. It repeats such a call only as a cancellation, so no
 * confirmation is needed.
 */

import { ConclaveError } from "../../../base/errors.ts";
import { conversationOf } from "../machine/saved-calls.ts";
import { type ActorResponse, type CallingUser, type CallMessage, idOf } from "../messages.ts";
import type { ActorCalls } from "./calls.ts";
import { type BrowserPart, Call } from "./open-call.ts";
import { StreamReceiver, type StreamSink } from "./stream-receiver.ts";

export interface UserCall
  extends Pick<CallMessage, "conversation" | "number" | "isLoad" | "isViewer" | "method" | "args" | "timeoutMs">,
    Pick<BrowserPart, "browser" | "isStreaming"> {
  readonly user: CallingUser;
  /** The actor, such as `room/lobby`. */
  readonly name: string;
  /** The number of earlier connections on which the browser has sent this call. */
  readonly repetition: number;
  /** A generation that the browser knew before its first attempt. Only a repetition uses it. */
  readonly sinceMs: number;
  /** The browser has given up, and repeats the call only to be sure that it has ended. */
  readonly isCancelled: boolean;
  /** With `isStreaming`: how many items the browser has received, and how many its program has read. */
  readonly received: number;
  readonly consumed: number;
}

export interface UserCallListener extends StreamSink {
  onStream(): void;
  /** Receives the executor's response, or a local error. No attempt is sent afterwards. */
  onResponse(response: ActorResponse | Error): void;
}

/** A gateway never makes this many attempts of a call, or rounds of a stream. */
export const ATTEMPTS_PER_REPETITION = 2 ** 20;

const CANCELLED = new ConclaveError("ABORTED", "The page has cancelled the call.");

export class ForwardedCall {
  readonly #calls: ActorCalls;
  #call: Call | null = null;
  #receiver: StreamReceiver | null = null;
  #isGivenUp: boolean;

  constructor(calls: ActorCalls, given: UserCall, listener: UserCallListener) {
    const { user, browser, number, repetition, name, isLoad, method, args, isStreaming, received, consumed } = given;
    const conversation = conversationOf(user.subject, name, given.conversation);
    const onBehalfOf = { subject: user.subject, secretIds: user.secretIds };
    // Each call gets a `root`, like a call with a long timeout, because its method might run for longer than the user waits.
    const ids = {
      conversation,
      number,
      root: idOf({ conversation, number }),
      chain: [],
      timer: null,
      traceparent: null,
    };
    const fields = {
      kind: given.isCancelled ? "cancel" : "call",
      ...ids,
      name,
      version: 1,
      method,
      // An executor admits a cancellation even above the user's limits.
      args: given.isCancelled ? new Uint8Array() : args,
      onBehalfOf,
      ...(isLoad === true && { isLoad }),
      ...(given.isViewer === true && { isViewer: true }),
    } as const;
    const attempt = repetition * ATTEMPTS_PER_REPETITION;
    const released = Promise.withResolvers<void>();
    const receiveStream: BrowserPart["receiveStream"] = (source) => {
      this.#receiver = new StreamReceiver(source, listener, { round: attempt, received, consumed });
      listener.onStream();
      return this.#receiver;
    };
    this.#calls = calls;
    this.#isGivenUp = given.isCancelled;
    const outcome = calls.open({ timeoutMs: given.timeoutMs }, !isStreaming && !given.isViewer, (start) => {
      const call = new Call(start, calls, fields, null, undefined);
      call.forBrowser = { browser, isStreaming, receiveStream, onRelease: released.resolve };
      if (repetition > 0) Object.assign(call, { attempt, sent: 1, sinceMs: given.sinceMs });
      this.#call = call;
      return call;
    });
    void outcome
      .catch((error: unknown) => error)
      .then(async (response) => {
        if (this.#call?.isReleased === false) await released.promise;
        if (this.#isGivenUp) this.#forget();
        if (!(response instanceof StreamReceiver)) listener.onResponse(response as ActorResponse | Error);
      });
  }

  /**
   * Reports how many items of the stream the browser's program has read. It also shows that the browser knows of the
   * stream.
   */
  setConsumed(consumed: number): void {
    if (this.#receiver === null) return;
    this.#receiver.setConsumed(consumed, true);
    this.#forget();
  }

  /**
   * Cancels the call, or closes its stream.
   *
   * @param isByBrowser true if the browser has timed out, or ignores the outcome
   */
  cancel(isByBrowser: boolean): void {
    this.#isGivenUp ||= isByBrowser;
    this.#receiver?.close();
    if (this.#call?.hasEnded === false) this.#call.cancel(isByBrowser ? "expired" : CANCELLED);
  }

  /**
   * Forgets the call without cancelling it, because the browser has its outcome, or will repeat it on a new connection.
   */
  leave(): void {
    this.#receiver?.detach();
    this.#forget();
  }

  #forget(): void {
    const call = this.#call;
    if (call === null) return;
    this.#call = null;
    call.release();
    call.reject(CANCELLED);
    this.#calls.removeFromSequence(call);
  }
}
