/**
 * Asks the cluster for the jobs of several calls of `take`, with one command and one notification for all. Calls share a
 * taker if they begin in the same turn, or while it waits for a notification. So a call never waits for another's answer
 * before its own request is sent, and needs no request while the queue is empty.
 */

import { abortedError, closedError } from "../../client/errors.ts";
import type { LeaseHandle } from "../../client/lease.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { isAborted, onAbort, sleep } from "../../platform/runtime/abort.ts";
import { runSoon } from "../../platform/runtime/clock.ts";
import { joinNames } from "../shared/checks.ts";
import { translateRejections } from "../shared/rejections.ts";
import { nextChange } from "../shared/watch-state.ts";
import { MAX_TAKE_COUNT } from "./arguments.ts";
import { type QueueClientOptions, TakenJob, warnOfQueue } from "./job.ts";
import { type AssignedJob, needsConfirmation, type OfTaker, type TakeOptions, takerOf } from "./records.ts";
import type { TakeAnswer } from "./take.ts";

/** The loss of the lease only costs the position among the waiting workers, so it can be short. */
const WAITING_TTL_MS = 5_000;
/** The part of `visibilityTimeoutMs` that a confirmation may take. The rest is for returning the job in time. */
const CONFIRMATION_SHARE = 0.8;

const LAST_ATTEMPT =
  "gets its last attempt, and an earlier one was not acknowledged in time. Check whether it ends or blocks its process.";

/**
 * A job that ends its process makes all other jobs there stall too. So a taker requests no further job while the last
 * attempt of a stalled job runs. A single crash, with `attempts: 1`, is not a reason to slow down.
 */
const runsAlone = ({ hasStalled, isLast, attempt }: AssignedJob): boolean => hasStalled && isLast && attempt > 2;

type Options = TakeOptions & Pick<OfTaker, "queue">;

interface Call {
  resolve(job: TakenJob<unknown>): void;
  reject(error: unknown): void;
  readonly removeListener: (() => void) | undefined;
}

/** Waits for a job, attached to the lease of the client. The job itself has a deadline instead. */
export function takeJob<T>(client: QueueClientOptions, options: Options, signal?: AbortSignal): Promise<TakenJob<T>> {
  if (isAborted(signal)) return Promise.reject(abortedError(signal));
  const key = joinNames(options.queue, `${options.visibilityTimeoutMs} ${options.maxAttempts}`);
  const taker = client.openJobs.takers.get(key) ?? new Taker(client, options, key);
  return taker.add(signal) as Promise<TakenJob<T>>;
}

class Taker {
  readonly #client: QueueClientOptions;
  readonly #options: Options;
  readonly #key: string;
  /** The same for all attempts, so that no job is lost with an answer. */
  readonly #id: string;
  /** The oldest first. */
  readonly #calls = new Set<Call>();
  readonly #ended = new AbortController();
  /** The number of jobs that it has received. */
  #received = 0;
  /** The number of further jobs that the cluster may have assigned to it. */
  #unanswered = 0;

