/**
 * The recent answers of calls that have changed nothing, and that are therefore not saved. If such an answer is late or
 * lost, the caller sends its call again. The process that runs the actor then repeats the answer, instead of running
 * the method a second time.
 */

import { encodeValue } from "../../../platform/codec/value-codec.ts";
import { SeededMap } from "../../../platform/runtime/collections/seeded-map.ts";
import type { Clock, Timer } from "../../../platform/runtime/environment.ts";
import { type ActorCall, type ActorResponse, MAX_KEEP_ALIVE_MS } from "../messages.ts";

interface RecentResponse {
  readonly response: ActorResponse;
  readonly number: number;
  readonly attempt: number;
  readonly bytes: number;
  readonly endMs: number;
}

/**
 * How long an answer is kept. It covers the longest delay before a caller repeats a call, plus a pause of either
 * process.
 */
const KEPT_MS = 4 * MAX_KEEP_ALIVE_MS;
const MAX_BYTES = 16 * 1024 * 1024;
/** About the memory that an answer takes without its result. */
const RESPONSE_BYTES = 500;

const sizeOf = (response: ActorResponse): number =>
  RESPONSE_BYTES + (response.type === "done" ? response.result : encodeValue(response)).byteLength;

/**
 * If a scheduled or one-way method has made the call, the key includes how often that method has failed. Its next run
 * must not get the answers of the failed run.
 */
const keyOf = ({ conversation, timer }: ActorCall): string =>
  timer === null ? conversation : `${conversation}.${timer.failures}`;

export class RecentResponses {
  readonly #clock: Clock;
  /**
   * The most recent answer of each conversation (see `saved-calls.ts`), oldest first. Older answers are never requested
   * again, because a caller reuses a conversation only after it has the answer.
   */
  readonly #responses = new SeededMap<RecentResponse>();
  #bytes = 0;
  #timer: Timer | null = null;
  #hasStopped = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the answer to an earlier attempt of this call, or null. An attempt whose number is not higher than the
   * answered one comes from a second run of the calling method, and needs a new answer.
   */
  get(call: ActorCall): ActorResponse | null {
    const recent = this.#responses.get(keyOf(call));
    return recent?.number === call.number && call.attempt > recent.attempt ? recent.response : null;
  }

  add(call: ActorCall, response: ActorResponse): void {
    const id = keyOf(call);
    if (this.#hasStopped || (this.#responses.get(id)?.number ?? 0) > call.number) return;
    this.#remove(id);
    const bytes = sizeOf(response);
    this.#responses.set(id, {
      response,
      bytes,
      number: call.number,
      attempt: call.attempt,
      endMs: this.#clock.nowMs() + KEPT_MS,
    });
    this.#bytes += bytes;
    this.#removeOld();
    this.#timer ??= this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  stop(): void {
    this.#hasStopped = true;
    this.#timer?.cancel();
  }

  #expire(): void {
    this.#removeOld();
    this.#timer = this.#responses.size === 0 ? null : this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  #removeOld(): void {
    const nowMs = this.#clock.nowMs();
    for (const [id, { endMs }] of this.#responses) {
      if (endMs > nowMs && this.#bytes <= MAX_BYTES) return;
      this.#remove(id);
    }
  }

  #remove(id: string): void {
    this.#bytes -= this.#responses.get(id)?.bytes ?? 0;
    this.#responses.delete(id);
  }
}
