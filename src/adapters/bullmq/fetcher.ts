/**
 * Gets the jobs of one BullMQ worker. BullMQ asks for one job at a time, and waits in a separate call when it got none.
 * Requests of the same turn of the event loop share one command, and the cluster ends a wait with a notification.
 */

import type { JobJson, RateLimiterOptions } from "bullmq";
import { programTimeMs } from "../../base/async/clock.ts";
import { sleep, yieldToIo } from "../../base/async/wait.ts";
import { isMissingPayload } from "../../base/codec/payload.ts";
import { messageOf } from "../../base/errors.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import { finishOperation } from "../../features/queue/caller/batches.ts";
import { MAX_TAKE_COUNT } from "../../features/queue/machine/arguments.ts";
import type { JobRecordView } from "../../features/queue/machine/bullmq/commands.ts";
import type { TakeResponse } from "../../features/queue/machine/take.ts";
import { needsConfirmation, type OfTakenJob } from "../../features/queue/protocol.ts";
import { COUNTED_BY_CONSUMER } from "../../features/queue/records.ts";
import { collect } from "../../features/queue/worker/completions.ts";
import { toReason } from "../../features/queue/worker/failures.ts";
import { prepareStart, type UnstartedJob } from "../../features/queue/worker/take.ts";
import { type DrainState, TakeRequests } from "../../features/queue/worker/take-requests.ts";
import type { RateLimit } from "../../features/rate-limit/machine.ts";
import { MAX_TTL_MS, MIN_TTL_MS } from "../../transport/protocol/leases.ts";
import { JobsAhead, type ReceivedJob } from "./ahead.ts";
import type { Options } from "./base.ts";
import type { QueueLink } from "./connection.ts";
import { toJobJson } from "./translate.ts";

/** A job, or the time for which the rate limit lets none start. */
export interface Fetched {
  readonly job?: { readonly record: JobRecordView; readonly json: JobJson };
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
  readonly consumer: TakeRequests;
  readonly ended: AbortController;
  /**
   * True while BullMQ waits. It stops without a sign, for example after `pause(true)` or a `getNextJob` without a job.
   */
  isAwaited?: boolean;
  /** Set when jobs are available: the most to take. The next request then goes out in the name of this consumer. */
  share?: number;
  error?: unknown;
}

const DEFAULT_LOCK_MS = 30_000;
/** With `fakeTimers`, a worker reads `Date` at this interval, because it gets no sign when a test moves the time. */
const FAKE_TIME_INTERVAL_MS = 5;

export const toLockMs = (duration = DEFAULT_LOCK_MS): number => Math.min(Math.max(duration, MIN_TTL_MS), MAX_TTL_MS);

const toRateLimit = ({ max, duration }: RateLimiterOptions): RateLimit => ({
  limit: Math.min(Math.ceil(max), Number.MAX_SAFE_INTEGER),
  windowMs: Math.max(1, Math.floor(duration)),
});

export const toAttempt = (queue: string, { id, serial, taken }: JobRecordView): OfTakenJob => ({
  queue,
  id,
  serial,
  consumer: taken?.consumer ?? "",
  token: taken?.token ?? 0,
});

/** Converts a job for BullMQ. Returns an error message instead if its data is invalid. */
function toFetched({ job }: ReceivedJob): readonly [Fetched, dataProblem: string | null] {
  try {
    const record = { ...(job.record as JobRecordView), data: job.data };
    const json = toJobJson(record);
    // BullMQ stores the earlier stacks again with the next failure, so the job waits for them too.
    if (isMissingPayload(record.stack) && !record.stack.isLost) return [{ throttledMs: 0 }, "Its stack can't be read."];
    if (job.hasStalled) JSON.parse(json.data); // With invalid JSON, BullMQ would drop the job, and it would stall again.
    return [{ job: { record, json }, throttledMs: 0 }, null];
  } catch (error) {
    return [{ throttledMs: 0 }, messageOf(error)];
  }
}

export class Fetcher implements DrainState {
  /** Is kept only for one turn of the event loop, because `getNextJob` asks without waiting for a notification. */
  drained: DrainState["drained"] = null;
  readonly #link: QueueLink;
  readonly #options: Options;
  readonly #add: (request: Request, bytes: number) => void;
  readonly #ahead: JobsAhead;
  /** The number of requests in flight. */
  #open = 0;
  #wait: Wait | null = null;
  /** Aborted by `interrupt`, and then replaced. */
  #interrupted = new AbortController();

