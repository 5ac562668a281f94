/** The requests that were sent with `ask`, and wait for their responses. */

import { onAbort } from "../../base/async/abort.ts";
import { Alarm } from "../../base/async/alarm.ts";
import { ShortLivedMap } from "../../base/collections/short-lived.ts";
import type { Clock } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import { Link, TRANSFER_GAP_MS } from "../link/index.ts";
import type { AskOptions } from "./actor.ts";
import { Endpoint } from "./endpoint.ts";
import { type Codec, decodeError } from "./protocol.ts";

interface AskStart<A> {
  readonly correlation: number;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  readonly codec: Pick<Codec<A>, "decode"> | null;
  readonly resolve: (response: A) => void;
  readonly reject: (error: unknown) => void;
}

/** A request that waits for its response. It ends once: with the response, an error, its timeout, or an abort. */
export class OpenAsk<A> {
  /**
   * The link that carries the request, or the `Endpoint` at which it waits for a link. If that carrier is lost, the
   * request fails.
   */
  carrier: object | null = null;
  /** The encoded request, while it waits at an endpoint. */
  frame: Uint8Array | null = null;
  removeListener: (() => void) | undefined;
  readonly #open: OpenAsks;
  readonly #start: AskStart<A>;

  constructor(open: OpenAsks, start: AskStart<A>) {
    this.#open = open;
    this.#start = start;
  }

  /** See `AskOptions.timeoutMs`. */
  get deadlineMs(): number {
    const { carrier } = this;
    const { deadlineMs, timeoutMs } = this.#start;
    if (!(carrier instanceof Link) || deadlineMs === Number.POSITIVE_INFINITY) return deadlineMs;
    const { progressMs, transferMs, roundTripMs } = carrier.flow;
    const silentSinceMs = Math.max(progressMs, transferMs + TRANSFER_GAP_MS);
    return Math.max(deadlineMs, silentSinceMs + timeoutMs) + Math.min(roundTripMs, MAX_ROUND_TRIP_MS);
  }

