/**
 * Gets the jobs of one BullMQ worker. BullMQ asks for one job at a time, and waits in a separate call when it got none.
 * Requests of the same turn of the event loop share one command, and the cluster ends a wait with a notification.
 */

import type { RateLimiterOptions } from "bullmq";
import type { LeaseHandle } from "../../client/lease.ts";
import { MAX_TAKE_COUNT } from "../../features/queue/machine/arguments.ts";
import type { Claimed, ClaimedJob, ClaimRequest } from "../../features/queue/machine/primitives/claim.ts";
import { type JobRateLimit, type OfTakenJob, takerOf } from "../../features/queue/records.ts";
import { toContinuation } from "../../features/queue/repetition.ts";
import { collect } from "../../features/queue/worker/completions.ts";
import { RETURNED_MS, WAITS_FOR_COPY } from "../../features/queue/worker/take.ts";
import { NO_MEMORY, WAITING_TTL_MS } from "../../features/queue/worker/taker.ts";
import { joinNames } from "../../features/shared/checks.ts";
import { translateRejection, translateRejections } from "../../features/shared/rejections.ts";
import { nextChange } from "../../features/shared/watch-state.ts";
import { isDamagedPayload } from "../../platform/codec/payload.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/async/abort.ts";
import { isDateReplaced, programTimeMs } from "../../platform/runtime/clock.ts";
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

/**
 * A taker that waits in the cluster. It stays there across BullMQ's calls, so that an idle worker sends no commands.
 */
interface Watch {
  readonly taker: string;
  readonly ended: AbortController;
  /**
   * True while BullMQ waits. It stops without a sign, for example after `pause(true)` or a `getNextJob` without a job.
   */
  isAwaited?: boolean;
  /** Set when a job is available. The next request then goes out in the name of this taker. */
  lease?: LeaseHandle;
  error?: unknown;
}

const DEFAULT_LOCK_MS = 30_000;
/** How often a worker looks at a replaced `Date`, which gives no sign when a test moves it. */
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
  #watch: Watch | null = null;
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
    this.#watch ??= this.#startWatch();
    const watch = this.#watch;
    const { signal } = watch.ended;
    watch.isAwaited = true;
    for (const untilMs = clock.nowMs() + timeoutMs; !signal.aborted && clock.nowMs() < untilMs; ) {
      await sleep(clock, isDateReplaced() ? FAKE_TIME_INTERVAL_MS : untilMs - clock.nowMs(), signal);
      if (!signal.aborted && isDateReplaced()) await this.#endFakeDelays();
    }
    watch.isAwaited = false;
    const hasJob = watch.lease !== undefined && watch === this.#watch;
    if (hasJob) this.#ahead.expectNewToken();
    if (watch.error === undefined) return hasJob;
    if (watch === this.#watch) this.#watch = null;
    throw watch.error;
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
    this.#watch?.ended.abort();
    void this.#watch?.lease?.release();
    this.#watch = null;
  }

  #startWatch(): Watch {
    const { queue, queues } = this.#link;
    const { environment, leases, machine, openJobs } = queues;
    const watch: Watch = { taker: environment.random.id(), ended: new AbortController() };
    const { taker, ended } = watch;
    const options = { ttlMs: Math.min(leases.defaultTtlMs, WAITING_TTL_MS), signal: ended.signal, wait: true };
    const waiting = leases.acquire(options, async (lease, signal) => {
      const revision = await translateRejections(
        machine().awaitJob({ queue, taker, client: openJobs.clientId }, { lease, signal }),
      );
      if (revision !== null) await nextChange(machine(), joinNames(queue, taker), revision, signal);
    });
    waiting.then(
      ({ lease }) => {
        // Without an answer to its notification, the cluster would skip all workers of this client.
        if (watch === this.#watch && !watch.isAwaited) this.#watch = null;
        if (watch === this.#watch) watch.lease = lease;
        else void lease.release();
        ended.abort();
      },
      (error: unknown) => {
        if (!ended.signal.aborted) watch.error = error;
        ended.abort();
      },
    );
    return watch;
  }

  /** Answers requests, with as many commands as the size of the jobs requires. */
  async #serve(given: readonly Request[]): Promise<void> {
    const requests = [...given];
    const { signal } = this.#interrupted;
    try {
      if (isDateReplaced()) await this.#endFakeDelays();
      while (requests.length > 0) {
        const labels = requests.map(({ label }) => label);
        const filling = signal.aborted ? undefined : requests.findLast(({ fillsSlots }) => fillsSlots);
        const ahead =
          filling === undefined ? [] : this.#ahead.tokensAfter(filling.label, MAX_TAKE_COUNT - labels.length);
        const { jobs, hasMore, throttledMs } = await this.#claim([...labels, ...ahead], signal);
        // One message can answer this and the `add` of the job. Programs expect `add` to resolve before the job starts.
        await new Promise<void>(this.#link.defer);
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

  async #claim(labels: readonly string[], signal: AbortSignal): Promise<Claimed> {
    const { queue, queues } = this.#link;
    const { lockDuration, limiter, name } = this.#options;
    const watch = this.#watch?.lease === undefined ? null : this.#watch;
    if (watch !== null) this.#watch = null;
    const request: ClaimRequest = {
      queue,
      taker: watch?.taker ?? queues.environment.random.id(),
      labels,
      visibilityTimeoutMs: toLockMs(lockDuration),
      processedBy: name ? String(name) : undefined,
      rateLimit: limiter ? toRateLimit(limiter) : undefined,
    };
    try {
      const claimed = await this.#link.insist(async (machine) => {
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
      watch?.lease?.forget();
      return claimed;
    } catch (error) {
      void watch?.lease?.release();
      // A request without an answer can have got jobs.
      for (const i of labels.keys()) void queues.openJobs.leave({ queue, taker: takerOf(request.taker, i) });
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
