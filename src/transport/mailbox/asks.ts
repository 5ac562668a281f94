/** Questions that wait for an answer. A question is a message that was sent with `ask`. */

import { ConclaveError } from "../../platform/errors.ts";
import { onAbort } from "../../platform/runtime/async/abort.ts";
import { Alarm } from "../../platform/runtime/async/alarm.ts";
import { ShortLivedMap } from "../../platform/runtime/collections/short-lived.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { Link, TRANSFER_GAP_MS } from "../link/index.ts";
import type { AskOptions } from "./actor.ts";
import { Endpoint } from "./endpoint.ts";
import { type Codec, decodeError } from "./protocol.ts";

/** The callbacks through which the code that sends a question settles it. */
export interface Settle<A> {
  ok(response: A): void;
  fail(error: ConclaveError): void;
  /**
   * Records the link that carries the question, or the `Endpoint` at which it waits for a link. If that carrier is
   * lost, the question fails.
   */
  sentOver(carrier: object, frame: Uint8Array): void;
}

interface QuestionOptions<A> {
  readonly correlation: number;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  readonly codec: Pick<Codec<A>, "decode"> | null;
  readonly resolve: (response: A) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * An open question. It stays in the map of open questions until it is settled, and only the first attempt to settle it
 * has an effect.
 */
class Question<A> implements Settle<A> {
  carrier: object | null = null;
  /** The encoded question, while it waits at an endpoint for a link. */
  frame: Uint8Array | null = null;
  removeListener: (() => void) | undefined;
  readonly #open: Questions;
  readonly #options: QuestionOptions<A>;

  constructor(open: Questions, options: QuestionOptions<A>) {
    this.#open = open;
    this.#options = options;
  }

  /** See `AskOptions.timeoutMs`. */
  get deadlineMs(): number {
    const { carrier } = this;
    const { deadlineMs, timeoutMs } = this.#options;
    if (!(carrier instanceof Link) || deadlineMs === Number.POSITIVE_INFINITY) return deadlineMs;
    const { progressMs, transferMs, roundTripMs } = carrier.flow;
    const silentSinceMs = Math.max(progressMs, transferMs + TRANSFER_GAP_MS);
    return Math.max(deadlineMs, silentSinceMs + timeoutMs) + Math.min(roundTripMs, MAX_ROUND_TRIP_MS);
  }

  ok(response: A): void {
    if (this.#end()) this.#options.resolve(response);
  }

  fail(error: unknown): void {
    if (this.#end()) this.#options.reject(error);
  }

  sentOver(carrier: object, frame: Uint8Array): void {
    this.carrier = carrier;
    if (carrier instanceof Endpoint) this.frame = frame;
  }

  decode(body: Uint8Array): void {
    const { codec } = this.#options;
    try {
      if (codec !== null) this.ok(codec.decode(body));
    } catch (cause) {
      this.fail(new ConclaveError("BAD_MESSAGE", "An answer could not be decoded.", { cause }));
    }
  }

  abort(signal: AbortSignal | undefined): void {
    if (this.#isOpen) this.fail(aborted(signal, !this.#withdraw()));
  }

  expire(): void {
    this.fail(timedOut(this.#options.timeoutMs, !this.#withdraw()));
  }

  get #isOpen(): boolean {
    return this.#open.get(this.#options.correlation) === this;
  }

  /** Withdraws the question if it still waits for a link, so that it is never sent. Returns whether it has done so. */
  #withdraw(): boolean {
    return this.carrier instanceof Endpoint && this.frame !== null && this.carrier.withdraw(this.frame);
  }

  #end(): boolean {
    this.removeListener?.();
    return this.#open.delete(this.#options.correlation);
  }
}

type Questions = ShortLivedMap<number, Omit<Question<never>, "ok">>;

/** Questions whose deadlines are closer together than this expire together. */
const EXPIRY_INTERVAL_MS = 5;

/** A longer round trip is rather a sign of a blocked event loop, which says nothing about the next round trip. */
const MAX_ROUND_TRIP_MS = 1_000;

const MAX_CORRELATION = 0xffff_ffff;

export class Asks {
  readonly #clock: Clock;
  readonly #alarm: Alarm;
  readonly #questions: Questions = new ShortLivedMap();
  #lastCorrelation = 0;
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#alarm = new Alarm(clock, () => this.#expire());
  }

  /** @param codec decodes the answer; null if the actor is in this process */
  ask<A>(
    { timeoutMs, signal, onOpen }: AskOptions,
    codec: Pick<Codec<A>, "decode"> | null,
    send: (correlation: number, settle: Settle<A>) => void,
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
      const question = new Question(this.#questions, { correlation, deadlineMs, timeoutMs, codec, resolve, reject });
      const abort = (): void => question.abort(signal);
      question.removeListener = signal && onAbort(signal, abort);
      this.#questions.set(correlation, question);
      this.#alarm.setFor(deadlineMs);
      onOpen?.(abort);
      try {
        send(correlation, question);
      } catch (error) {
        question.fail(error);
      }
    });
  }

  /** An answer was received. It counts only if it came over the link that carried the question. */
  handleResponse(correlation: number, link: object, body: Uint8Array): void {
    const question = this.#questions.get(correlation);
    if (question?.carrier === link) question.decode(body);
  }

  /** An error was received as the answer. */
  failed(correlation: number, link: object, body: Uint8Array): void {
    const question = this.#questions.get(correlation);
    if (question?.carrier === link) question.fail(decodeError(body));
  }

  /** The questions that waited at an endpoint have been sent over a link. */
  moved(from: object, to: object): void {
    for (const question of this.#questions.values()) {
      if (question.carrier !== from) continue;
      question.carrier = to;
      question.frame = null;
    }
  }

  /** A link or endpoint was lost: fails its questions with `UNREACHABLE`. */
  lost(carrier: object, reason: string, isSent = true): void {
    for (const question of [...this.#questions.values()]) {
      if (question.carrier === carrier) question.fail(unreachable(reason, isSent));
    }
  }

  closeAll(): void {
    this.#isClosed = true;
    this.#alarm.cancel();
    for (const question of [...this.#questions.values()]) {
      question.fail(new ConclaveError("CLOSED", "The actor system was closed."));
    }
  }

  #expire(): void {
    const nowMs = this.#clock.nowMs();
    let nextMs = Number.POSITIVE_INFINITY;
    for (const question of [...this.#questions.values()]) {
      if (question.deadlineMs > nowMs) nextMs = Math.min(nextMs, question.deadlineMs);
      else question.expire();
    }
    if (nextMs !== Number.POSITIVE_INFINITY) this.#alarm.setFor(Math.max(nextMs, nowMs + EXPIRY_INTERVAL_MS));
  }

  #nextCorrelation(): number {
    do {
      this.#lastCorrelation = this.#lastCorrelation === MAX_CORRELATION ? 1 : this.#lastCorrelation + 1;
    } while (this.#questions.has(this.#lastCorrelation));
    return this.#lastCorrelation;
  }
}

/** @param isSent whether the question might have arrived */
export const unreachable = (reason: string, isSent: boolean): ConclaveError =>
  new ConclaveError("UNREACHABLE", reason, { details: { isSent } });

const timedOut = (timeoutMs: number, isSent: boolean): ConclaveError =>
  new ConclaveError("TIMEOUT", `No answer was received within ${timeoutMs} ms.`, { details: { isSent } });

const aborted = (signal: AbortSignal | undefined, isSent: boolean): ConclaveError =>
  new ConclaveError("ABORTED", "The call was aborted.", { cause: signal?.reason, details: { isSent } });