  /** @param countHeld returns the number of jobs that the worker has */
  constructor(link: QueueLink, options: Options, countHeld: () => number) {
    this.#ahead = new JobsAhead(link, Math.floor(options.concurrency ?? 1), () => countHeld() + this.#open);
    this.#link = link;
    this.#options = options;
    this.#add = collect((requests) => void this.#serve(requests), link.defer);
  }

  /** Whether a request for a job is in flight. */
  get isFetching(): boolean {
    return this.#open > 0;
  }

  /** Takes the next job, if one can start now. Waits while the cluster is unavailable. */
  fetch(label: string): Promise<Fetched> {
    return this.#request(label, false);
  }

  /** Like `fetch`, for a call of `moveToActive`, with which a worker also fills its free slots. */
  fetchForSlot(label: string): Promise<Fetched> {
    const isNew = this.#ahead.isNew(label);
    const job = isNew ? this.#ahead.take(label) : undefined;
    if (isNew && job === undefined && this.drained !== null) return Promise.resolve(this.drained);
    return this.#request(label, isNew, job);
  }

  async #request(label: string, fillsSlots: boolean, job?: ReceivedJob): Promise<Fetched> {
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
    for (const untilMs = clock.nowMs() + timeoutMs; !signal.aborted && clock.nowMs() < untilMs;) {
      await sleep(clock, this.#options.fakeTimers ? FAKE_TIME_INTERVAL_MS : untilMs - clock.nowMs(), signal);
      if (!signal.aborted && this.#options.fakeTimers) await this.#endFakeDelays();
    }
    wait.isAwaited = false;
    const hasJob = wait.share !== undefined && wait === this.#wait;
    if (hasJob) this.#ahead.expectNewToken();
    this.drained = null;
    if (wait.error === undefined) return hasJob;
    if (wait === this.#wait) this.#wait = null;
    throw wait.error;
  }

  /**
   * Ends the wait and the requests that got no response from the cluster, and gives back the jobs that were taken
   * ahead.
   */
  interrupt(): void {
    this.#ahead.giveBack();
    this.#ahead.expectNewToken();
    this.#interrupted.abort();
    this.#interrupted = new AbortController();
    this.#wait?.ended.abort();
    if (this.#wait?.share !== undefined) this.#link.queues.waits.decline(this.#wait.consumer.id);
    this.#wait = null;
  }

  #startWait(): Wait {
    const { queue, queues } = this.#link;
    const wait: Wait = { consumer: new TakeRequests(queues, queue, this), ended: new AbortController() };
    const { consumer, ended } = wait;
    consumer.wait(Math.min(this.#ahead.slots, MAX_TAKE_COUNT), ended.signal).then(
      (share) => {
        if (wait === this.#wait && !wait.isAwaited) this.#wait = null;
        if (wait === this.#wait) wait.share = share;
        else queues.waits.decline(consumer.id);
        ended.abort();
      },
      (error: unknown) => {
        if (!ended.signal.aborted) wait.error = error;
        ended.abort();
      },
    );
    return wait;
  }

  /** Serves requests, with as many commands as the size of the jobs requires. */
  async #serve(given: readonly Request[]): Promise<void> {
    const requests = [...given];
    const { signal } = this.#interrupted;
    try {
      if (this.#options.fakeTimers) await this.#endFakeDelays();
      while (requests.length > 0) {
        const labels = requests.map(({ label }) => label);
        const filling = signal.aborted ? undefined : requests.findLast(({ fillsSlots }) => fillsSlots);
        const { consumer, share } = this.#nextConsumer();
        const ahead =
          filling === undefined ? [] : this.#ahead.tokensAfter(filling.label, MAX_TAKE_COUNT - labels.length);
        const wanted = [...labels, ...ahead].slice(0, Math.max(share, labels.length));
        const { jobs: taken, hasMore, throttledMs } = await this.#take(consumer, wanted, signal);
        const jobs = taken.map((job) => ({ job, consumer: consumer.receive() }));
        // One message can carry the responses to this request and to the job's `add`. Programs expect `add` to resolve
        // before the job starts.
        await yieldToIo(this.#link);
        this.#link.defer(() => (this.drained = null));
        for (const [i, request] of requests.splice(0, jobs.length).entries())
          this.#deliver(jobs[i] as ReceivedJob, request);
        if (jobs.length > labels.length) this.#ahead.keep(jobs.slice(labels.length));
        if (signal.aborted) this.#ahead.giveBack();
        if (hasMore && !signal.aborted) continue;
        for (const { resolve } of requests.splice(0)) resolve({ throttledMs });
      }
    } catch (error) {
      for (const { resolve, reject } of requests) signal.aborted ? resolve({ throttledMs: 0 }) : reject(error);
    }
  }

  /** Returns the consumer for the next command, and the most jobs that it should take. Uses up a notification. */
  #nextConsumer(): { readonly consumer: TakeRequests; readonly share: number } {
    const wait = this.#wait;
    const { queue, queues } = this.#link;
    if (wait?.share === undefined)
      return { consumer: new TakeRequests(queues, queue, this), share: Number.POSITIVE_INFINITY };
    this.#wait = null;
    return { consumer: wait.consumer, share: wait.share };
  }

  /** Takes a job for each label, while jobs are available. Waits while the cluster is unavailable. */
  async #take(consumer: TakeRequests, labels: readonly string[], signal: AbortSignal): Promise<TakeResponse> {
    const { lockDuration, limiter, name } = this.#options;
    const terms = {
      labels,
      needsRecords: true,
      defaultAttempts: COUNTED_BY_CONSUMER,
      visibilityTimeoutMs: toLockMs(lockDuration),
      processedBy: name ? String(name) : undefined,
      throttle: limiter ? toRateLimit(limiter) : null,
    };
    try {
      const response = await this.#link.insist(
        () => consumer.ask(labels.length, { ...terms, at: programTimeMs() }),
        signal,
      );
      const outcomes = response.jobs.some(needsConfirmation) ? await consumer.confirm(response) : [];
      if (outcomes.every((outcome) => outcome === "extended")) return response;
      await consumer.returnUnanswered();
      return { ...response, jobs: [] };
    } catch (error) {
      void consumer.returnUnanswered();
      throw error;
    }
  }

  /** Gives a job to a request. If the job must not start, the request asks for another job. */
  #deliver(received: ReceivedJob, request: Request): void {
    const { queue, queues, closed } = this.#link;
    const { signal } = this.#interrupted;
    const [fetched, dataProblem] = toFetched(received);
    if (received.job.schedule === undefined && dataProblem === null && !received.job.needsProbe) {
      request.resolve(fetched);
      return;
    }
    prepareStart(queues, queue, this.#toUnstarted(received, dataProblem), () => !closed.aborted).then((mayStart) => {
      if (mayStart) request.resolve(fetched);
      else if (signal.aborted || closed.aborted) request.resolve({ throttledMs: 0 });
      else this.#add({ ...request, fillsSlots: false }, 0);
    }, request.reject);
  }

  #toUnstarted({ consumer, job }: ReceivedJob, dataProblem: string | null): UnstartedJob {
    const { queues, closed } = this.#link;
    const { id, serial, token, schedule, data, record } = job;
    const attempt = { ...consumer, id, serial, token };
    return {
      id,
      schedule,
      dataProblem,
      needsProbe: job.needsProbe === true,
      damage: isMissingPayload(data) ? data : isMissingPayload(record?.stack) ? record.stack : null,
      ended: closed,
      ends: {
        giveBack: (how) => queues.openJobs.giveBack({ ...consumer, ...how }),
        // Only BullMQ counts the attempts, and it never sees this job, so the job would otherwise return forever.
        nack: ({ delayMs, reason }) =>
          queues.machine(OWN_REQUEST).nack({ ...attempt, delayMs, reason: toReason(reason), isUnrecoverable: true }),
      },
    };
  }

  /**
   * Ends the delays that are over by a replaced `Date`. With Redis, the clock of the worker ends each delay, and tests
   * with fake timers rely on that. Otherwise only the cluster ends delays, so a wrong clock can't start a job early.
   */
  async #endFakeDelays(): Promise<void> {
    const due = { queue: this.#link.queue, dueUntil: programTimeMs() };
    await this.#link.insist(async (machine) => {
      const { ids } = await machine.ids({ ...due, state: "delayed", cursor: null, skip: 0, limit: 1 });
      if (ids.length === 0) return;
      await finishOperation(
        machine,
        due.queue,
        await machine.sweep({ ...due, action: "promote", states: ["delayed"] }),
      );
    });
  }
}
