/**
 * Gets the jobs of one BullMQ worker. BullMQ asks for one job at a time, and waits in a separate call when it got none.
 * Requests of the same turn of the event loop share one command, and the cluster ends a wait with a notification.
 */

import type { RateLimiterOptions } from "bullmq";
import { MAX_TAKE_COUNT } from "../../features/queue/machine/arguments.ts";
import type { Claimed, ClaimedJob, ClaimRequest } from "../../features/queue/machine/primitives/claim.ts";
import { type JobRateLimit, type OfTakenJob, takerOf } from "../../features/queue/records.ts";
import { toContinuation } from "../../features/queue/repetition.ts";
import { collect } from "../../features/queue/worker/completions.ts";
import { RETURNED_MS, WAITS_FOR_COPY } from "../../features/queue/worker/take.ts";
import { NO_MEMORY } from "../../features/queue/worker/taker.ts";
import { translateRejection } from "../../features/shared/rejections.ts";
import { isDamagedPayload } from "../../platform/codec/payload.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/async/abort.ts";
import { programTimeMs } from "../../platform/runtime/clock.ts";
import { MAX_TTL_MS, MIN_TTL_MS } from "../../transport/protocol/leases.ts";
import { JobsAhead } from "./ahead.ts";
import type { Options, QueueLink } from "./connection.ts";

/** A job, or the time for which the rate limit lets none start. */
export interface Fetched {
  readonly job?: ClaimedJob;
  readonly throttledMs: number;
}

interface Request {
  /** BullMQ's token for the attempt. */
  readonly label: string;
  /** True if BullMQ will ask for further jobs when it has this one, see `ahead.ts`. */
  readonly fillsSlots: boolean;
  resolve(fetched: Fetched): void;
  reject(error: unknown): void;
}

/** A wait at the leader. It stays open across BullMQ's calls, so that an idle worker sends no messages. */
interface Wait {
  readonly taker: string;
  readonly ended: AbortController;
  /**
   * True while BullMQ waits. It stops without a sign, for example after `pause(true)` or a `getNextJob` without a job.
   */
  isAwaited?: boolean;
  /** Set when jobs are available: the most to take. The next request then goes out in the name of this taker. */
  share?: number;
  error?: unknown;
}

const DEFAULT_LOCK_MS = 30_000;
/** With `fakeTimers`, a worker reads `Date` at this interval, because it gets no sign when a test moves the time. */
const FAKE_TIME_INTERVAL_MS = 5;

export const toLockMs = (duration = DEFAULT_LOCK_MS): number => Math.min(Math.max(duration, MIN_TTL_MS), MAX_TTL_MS);

const toRateLimit = ({ max, duration }: RateLimiterOptions): JobRateLimit => ({
  max: Math.min(Math.ceil(max), Number.MAX_SAFE_INTEGER),
  durationMs: Math.max(1, Math.floor(duration)),
});

export const toAttempt = (
  queue: string,
  { id, serial, taken }: Pick<ClaimedJob, "id" | "serial" | "taken">,
): OfTakenJob => ({
  queue,
  id,
  serial,
  taker: taken?.taker ?? "",
  token: taken?.token ?? 0,
});

export class Fetcher {
  readonly #link: QueueLink;
  readonly #options: Options;
  readonly #add: (request: Request, bytes: number) => void;
  readonly #ahead: JobsAhead;
  /** The number of requests without an answer. */
  #open = 0;
  #wait: Wait | null = null;
  /** The token of the first slot for which the latest command had no job. It is kept for one turn of the event loop. */
  #unfilled: { readonly label: string; readonly throttledMs: number } | null = null;
  /** Aborted by `interrupt`, and then replaced. */
  #interrupted = new AbortController();

  /** @param countHeld returns the number of jobs that the worker has */
  constructor(link: QueueLink, options: Options, countHeld: () => number) {
    this.#ahead = new JobsAhead(link, Math.floor(options.concurrency ?? 1), () => countHeld() + this.#open);
    this.#link = link;
    this.#options = options;
    this.#add = collect((requests) => void this.#serve(requests), link.defer);
  }

  /** Takes the next job, if one can start now. Waits while the cluster is unavailable. */
  fetch(label: string): Promise<Fetched> {
    return this.#request(label, false);
  }

