/**
 * The limits for end users, who connect with access tokens. Each limit has two numbers: one for all tokens with the same
 * subject, and one for all tokens together, which leaves capacity for the program's own processes. Each process counts
 * for itself, in memory. `token-rates.ts` limits the CPU time.
 *
 * One rule keeps a few accounts from using up what all users share. Whatever a user makes the process hold counts toward
 * that user until it ends. Once half of a shared limit is used, only users who hold less than `SMALL_FRACTION` of it are
 * admitted. So the second half takes dozens of accounts, and many users together can still use the whole limit.
 *
 * A gateway applies the limits of its browsers, in `gateway`. The calls of all gateways meet in the process that runs
 * an actor, so that process has limits too, in `features/actors/executor/remote-calls.ts`. Only `causedBytes` is counted
 * by the cluster, in `features/actors/machine/caused-memory.ts`.
 */

export interface Maximum {
  readonly subject: number;
  readonly all: number;
}

const MiB = 1024 * 1024;
/** All tokens together get this fraction of a gateway's connections, and of the time of a process. */
export const ALL_FRACTION = 3 / 4;
/** One subject gets at most this fraction. */
export const SUBJECT_FRACTION = 1 / 8;
/** A subject can use this fraction of a shared limit even while other subjects take all that they get. */
export const SMALL_FRACTION = 1 / 64;

export const TOKEN_LIMITS = {
  connections: (maxConnections: number) => ({
    subject: Math.min(100, maxConnections * SUBJECT_FRACTION),
    all: maxConnections * ALL_FRACTION,
  }),
  /**
   * The calls and streams at one gateway, until their browsers have confirmed the outcomes. An idle browser confirms
   * its last call only with a heartbeat, so each connection adds one call.
   */
  requests: (maxConnections: number) => ({ subject: 1_000, all: 16_000 + maxConnections * ALL_FRACTION }),
  /** The size of the arguments of open calls, without those of small calls. */
  requestBytes: { subject: 2 * MiB, all: 32 * MiB },
  /** The reads that a gateway has sent to the cluster. They are few, because each response can have megabytes. */
  reads: { subject: 4, all: 512 },
  /** The subscriptions and watches of the browsers of one gateway. */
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
