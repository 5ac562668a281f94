/**
 * The limits for end users, who connect with access tokens. Each limit has two numbers: one for all tokens with the same
 * subject, and one for all tokens together, which leaves capacity for the program's own processes. Each process counts
 * for itself, in memory.
 *
 * One rule keeps a few accounts from using up what all users share. Whatever a user makes the process hold counts toward
 * that user until it ends. Once half of a shared limit is used, only users who hold less than `SMALL_FRACTION` of it are
 * admitted. So the second half takes dozens of accounts, and many users together can still use the whole limit.
 *
 * A gateway applies the limits of its pages, in `pages/gateway`. The calls of all gateways meet in the process that runs
 * an actor, so that process has limits too, in `features/actors/executor/remote-calls.ts`. Only `causedBytes` is counted
 * by the cluster, in `features/actors/machine/caused-memory.ts`.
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
/** A subject can use this fraction of a shared limit even while other subjects take all that they get. */
const SMALL_FRACTION = 1 / 64;

export const TOKEN_LIMITS = {
  connections: (maxConnections: number) => ({
    subject: Math.min(100, maxConnections * SUBJECT_FRACTION),
    all: maxConnections * ALL_FRACTION,
  }),
  /**
   * The calls and streams at one gateway, until their pages have confirmed the outcomes. An idle page confirms its last
   * call only with a heartbeat, so each connection adds one call.
   */
  requests: (maxConnections: number) => ({ subject: 1_000, all: 16_000 + maxConnections * ALL_FRACTION }),
  /** The size of the arguments of open calls, without those of small calls. */
  requestBytes: { subject: 2 * MiB, all: 32 * MiB },
  /** The reads that a gateway has sent to the cluster. They are few, because each response can have megabytes. */
  reads: { subject: 4, all: 512 },
  /** The subscriptions and watches of the pages of one gateway. */
  subscriptions: { subject: 1_000, all: 200_000 },
  /** The different topics and actors of these subscriptions. The program keeps a quarter of the 10,000 of its client. */
  subscriptionFeeds: { subject: 1_000, all: 7_500 },
  /** The different prefixes of these watches: a quarter of the default `maxWatches` of a node. */
  watchFeeds: { subject: 1_000, all: 4_096 },
  /** For the subscriptions to actors: the names of the actors and users, which each process that runs the type keeps. */
  reportBytes: { subject: MiB / 4, all: 8 * MiB },
  /** The volatile messages that a gateway has sent, and that the leader has not confirmed. */
  volatileBytes: { subject: MiB / 64, all: MiB / 2 },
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
  /** The different actors that are called in one minute. A gateway applies it to the actors that get a subscription. */
  actors: { subject: 8_000, all: 64_000 },
  /** The results that are saved in one minute. The cluster keeps them for up to four minutes. */
  resultBytes: (quotaBytes: number) => {
    const subject = Math.min(Math.max(quotaBytes / 64, MiB / 2), 16 * MiB);
    return { subject, all: 4 * subject };
  },
  /**
   * The memory of the calls that users have caused: the saved results of inner calls, and the one-way calls that have not
   * run. The cluster counts it for all processes. All users together get about as much as one type of actors can hold.
   */
  causedBytes: (quotaBytes: number) => {
    const subject = Math.max(Math.floor(quotaBytes / 16), 2 * MiB);
    return { subject, all: 10 * subject };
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

  /**
   * Whether the subject is admitted with one more request. The size of that request does not count, because a request
   * that is larger than the small fraction would otherwise never be admitted to the second half.
   */
  hasCapacity(subject: string | null): boolean {
    if (subject === null) return true;
    const { subject: maxUsed, all } = this.#max;
    const used = this.#used.get(subject) ?? 0;
    return used < maxUsed && this.#total < (used < all * SMALL_FRACTION ? all : all / 2);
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
/** The estimated time that all processes spend on one attempt of a call, without its arguments. */
export const ATTEMPT_MS = 0.25;
/** Returns the estimated time for one attempt of a call with these encoded arguments. */
export const attemptMsOf = (args: Uint8Array): number => ATTEMPT_MS + args.length / HANDLED_BYTES_PER_MS;
/** After a pause, a subject can use the work of this much time at once. */
const BURST_MS = 2_000;
/** The most that is counted for one piece of work. A longer duration might only mean that the process was paused. */
const MAX_WORK_MS = 250;

/** Limits the rate of each subject by the processor time of its work, with the generic cell rate algorithm. */
export class TokenRate {
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #fraction: number;
  readonly #burstMs: number;
  /** By subject: the time from which its work so far is within its rate. Reconnecting does not reset this time. */
  readonly #readyMs = new Map<string, number>();
  #sweptMs = Number.NEGATIVE_INFINITY;

  /** @param fraction the part of the time that one subject gets */
  constructor(clock: Pick<Clock, "nowMs">, fraction = SUBJECT_FRACTION, burstMs = BURST_MS) {
    this.#clock = clock;
    this.#fraction = fraction;
    this.#burstMs = burstMs;
  }

  add(subject: string, workMs: number): void {
    const earliestMs = this.#clock.nowMs() - this.#burstMs;
    if (this.#sweptMs < earliestMs) this.#forgetIdle(earliestMs);
    const startMs = Math.max(this.#readyMs.get(subject) ?? earliestMs, earliestMs);
    this.#readyMs.set(subject, startMs + Math.min(workMs, MAX_WORK_MS) / this.#fraction);
  }

  /** Makes a subject wait for at least this time from now. */
  postpone(subject: string, waitMs: number): void {
    if (waitMs > Math.max(0, this.waitMs(subject))) this.#readyMs.set(subject, this.#clock.nowMs() + waitMs);
  }

  /** Returns the time for which the process must not work for a subject; 0 or less if there is no need to wait. */
  waitMs(subject: string): number {
    return (this.#readyMs.get(subject) ?? Number.NEGATIVE_INFINITY) - this.#clock.nowMs();
  }

  #forgetIdle(earliestMs: number): void {
    this.#sweptMs = this.#clock.nowMs();
    for (const [subject, readyMs] of this.#readyMs) if (readyMs <= earliestMs) this.#readyMs.delete(subject);
  }
}

/** The subject under which a `SharedRate` counts the work of all subjects. */
const ALL = "";

/**
 * Limits the rate of each subject, and of all subjects together. Work within `SMALL_FRACTION` of the shared rate has
 * priority: it waits only if such work alone uses up the shared rate.
 */
export class SharedRate {
  readonly #own: TokenRate;
  readonly #all: TokenRate;
  readonly #small: TokenRate;
  readonly #allSmall: TokenRate;

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#own = new TokenRate(clock);
    this.#all = new TokenRate(clock, ALL_FRACTION);
    this.#small = new TokenRate(clock, ALL_FRACTION * SMALL_FRACTION);
    this.#allSmall = new TokenRate(clock, ALL_FRACTION);
  }

  /** Work beyond the subject's own rate delays no other subject. Calls that have started together can cause such work. */
  add(subject: string, workMs: number): void {
    const isWithinRate = this.#own.waitMs(subject) <= 0;
    this.#own.add(subject, workMs);
    if (!isWithinRate) return;
    this.#all.add(ALL, workMs);
    if (this.#small.waitMs(subject) > 0) return;
    this.#small.add(subject, workMs);
    this.#allSmall.add(ALL, workMs);
  }

  /** Delays only this subject. */
  addPenalty(subject: string, workMs: number): void {
    this.#own.add(subject, workMs);
  }

  /** See `TokenRate.postpone`. Delays only this subject. */
  postpone(subject: string, waitMs: number): void {
    this.#own.postpone(subject, waitMs);
  }

  /** See `TokenRate.waitMs`. */
  waitMs(subject: string): number {
    const priorityMs = Math.max(this.#small.waitMs(subject), this.#allSmall.waitMs(ALL));
    return Math.max(this.#own.waitMs(subject), Math.min(this.#all.waitMs(ALL), priorityMs));
  }
}