  /** Like `fetch`, for a call of `moveToActive`, with which a worker also fills its free slots. */
  fetchForSlot(label: string): Promise<Fetched> {
    const isNew = this.#ahead.isNew(label);
    if (label === this.#unfilled?.label) return Promise.resolve(this.#unfilled);
    return this.#request(label, isNew, isNew ? this.#ahead.take(label) : undefined);
  }

  async #request(label: string, fillsSlots: boolean, job?: ClaimedJob): Promise<Fetched> {
    this.#open++;
    try {
      return await new Promise((resolve, reject) => {
        const request = { label, fillsSlots, resolve, reject };
        if (job === undefined) this.#add(request, 0);
        else this.#deliver(job, request);
      });
    } finally {
      this.#open--;
    }
  }

  /** Returns true when a job is probably available, and false after the time or at an interruption. */
  async wait(timeoutMs: number): Promise<boolean> {
    const { clock } = this.#link.queues.environment;
    this.#wait ??= this.#startWait();
    const wait = this.#wait;
    const { signal } = wait.ended;
    wait.isAwaited = true;
    for (const untilMs = clock.nowMs() + timeoutMs; !signal.aborted && clock.nowMs() < untilMs; ) {
      await sleep(clock, this.#options.fakeTimers ? FAKE_TIME_INTERVAL_MS : untilMs - clock.nowMs(), signal);
      if (!signal.aborted && this.#options.fakeTimers) await this.#endFakeDelays();
    }
    wait.isAwaited = false;
    const hasJob = wait.share !== undefined && wait === this.#wait;
    if (hasJob) this.#ahead.expectNewToken();
    if (wait.error === undefined) return hasJob;
    if (wait === this.#wait) this.#wait = null;
    throw wait.error;
  }

  /**
   * Ends the wait and the requests that the cluster has failed to answer, and gives back the jobs that were taken
   * ahead.
   */
  interrupt(): void {
    this.#ahead.giveBack();
    this.#ahead.expectNewToken();
    this.#interrupted.abort();
    this.#interrupted = new AbortController();
    this.#wait?.ended.abort();
    if (this.#wait?.share !== undefined) this.#link.queues.waits.decline(this.#wait.taker);
    this.#wait = null;
  }

  #startWait(): Wait {
    const { queue, queues } = this.#link;
    const { environment, waits } = queues;
    const wait: Wait = { taker: environment.random.id(), ended: new AbortController() };
    const { taker, ended } = wait;
    waits.wait({ queue, taker, count: Math.min(this.#ahead.slots, MAX_TAKE_COUNT) }, ended.signal).then(
      (share) => {
        if (wait === this.#wait && !wait.isAwaited) this.#wait = null;
        if (wait === this.#wait) wait.share = share;
        else waits.decline(taker);
        ended.abort();
      },
      (error: unknown) => {
        if (!ended.signal.aborted) wait.error = error;
        ended.abort();
      },
    );
    return wait;
  }

  /** Answers requests, with as many commands as the size of the jobs requires. */
  async #serve(given: readonly Request[]): Promise<void> {
    const requests = [...given];
    const { signal } = this.#interrupted;
    try {
      if (this.#options.fakeTimers) await this.#endFakeDelays();
      while (requests.length > 0) {
        const labels = requests.map(({ label }) => label);
        const filling = signal.aborted ? undefined : requests.findLast(({ fillsSlots }) => fillsSlots);
        const { taker, share } = this.#nextTaker();
        const ahead =
          filling === undefined ? [] : this.#ahead.tokensAfter(filling.label, MAX_TAKE_COUNT - labels.length);
        const wanted = [...labels, ...ahead].slice(0, Math.max(share, labels.length));
        const { jobs, hasMore, throttledMs } = await this.#claim(taker, wanted, signal);
        // One message can answer this and the `add` of the job. Programs expect `add` to resolve before the job starts.
        await new Promise<void>(this.#link.defer);
        if (!hasMore) this.#leaveUnfilled(ahead[jobs.length - labels.length], throttledMs);
        for (const [i, request] of requests.splice(0, jobs.length).entries())
          this.#deliver(jobs[i] as ClaimedJob, request);
        if (jobs.length > labels.length) this.#ahead.keep(jobs.slice(labels.length));
        if (signal.aborted) this.#ahead.giveBack();
        if (hasMore && !signal.aborted) continue;
        for (const { resolve } of requests.splice(0)) resolve({ throttledMs });
      }
    } catch (error) {
      for (const { resolve, reject } of requests) signal.aborted ? resolve({ throttledMs: 0 }) : reject(error);
    }
  }

  /** Answers BullMQ's coming request for a slot in advance, because a command for it would only waste a log entry. */
  #leaveUnfilled(label: string | undefined, throttledMs: number): void {
    if (label === undefined) return;
    this.#unfilled = { label, throttledMs };
    this.#link.defer(() => {
      this.#unfilled = null;
    });
  }

  /** Returns the id for the next command, and the most jobs that it should take. Uses up a notification. */
  #nextTaker(): { readonly taker: string; readonly share: number } {
    const wait = this.#wait;
    const { random } = this.#link.queues.environment;
    if (wait?.share === undefined) return { taker: random.id(), share: Number.POSITIVE_INFINITY };
    this.#wait = null;
    return { taker: wait.taker, share: wait.share };
  }

  async #claim(taker: string, labels: readonly string[], signal: AbortSignal): Promise<Claimed> {
    const { queue, queues } = this.#link;
    const { lockDuration, limiter, name } = this.#options;
    const request: ClaimRequest = {
      queue,
      taker,
      labels,
      visibilityTimeoutMs: toLockMs(lockDuration),
      processedBy: name ? String(name) : undefined,
      rateLimit: limiter ? toRateLimit(limiter) : undefined,
    };
    try {
      return await this.#link.insist(async (machine) => {
        try {
          return await machine.claim({ ...request, at: programTimeMs() });
        } catch (error) {
          if (!hasCode(translateRejection(error), "QUOTA_EXCEEDED")) throw error;
          // One job at a time can start beyond the quota, and finishing it frees memory.
          return machine
            .claim({ ...request, labels: labels.slice(0, 1), at: programTimeMs() })
            .catch((cause: unknown) => {
              if (!hasCode(translateRejection(cause), "QUOTA_EXCEEDED")) throw cause;
              this.#link.warn("worker-no-memory", NO_MEMORY);
              throw new ConclaveError("BUSY", NO_MEMORY, { cause });
            });
        }
      }, signal);
    } catch (error) {
      // A request without an answer can have got jobs.
      for (const i of labels.keys()) void queues.openJobs.leave({ queue, taker: takerOf(taker, i) });
      throw error;
    }
  }

  /** Gives a job to a request. If the job must not start, the request gets none, and BullMQ asks again. */
  #deliver(job: ClaimedJob, { resolve, reject }: Request): void {
    if (!job.hasStalled && job.schedule === undefined && !isDamagedPayload(job.data)) resolve({ job, throttledMs: 0 });
    else this.#prepare(job).then((mayStart) => resolve({ ...(mayStart && { job }), throttledMs: 0 }), reject);
  }