  ok(response: A): void {
    if (this.#end()) this.#start.resolve(response);
  }

  fail(error: unknown): void {
    if (this.#end()) this.#start.reject(error);
  }

  sentOver(carrier: object, frame: Uint8Array): void {
    this.carrier = carrier;
    if (carrier instanceof Endpoint) this.frame = frame;
  }

  decode(body: Uint8Array): void {
    const { codec } = this.#start;
    try {
      if (codec !== null) this.ok(codec.decode(body));
    } catch (cause) {
      this.fail(new ConclaveError("BAD_MESSAGE", "A response could not be decoded.", { cause }));
    }
  }

  abort(signal?: AbortSignal): void {
    if (this.#isOpen) this.fail(aborted(signal, !this.#withdraw()));
  }

  expire(): void {
    this.fail(timedOut(this.#start.timeoutMs, !this.#withdraw()));
  }

  get #isOpen(): boolean {
    return this.#open.get(this.#start.correlation) === this;
  }

  /** Withdraws the request if it still waits for a link, so that it is never sent. Returns whether it has done so. */
  #withdraw(): boolean {
    return this.carrier instanceof Endpoint && this.frame !== null && this.carrier.withdraw(this.frame);
  }

  #end(): boolean {
    this.removeListener?.();
    return this.#open.delete(this.#start.correlation);
  }
}

type OpenAsks = ShortLivedMap<number, Omit<OpenAsk<never>, "ok">>;

/** Requests whose deadlines are closer together than this expire together. */
const EXPIRY_INTERVAL_MS = 5;

/** A longer round trip is rather a sign of a blocked event loop, which says nothing about the next round trip. */
const MAX_ROUND_TRIP_MS = 1_000;

const MAX_CORRELATION = 0xffff_ffff;

export class Asks {
  readonly #clock: Clock;
  readonly #alarm: Alarm;
  readonly #open: OpenAsks = new ShortLivedMap();
  /** By link: the highest correlation that the peer has read, according to its `goAway` frame. */
  readonly #readByPeer = new WeakMap<object, number>();
  #lastCorrelation = 0;
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#alarm = new Alarm(clock, () => this.#expire());
  }

  /** @param codec decodes the response; null if the actor is in this process */
  ask<A>(
    { timeoutMs, signal, onOpen }: AskOptions,
    codec: Pick<Codec<A>, "decode"> | null,
    send: (correlation: number, request: OpenAsk<A>) => void,
  ): Promise<A> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) {
        reject(new ConclaveError("CLOSED", "The actor system is closed."));
        return;
      }
      if (signal?.aborted === true) {
        reject(aborted(signal, false));
        return;
      }
      const correlation = this.#nextCorrelation();
      const deadlineMs = this.#clock.nowMs() + timeoutMs;
      const request = new OpenAsk(this.#open, { correlation, deadlineMs, timeoutMs, codec, resolve, reject });
      request.removeListener = signal && onAbort(signal, () => request.abort(signal));
      this.#open.set(correlation, request);
      this.#alarm.setFor(deadlineMs);
      onOpen?.(request);
      try {
        send(correlation, request);
      } catch (error) {
        request.fail(error);
      }
    });
  }

  /** A response was received. It counts only if it came over the link that carried the request. */
  handleResponse(correlation: number, link: object, body: Uint8Array): void {
    const request = this.#open.get(correlation);
    if (request?.carrier === link) request.decode(body);
  }

  /** An error was received as the response. */
  failed(correlation: number, link: object, body: Uint8Array): void {
    const request = this.#open.get(correlation);
    if (request?.carrier === link) request.fail(decodeError(body));
  }

  /** The requests that waited at an endpoint have been sent over a link. */
  moved(from: object, to: object): void {
    for (const request of this.#open.values()) {
      if (request.carrier !== from) continue;
      request.carrier = to;
      request.frame = null;
    }
  }

  /** See `Kind.goAway`. The requests stay open until the link is lost, because responses might follow that frame. */
  handleGoAway(correlation: number, link: object): void {
    this.#readByPeer.set(link, correlation);
  }

  /** A link or endpoint was lost: fails its requests with `UNREACHABLE`. */
  lost(carrier: object, reason: string, isSent = true): void {
    const highestRead = this.#readByPeer.get(carrier) ?? MAX_CORRELATION;
    for (const [correlation, request] of [...this.#open.entries()]) {
      if (request.carrier === carrier) request.fail(unreachable(reason, isSent && correlation <= highestRead));
    }
  }

  closeAll(): void {
    this.#isClosed = true;
    this.#alarm.cancel();
    for (const request of [...this.#open.values()]) {
      request.fail(new ConclaveError("CLOSED", "The actor system was closed."));
    }
  }

  #expire(): void {
    const nowMs = this.#clock.nowMs();
    let nextMs = Number.POSITIVE_INFINITY;
    for (const request of [...this.#open.values()]) {
      if (request.deadlineMs > nowMs) nextMs = Math.min(nextMs, request.deadlineMs);
      else request.expire();
    }
    if (nextMs !== Number.POSITIVE_INFINITY) this.#alarm.setFor(Math.max(nextMs, nowMs + EXPIRY_INTERVAL_MS));
  }

  #nextCorrelation(): number {
    do {
      this.#lastCorrelation = this.#lastCorrelation === MAX_CORRELATION ? 1 : this.#lastCorrelation + 1;
    } while (this.#open.has(this.#lastCorrelation));
    return this.#lastCorrelation;
  }
}

/** @param isSent whether the request might have reached its actor */
export const unreachable = (reason: string, isSent: boolean): ConclaveError =>
  new ConclaveError("UNREACHABLE", reason, { details: { isSent } });

const timedOut = (timeoutMs: number, isSent: boolean): ConclaveError =>
  new ConclaveError("TIMEOUT", `No response was received within ${timeoutMs} ms.`, { details: { isSent } });

const aborted = (signal: AbortSignal | undefined, isSent: boolean): ConclaveError =>
  new ConclaveError("ABORTED", "The call was aborted.", { cause: signal?.reason, details: { isSent } });
