/**
 * Answers that changed nothing, and so were not saved. A caller sends its call again if the answer is late or lost: then the method
 * must not run a second time.
 */

import type { Clock, Timer } from "../../platform/runtime/environment.ts";
import { type ActorAnswer, type ActorCall, idOf, REPEAT_MS } from "./messages.ts";

interface RecentAnswer {
  readonly answer: ActorAnswer;
  readonly attempt: number;
  readonly endMs: number;
}

const KEPT_MS = 2 * REPEAT_MS;
const BYTES_MAX = 16 * 1024 * 1024;
/** About the memory that an answer takes without its result. */
const ANSWER_BYTES = 500;

const sizeOf = (answer: ActorAnswer): number => ANSWER_BYTES + (answer.type === "done" ? answer.result.byteLength : 0);

/** A scheduled method that is repeated after a failure needs new answers. */
const keyOf = (call: ActorCall): string => (call.timer === null ? idOf(call) : `${idOf(call)}.${call.timer.failures}`);

export class RecentAnswers {
  readonly #clock: Clock;
  /** Oldest first. */
  readonly #answers = new Map<string, RecentAnswer>();
  #bytes = 0;
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns null if the call is not a later attempt: then the method that makes it runs again, and needs a new answer. */
  get(call: ActorCall): ActorAnswer | null {
    const recent = this.#answers.get(keyOf(call));
    return recent !== undefined && call.attempt > recent.attempt ? recent.answer : null;
  }

  add(call: ActorCall, answer: ActorAnswer): void {
    const id = keyOf(call);
    this.#remove(id);
    this.#answers.set(id, { answer, attempt: call.attempt, endMs: this.#clock.nowMs() + KEPT_MS });
    this.#bytes += sizeOf(answer);
    this.#removeOld();
    this.#timer ??= this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #expire(): void {
    this.#removeOld();
    this.#timer = this.#answers.size === 0 ? null : this.#clock.setTimer(KEPT_MS, () => this.#expire());
  }

  #removeOld(): void {
    const nowMs = this.#clock.nowMs();
    for (const [id, { endMs }] of this.#answers) {
      if (endMs > nowMs && this.#bytes <= BYTES_MAX) return;
      this.#remove(id);
    }
  }

  #remove(id: string): void {
    const recent = this.#answers.get(id);
    if (recent !== undefined) this.#bytes -= sizeOf(recent.answer);
    this.#answers.delete(id);
  }
}
