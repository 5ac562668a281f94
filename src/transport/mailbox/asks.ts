/** Questions that wait for an answer. */

import { ConclaveError } from "../../platform/errors.ts";
import { onAbort } from "../../platform/runtime/abort.ts";
import { Alarm } from "../../platform/runtime/alarm.ts";
import { ShortLivedMap } from "../../platform/runtime/collections.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import type { AskOptions } from "./actor.ts";
import { Endpoint } from "./endpoint.ts";
import { type Codec, decodeError } from "./protocol.ts";

/** Reports from the sender of a question. */
export interface Settle<A> {
  ok(answer: A): void;
  fail(error: ConclaveError): void;
  /** The question travels over this link or endpoint: if it is lost, the question fails. */
  sentOver(carrier: object, frame: Uint8Array): void;
}

interface PendingAsk {
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  carrier: object | null;
  /** The question, while it waits at an endpoint. */
  frame: Uint8Array | null;
  decode(body: Uint8Array): void;
  fail(error: ConclaveError): void;
}

/** Questions whose deadlines are closer together than this expire together. */
const EXPIRY_INTERVAL_MS = 5;

const MAX_CORRELATION = 0xffff_ffff;

export class Asks {
  readonly #clock: Clock;
  readonly #alarm: Alarm;
  readonly #questions = new ShortLivedMap<number, PendingAsk>();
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
      const end = (): boolean => {
        removeListener?.();
        return this.#questions.delete(correlation);
      };
      const fail = (error: ConclaveError): void => {
        if (end()) reject(error);
      };
      const abort = (): void => {
        if (this.#questions.get(correlation) === question) fail(aborted(signal, !withdraw(question)));
      };
      const removeListener = signal && onAbort(signal, abort);
      const ok = (answer: A): void => {
        if (end()) resolve(answer);
      };
      const deadlineMs = this.#clock.nowMs() + timeoutMs;
      const question: PendingAsk = {
        deadlineMs,
        timeoutMs,
        carrier: null,
        frame: null,
        fail,
        decode: (body) => {
          try {
            if (codec !== null) ok(codec.decode(body));
          } catch (cause) {
            fail(new ConclaveError("BAD_MESSAGE", "An answer could not be decoded.", { cause }));
          }
        },
      };
      this.#questions.set(correlation, question);
      this.#alarm.setFor(deadlineMs);
      onOpen?.(abort);
      try {
        send(correlation, {
          ok,
          fail,
          sentOver: (carrier, frame) => {
            question.carrier = carrier;
            if (carrier instanceof Endpoint) question.frame = frame;
          },
        });
      } catch (error) {
        if (end()) reject(error);
      }
    });
  }

  /** An answer was received. It counts only if it came over the link that carried the question. */
  answered(correlation: number, link: object, body: Uint8Array): void {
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
      else question.fail(timedOut(question.timeoutMs, !withdraw(question)));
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

/** @param isSent whether the question may have arrived */
export const unreachable = (reason: string, isSent: boolean): ConclaveError =>
  new ConclaveError("UNREACHABLE", reason, { details: { isSent } });

const timedOut = (timeoutMs: number, isSent: boolean): ConclaveError =>
  new ConclaveError("TIMEOUT", `No answer was received within ${timeoutMs} ms.`, { details: { isSent } });

const aborted = (signal: AbortSignal | undefined, isSent: boolean): ConclaveError =>
  new ConclaveError("ABORTED", "The call was aborted.", { cause: signal?.reason, details: { isSent } });

/** Returns true if the question still waited for a link. It is not sent any more. */
const withdraw = ({ carrier, frame }: PendingAsk): boolean =>
  carrier instanceof Endpoint && frame !== null && carrier.withdraw(frame);