  constructor(client: QueueClientOptions, options: Options, key: string) {
    this.#client = client;
    this.#options = options;
    this.#key = key;
    this.#id = client.environment.random.id();
    client.openJobs.holders.add(this);
    this.#setOpen(true);
    runSoon(() => void this.#run());
  }

  add(signal: AbortSignal | undefined): Promise<TakenJob<unknown>> {
    return new Promise((resolve, reject) => {
      const call: Call = {
        resolve,
        reject,
        removeListener: signal && onAbort(signal, () => this.#abort(call, signal)),
      };
      this.#calls.add(call);
      if (this.#calls.size === MAX_TAKE_COUNT) this.#setOpen(false);
    });
  }

  /** Rejects all calls, and returns the jobs that the cluster may have assigned for them. */
  release(error: unknown = closedError()): void {
    if (!this.#leave()) return;
    this.#ended.abort(error);
    for (const call of this.#calls) this.#remove(call).reject(error);
    void this.#returnUnanswered();
  }

  #abort(call: Call, signal: AbortSignal): void {
    const error = abortedError(signal);
    this.#remove(call).reject(error);
    if (this.#calls.size === 0) this.release(error);
  }

  async #run(): Promise<void> {
    const { leases } = this.#client;
    const options = { ttlMs: Math.min(leases.defaultTtlMs, WAITING_TTL_MS), signal: this.#ended.signal, wait: true };
    try {
      const { lease } = await leases.acquire(options, (lease, ended) => this.#serve(lease, ended));
      void lease.release();
    } catch (error) {
      this.release(error);
    }
  }

  /** Asks for jobs until all calls have one. */
  async #serve(lease: LeaseHandle, ended: AbortSignal): Promise<void> {
    const { environment, machine } = this.#client;
    const { visibilityTimeoutMs } = this.#options;
    while (this.#calls.size > 0) {
      this.#setOpen(false);
      const askedMs = environment.clock.nowMs();
      const { jobs, isIdle, revision } = await this.#ask(this.#calls.size, lease, ended);
      this.#ended.signal.throwIfAborted();
      this.#unanswered = jobs.length;
      const answeredMs = environment.clock.nowMs();
      const isLate = answeredMs - askedMs >= visibilityTimeoutMs / 2;
      const mustConfirm = jobs.some((job) => isLate || needsConfirmation(job));
      if (mustConfirm && !(await this.#confirm(jobs))) continue;
      const [first] = this.#deliver(jobs, mustConfirm ? answeredMs : askedMs);
      if (this.#calls.size === 0) {
        this.#leave();
        if (!isIdle) lease.forget();
      } else if (isIdle) {
        this.#setOpen(this.#calls.size < MAX_TAKE_COUNT);
        // The change only says that jobs wait. Another taker may get them first.
        await nextChange(machine(), joinNames(this.#options.queue, this.#id), revision, ended);
      } else if (jobs.some(runsAlone)) {
        this.#setOpen(this.#calls.size < MAX_TAKE_COUNT);
        await sleep(environment.clock, visibilityTimeoutMs, first?.signal, ended);
      }
    }
  }

  /** Extends jobs before they start. If that does not succeed in time, gives them back, and returns false. */
  async #confirm(jobs: readonly AssignedJob[]): Promise<boolean> {
    const { environment, machine } = this.#client;
    const { queue, visibilityTimeoutMs } = this.#options;
    const options = { timeoutMs: visibilityTimeoutMs * CONFIRMATION_SHARE, signal: this.#ended.signal };
    const deadlineMs = environment.clock.nowMs() + options.timeoutMs;
    const extensions = jobs.map(({ id, token, hasStalled, isLast }, i) => {
      // If the job ends this process too, no worker is left to report its failure.
      if (hasStalled && isLast) warnOfQueue(environment, "job-stalled", queue, `Job "${id}" ${LAST_ATTEMPT}`);
      return machine()
        .extend({ ...this.#takerOf(this.#received + i), id, token }, options)
        .catch(() => false);
    });
    const isConfirmed = (await Promise.all(extensions)).every(Boolean);
    this.#ended.signal.throwIfAborted();
    if (isConfirmed && environment.clock.nowMs() <= deadlineMs) return true;
    const text = `Jobs can't start, because the cluster's answers are too slow for a \`visibilityTimeoutMs\` of ${visibilityTimeoutMs}.`;
    warnOfQueue(environment, "worker-too-slow", queue, `${text} Raise it, or check the network and the event loop.`);
    await this.#returnUnanswered(); // Lets faster clients take them first.
    return false;
  }

  async #ask(wanted: number, lease: LeaseHandle, signal: AbortSignal): Promise<TakeAnswer> {
    const { machine, openJobs } = this.#client;
    const before = this.#unanswered;
    const count = Math.max(wanted, before);
    const request = { ...this.#options, taker: this.#id, client: openJobs.clientId, first: this.#received, count };
    this.#unanswered = count;
    try {
      return await translateRejections(machine().take({ ...request, wait: true }, { lease, signal }));
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      this.#unanswered = before;
      void this.#returnUnanswered(); // Otherwise each further request would have to ask for as many.
      if (count > 1) return this.#ask(1, lease, signal);
      // Even the reserve of the quota is used up. Jobs that end make room.
      throw new ConclaveError("BUSY", error.message, { cause: error });
    }
  }

  #deliver(jobs: readonly AssignedJob[], requestedMs: number): TakenJob<unknown>[] {
    const delivered: TakenJob<unknown>[] = [];
    for (const call of this.#calls) {
      const job = jobs[jobs.length - this.#unanswered];
      if (job === undefined) break;
      this.#unanswered--;
      const taker = this.#takerOf(this.#received++);
      const taken = new TakenJob(this.#client, taker, job, this.#options, requestedMs);
      delivered.push(taken);
      this.#remove(call).resolve(taken);
    }
    void this.#returnUnanswered(); // Their calls were aborted.
    return delivered;
  }

  /** The last first, because each returns to the front of the queue. */
  #returnUnanswered(): Promise<unknown> {
    const length = this.#unanswered;
    this.#received += length;
    this.#unanswered = 0;
    const takers = Array.from({ length }, (_, i) => this.#takerOf(this.#received - 1 - i));
    return Promise.all(takers.map((taker) => this.#client.openJobs.leave(taker)));
  }

  #takerOf(number: number): OfTaker {
    return { queue: this.#options.queue, taker: takerOf(this.#id, number) };
  }

  #remove(call: Call): Call {
    this.#calls.delete(call);
    call.removeListener?.();
    return call;
  }

  /** Returns false if it has ended before. */
  #leave(): boolean {
    this.#setOpen(false);
    return this.#client.openJobs.holders.delete(this);
  }

  /** Sets whether new calls are added to this taker. */
  #setOpen(isOpen: boolean): void {
    const { takers } = this.#client.openJobs;
    if (isOpen) takers.set(this.#key, this);
    else if (takers.get(this.#key) === this) takers.delete(this.#key);
  }
}
