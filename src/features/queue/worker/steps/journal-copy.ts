/** The part of a job's journal that one run has read or written. */

import { isMissingPayload } from "../../../../platform/codec/payload.ts";
import { keyOfStep, type Message, type Step, type StoredStep } from "../../journal.ts";
import { byteLengthOf, type JournalStatus } from "../../records.ts";

/** The end of a wait: the cluster's `elapsedMs` at which the wait ended, and the index of the message, if any. */
export interface WaitEnd {
  readonly atMs: number;
  readonly message: number | undefined;
}

export class JournalCopy {
  readonly messages: Message[] = [];
  stepCount = 0;
  resultBytes = 0;
  #lastOrder = 0;
  /** The steps of earlier runs that this run has not called yet, by `keyOfStep`. */
  readonly #unreplayed = new Map<string, StoredStep>();
  /** The key of the step that has finished last in an earlier run. */
  #newestKey = "";
  /** By name: the indexes of the messages that no `receive` has taken. */
  readonly #inbox = new Map<string, Set<number>>();
  #elapsedMs = 0;
  #messageCount = 0;

  get hasUnreadMessages(): boolean {
    return this.messages.length < this.#messageCount;
  }

  /** False while the run has not called the newest step of earlier runs, and so might be on a different path. */
  get hasCaughtUp(): boolean {
    return !this.#unreplayed.has(this.#newestKey);
  }

  /** Responses can arrive in any order. */
  updateStatus({ elapsedMs, messageCount }: JournalStatus): void {
    this.#elapsedMs = Math.max(this.#elapsedMs, elapsedMs);
    this.#messageCount = Math.max(this.#messageCount, messageCount);
  }

  add(steps: readonly StoredStep[], messages: readonly Message[]): void {
    for (const message of messages) {
      const inbox = this.#inbox.get(message.name) ?? new Set();
      this.#inbox.set(message.name, inbox.add(this.messages.push(message) - 1));
      this.#elapsedMs = Math.max(this.#elapsedMs, message.sentMs);
    }
    for (const step of steps) {
      this.#unreplayed.set(keyOfStep(step), step);
      this.stepCount++;
      if ((step.order ?? 0) > this.#lastOrder) this.#newestKey = keyOfStep(step);
      this.#count(step);
    }
  }

  /** Returns the version of a step that an earlier run has stored. Counts the step if there is none. */
  replay(step: Step): StoredStep | undefined {
    const stored = this.#unreplayed.get(keyOfStep(step));
    if (!this.#unreplayed.delete(keyOfStep(step))) this.stepCount++;
    return stored;
  }

  /** Returns a step as the one that has finished last. */
  finish(step: Step): Step {
    const finished = { ...step, order: this.#lastOrder + 1 };
    this.#count(finished);
    return finished;
  }

  /** Returns null if a wait is not over. Of a message and a timeout, the earlier one counts. */
  findEnd({ type, name }: Step, dueMs: number): WaitEnd | null {
    const [message] = (type === "receive" && this.#inbox.get(name)) || [];
    const sentMs = message === undefined ? undefined : this.messages[message]?.sentMs;
    if (sentMs !== undefined && sentMs <= dueMs) return { atMs: sentMs, message };
    return dueMs <= this.#elapsedMs ? { atMs: dueMs, message: undefined } : null;
  }

  #count({ name, order = 0, value = "", message }: Step): void {
    this.#lastOrder = Math.max(this.#lastOrder, order);
    if (!isMissingPayload(value)) this.resultBytes += byteLengthOf(value);
    if (message !== undefined) this.#inbox.get(name)?.delete(message);
  }
}