  /** Does for a rare job what `takeNext` does for Conclave's own workers. Returns false if the job must not start. */
  async #prepare(job: ClaimedJob): Promise<boolean> {
    const link = this.#link;
    const attempt = toAttempt(link.queue, job);
    if (job.schedule !== undefined) {
      const request = await toContinuation(link.queue, job.schedule);
      if (!(await link.insist((machine) => machine.continueSchedule(request)))) return false;
    }
    if (isDamagedPayload(job.data) && !job.data.isLost) {
      link.warn("job-damaged", `Job "${job.id}" ${WAITS_FOR_COPY}`);
      await link.insist((machine) => machine.moveToDelayed({ ...attempt, delayMs: RETURNED_MS }));
      return false;
    }
    // Confirms the start, without which a further stall would not count.
    return !job.hasStalled || (await link.insist((machine) => machine.extend(attempt))) === "extended";
  }

  /**
   * Ends the delays that are over by a replaced `Date`. With Redis, the clock of the worker ends each delay, and tests
   * with fake timers rely on that. Otherwise only the cluster ends delays, so a wrong clock can't start a job early.
   */
  async #endFakeDelays(): Promise<void> {
    const due = {
      queue: this.#link.queue,
      state: "delayed",
      dueUntil: programTimeMs(),
      cursor: null,
      limit: 1_000,
    } as const;
    await this.#link.insist(async (machine) => {
      if ((await machine.ids({ ...due, skip: 0 })).ids.length > 0) await machine.sweep({ ...due, action: "enqueue" });
    });
  }
}
