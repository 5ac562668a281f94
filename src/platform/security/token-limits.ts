/**
 * The limits for end users, who connect with access tokens. Each limit has two numbers: one for all tokens with the same
 * subject, and one for all tokens together, which leaves capacity for the program's own processes. Each process counts
 * for itself, in memory.
 *
 * A gateway applies the limits of its pages, in `pages/gateway`. The calls of all gateways meet in the process that runs
 * an actor, so that process has limits too, in `features/actors/executor/remote-calls.ts`.
 */

import type { Clock } from "../runtime/environment.ts";

export interface Maximum {
  readonly subject: number;
  readonly all: number;
}

const MiB = 1024 * 1024;
/** All tokens together get this fraction of a gateway's connections, and of the time of a process. */
const ALL_FRACTION = 3 / 4;
/** One subject gets at most this fraction. */
const SUBJECT_FRACTION = 1 / 8;

const partOf = (limit: number, subject: number): Maximum => ({
  subject: Math.min(subject, limit * SUBJECT_FRACTION),
  all: limit * ALL_FRACTION,
});

export const TOKEN_LIMITS = {
  connections: (maxConnections: number) => partOf(maxConnections, 100),
  /** The open calls and streams at one gateway. */
  requests: { subject: 1_000, all: 16_000 },
  /** The size of their arguments, without those of small calls. */
  requestBytes: { subject: 2 * MiB, all: 16 * MiB },
  /** The reads that a gateway has sent to the cluster. They are few, because each response can have megabytes. */
  reads: { subject: 4, all: 512 },
  /** The subscriptions and watches of the pages of one gateway. */
  subscriptions: { subject: 1_000, all: 200_000 },
  /** For the subscriptions to actors: the names of the actors and users, which each process that runs the type keeps. */
  reportBytes: { subject: MiB / 4, all: 8 * MiB },
  /** The calls that run or wait in one process that runs actors. */
  calls: { subject: 256, all: 4_000 },
  callBytes: { subject: 8 * MiB, all: 64 * MiB },
  /** The estimated memory of the running methods: their decoded arguments, and their copies of the state. */
  methodBytes: { subject: 16 * MiB, all: 128 * MiB },
  streams: { subject: 64, all: 7_500 },
  /** Replaces `methodBytes` for a method that streams. Includes the items that its caller has not read. */
  streamBytes: { subject: 16 * MiB, all: 192 * MiB },
  /** The responses that such a process keeps, because their callers have not acknowledged them. */
  unsavedResponses: { subject: 4_096, all: 65_536 },
  /** The different actors that are called in one minute. */
  actors: { subject: 8_000, all: 64_000 },
  /** The results that are saved in one minute. The cluster keeps them for up to four minutes. */
  resultBytes: (quotaBytes: number) => {
    const subject = Math.min(Math.max(quotaBytes / 64, MiB / 2), 16 * MiB);
    return { subject, all: 4 * subject };
  },
} as const satisfies Record<string, Maximum | ((limit: number) => Maximum)>;

/** Counts how much of one resource each subject uses. The subject null stands for trusted programs, which are exempt. */
export class TokenLimit {
  readonly #max: Maximum;
  readonly #used = new Map<string, number>();
  #total = 0;

  constructor(max: Maximum) {
    this.#max = max;
  }

  /** Whether both the subject and all tokens together use less than `factor` times their maximum. */
  hasCapacity(subject: string | null, factor = 1): boolean {
    if (subject === null) return true;
    return (this.#used.get(subject) ?? 0) < factor * this.#max.subject && this.#total < factor * this.#max.all;
  }

  /** @param amount negative if the subject releases something */
  add(subject: string | null, amount: number): void {
    if (subject === null) return;
    const used = (this.#used.get(subject) ?? 0) + amount;
    this.#total += amount;
    if (used === 0) this.#used.delete(subject);
    else this.#used.set(subject, used);
  }
}

/** Converts bytes to time for a `TokenRate`, for work that can't be measured, such as that of a message's receivers. */
export const HANDLED_BYTES_PER_MS = 32 * 1024;
/** After a pause, a subject can use the work of this much time at once. */
const BURST_MS = 2_000;
/** The most that is counted for one piece of work. A longer duration might only mean that the process was paused. */
const MAX_WORK_MS = 250;

/** Limits the rate of requests by the processor time that they take, with the generic cell rate algorithm. */
export class TokenRate {
  readonly #clock: Pick<Clock, "nowMs">;
  /** By subject: the time from which its work so far is within its rate. Reconnecting does not reset this time. */
  readonly #readyMs = new Map<string, number>();
  #allReadyMs = Number.NEGATIVE_INFINITY;
  #sweptMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  add(subject: string, workMs: number): void {
    const earliestMs = this.#clock.nowMs() - BURST_MS;
    const countedMs = Math.min(workMs, MAX_WORK_MS);
    if (this.#sweptMs < earliestMs) this.#forgetIdle(earliestMs);
    this.#readyMs.set(
      subject,
      Math.max(this.#readyMs.get(subject) ?? earliestMs, earliestMs) + countedMs / SUBJECT_FRACTION,
    );
    this.#allReadyMs = Math.max(this.#allReadyMs, earliestMs) + countedMs / ALL_FRACTION;
  }

  /** Returns the time for which the process must not work for a subject; 0 or less if there is no need to wait. */
  waitMs(subject: string): number {
    return Math.max(this.ownWaitMs(subject), this.#allReadyMs - this.#clock.nowMs());
  }

  /** Like `waitMs`, without the work for other subjects. */
  ownWaitMs(subject: string): number {
    return (this.#readyMs.get(subject) ?? Number.NEGATIVE_INFINITY) - this.#clock.nowMs();
  }

  #forgetIdle(earliestMs: number): void {
    this.#sweptMs = this.#clock.nowMs();
    for (const [subject, readyMs] of this.#readyMs) if (readyMs <= earliestMs) this.#readyMs.delete(subject);
  }
}
