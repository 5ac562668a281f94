/**
 * Takes jobs ahead for the free slots of a worker. BullMQ fills its slots one at a time, and starts no job before it is
 * done with that, so 64 slots would take 64 commits.
 *
 * A job needs BullMQ's token when it is taken. A worker numbers its tokens, so those of its next calls are known. If a
 * call has another token, or does not come, the jobs go back to their places, and only time is lost.
 */

import type { Timer } from "../../base/environment.ts";
import type { JobInResponse } from "../../features/queue/machine/take.ts";
import type { OfConsumer } from "../../features/queue/protocol.ts";
import type { QueueLink } from "./connection.ts";

/** BullMQ asks for the next job at once, unless it first has to add the next job of a scheduler. */
const MAX_WAIT_MS = 250;
const NUMBERED_TOKEN = /^(.*:)(\d{1,15})$/s;

export interface ReceivedJob {
  readonly consumer: OfConsumer;
  readonly job: JobInResponse;
}

export class JobsAhead {
  readonly #link: QueueLink;
  readonly #countBusy: () => number;
  /** The worker's concurrency. A program can change that unseen, so it is corrected by what the worker does. */
  #slots: number;
  /** The number of the worker's latest new token. */
  #lastNumber = -1;
  readonly #jobs: ReceivedJob[] = [];
  #timer: Timer | undefined;

  /** @param countBusy returns the number of slots that have a job, or have asked for one */
  constructor(link: QueueLink, concurrency: number, countBusy: () => number) {
    this.#link = link;
    this.#slots = concurrency;
    this.#countBusy = countBusy;
  }

  get slots(): number {
    return Math.max(1, this.#slots);
  }

  /** Says that the next token is a new one, even if a worker that was paused numbers its tokens from 0 again. */
  expectNewToken(): void {
    this.#lastNumber = -1;
  }

  /** Returns true if a token is for a slot that the worker fills, and not for one that only wants its next job. */
  isNew(token: string): boolean {
    const number = Number(NUMBERED_TOKEN.exec(token)?.[2] ?? -1);
    if (number <= this.#lastNumber) return false;
    this.#lastNumber = number;
    return true;
  }

  /** Returns the tokens of up to `max` calls that follow the call with a new token. */
  tokensAfter(token: string, max: number): string[] {
    const [, prefix, number] = NUMBERED_TOKEN.exec(token) ?? [];
    const busy = this.#countBusy();
    this.#slots = Math.max(this.#slots, busy);
    return Array.from({ length: Math.min(max, this.#slots - busy) }, (_, i) => `${prefix}${Number(number) + i + 1}`);
  }

  keep(jobs: readonly ReceivedJob[]): void {
    this.#jobs.push(...jobs);
    this.#restartTimer();
  }

  /** Returns the job that was taken for a new token, if there is one. */
  take(token: string): ReceivedJob | undefined {
    if (this.#jobs[0]?.job.record?.taken?.label !== token) this.giveBack();
    const job = this.#jobs.shift();
    this.#restartTimer();
    return job;
  }

  giveBack(): void {
    this.#timer?.cancel();
    for (const { consumer } of this.#jobs.splice(0)) void this.#link.queues.openJobs.giveBack(consumer);
  }

  #restartTimer(): void {
    this.#timer?.cancel();
    if (this.#jobs.length === 0) return;
    this.#timer = this.#link.queues.environment.clock.setTimer(MAX_WAIT_MS, () => {
      this.#slots = this.#countBusy();
      this.giveBack();
    });
  }
}
