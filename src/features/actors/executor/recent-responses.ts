/**
 * The recent responses to calls that have changed nothing, and that are therefore not saved. If such a response is late
 * or lost, the caller sends its call again. The process that runs the actor then repeats the response, instead of
 * running the method a second time.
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
 * How long a response is kept. It covers the longest delay before a caller repeats a call, plus a pause of either
 * process.
 */
const KEPT_MS = 4 * MAX_KEEP_ALIVE_MS;
const MAX_BYTES = 16 * 1024 * 1024;
/** The approximate memory of a response, excluding its result. */
const RESPONSE_BYTES = 500;

const sizeOf = (response: ActorResponse): number =>
  RESPONSE_BYTES + (response.type === "done" ? response.result : encodeValue(response)).byteLength;

/**
 * If a scheduled or one-way method has made the call, the key includes how often that method has failed. Its next run
 * must not get the responses of the failed run.
 */
const keyOf = ({ conversation, timer }: ActorCall): string =>
  timer === null ? conversation : `${conversation}.${timer.failures}`;

export class RecentResponses {
  readonly #clock: Clock;
  /**
   * The most recent response of each conversation (see `saved-calls.ts`), oldest first. Older responses are never
   * requested again, because a caller reuses a conversation only after it has the response.
   */
  readonly #responses = new SeededMap<RecentResponse>();
  #bytes = 0;
  #timer: Timer | null = null;
  #hasStopped = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the response to an earlier attempt of this call, or null. An attempt whose number is not higher than that
   * of the cached response comes from a second run of the calling method, and needs a new response.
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
