/**
 * Fetches jobs from the cluster for calls of `take`. Several calls share one `Consumer`, which needs only one command
 * and one notification for all of them.
 *
 * A call joins a consumer that has not sent its request yet, or that waits for a notification. It never joins a
 * consumer whose request is in flight, because it would have to wait for that response. While the queue is empty, a new
 * call needs no request at all.
 */

import { isAborted, onAbort } from "../../../base/async/abort.ts";
import { runSoon } from "../../../base/async/clock.ts";
import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { sleep } from "../../../base/async/wait.ts";
import { abortedError } from "../../../base/errors.ts";
import { closedError } from "../../../client/errors.ts";
import { joinNames } from "../../shared/checks.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import { MAX_TAKE_COUNT } from "../machine/arguments.ts";
import type { TakeResponse } from "../machine/take.ts";
import { type AssignedJob, needsConfirmation, type OfConsumer } from "../protocol.ts";
import type { TakeTerms } from "../records.ts";
import { type DrainState, TakeRequests } from "./take-requests.ts";
import { TakenJob, type Taker } from "./taken-job.ts";

/** The fraction of `visibilityTimeoutMs` that `#confirm` may take. The rest is left for giving the job back. */
const CONFIRMATION_SHARE = 0.8;

/**
 * Returns true if the consumer should ask for no other job while this job runs. That is the case for the final attempt
 * of a job that might keep crashing its process, because the crash would cost other jobs an attempt too. One crash of a
 * job with `attempts: 2` is not enough evidence.
 */
const runsAlone = ({ hasStalled, isLast, attempt }: AssignedJob): boolean => hasStalled && isLast && attempt > 2;

/** The queue object through which a call of `take` is made. */
export interface Caller extends DrainState, Taker {
  readonly options: TakeTerms & Pick<OfConsumer, "queue">;
  /** The largest number of calls that have shared a consumer, which is usually the `concurrency` of a worker. */
  maxCalls: number;
  /** True if jobs can wait after their delivery, so that the caller confirms their starts. See `needsConfirmation`. */
  readonly leavesConfirmation?: boolean;
}

interface Call {
  /** Each call has its own, because calls of different queue objects can share a consumer. */
  readonly taker: Taker;
  resolve(job: TakenJob<unknown>): void;
  reject(error: unknown): void;
  readonly removeListener: (() => void) | undefined;
}

/** Waits for a job, and takes it. */
export function takeJob<T>(client: QueueClientOptions, caller: Caller, signal?: AbortSignal): Promise<TakenJob<T>> {
  if (isAborted(signal)) return Promise.reject(abortedError(signal));
  const { queue, visibilityTimeoutMs, defaultAttempts } = caller.options;
  const key = joinNames(queue, `${visibilityTimeoutMs} ${defaultAttempts} ${caller.leavesConfirmation}`);
  const consumer = client.openJobs.consumers.get(key) ?? new Consumer(client, key, caller);
  return consumer.add(caller, signal) as Promise<TakenJob<T>>;
}

class Consumer {
  readonly #client: QueueClientOptions;
  readonly #key: string;
  readonly #caller: Caller;
  readonly #requests: TakeRequests;
  /** The calls of `take` that have no job yet, the oldest first. */
  readonly #calls = new Set<Call>();
  readonly #ended = new AbortController();

  constructor(client: QueueClientOptions, key: string, caller: Caller) {
    this.#client = client;
    this.#key = key;
    this.#caller = caller;
    this.#requests = new TakeRequests(client, caller.options.queue, caller);
    client.openJobs.holders.add(this);
    this.#setOpen(true);
    runSoon(() => void this.#run());
  }

  add(taker: Taker, signal: AbortSignal | undefined): Promise<TakenJob<unknown>> {
    return new Promise((resolve, reject) => {
      const removeListener = signal && onAbort(signal, () => this.#abort(call, signal));
      const call: Call = { taker, resolve, reject, removeListener };
      this.#calls.add(call);
      this.#caller.maxCalls = Math.max(this.#caller.maxCalls, this.#calls.size);
      if (this.#calls.size === MAX_TAKE_COUNT) this.#setOpen(false);
    });
  }

  /** Rejects all calls, and returns the jobs that the cluster might have assigned for them. */
  release(error: unknown = closedError()): void {
    if (!this.#leave()) return;
    this.#ended.abort(error);
    for (const call of this.#calls) this.#remove(call).reject(error);
    void this.#requests.returnUnanswered();
  }

  #abort(call: Call, signal: AbortSignal): void {
    const error = abortedError(signal);
    this.#remove(call).reject(error);
    if (this.#calls.size === 0) this.release(error);
  }

  async #run(): Promise<void> {
    const { environment, openJobs } = this.#client;
    try {
      if (openJobs.isClosing) throw closedError();
      await retryUntilAvailable(environment, () => this.#serve(), this.#ended.signal);
    } catch (error) {
      this.release(error);
    }
  }

  /** Asks for jobs until all calls have one. */
  async #serve(): Promise<void> {
    const { environment } = this.#client;
    const { options, leavesConfirmation } = this.#caller;
    const { visibilityTimeoutMs } = options;
    const { signal } = this.#ended;
    for (let { mustWait } = this.#requests; this.#calls.size > 0;) {
      const share = mustWait ? await this.#wait() : Number.POSITIVE_INFINITY;
      signal.throwIfAborted();
      this.#setOpen(false);
      const askedMs = environment.clock.nowMs();
      const response = await this.#requests.ask(Math.min(this.#calls.size, share), options, { signal });
      signal.throwIfAborted();
      const { jobs, hasMore, revision } = response;
      const respondedMs = environment.clock.nowMs();
      const isLate = respondedMs - askedMs >= visibilityTimeoutMs / 2;
      const mustConfirm = jobs.some((job) => isLate || (!leavesConfirmation && needsConfirmation(job)));
      if (mustConfirm && !(await this.#confirm(response))) continue;
      const [first] = this.#deliver(jobs, mustConfirm ? respondedMs : askedMs, revision);
      mustWait = !hasMore || jobs.length >= share;
      if (this.#calls.size === 0) this.#leave();
      else if (jobs.some(runsAlone)) {
        this.#setOpen(this.#calls.size < MAX_TAKE_COUNT);
        await sleep(environment.clock, visibilityTimeoutMs, first?.ended, signal);
      }
    }
  }

  #wait(): Promise<number> {
    const count = this.#caller.maxCalls; // Further calls can join during the wait.
    this.#setOpen(this.#calls.size < MAX_TAKE_COUNT);
    return this.#requests.wait(count, this.#ended.signal);
  }

  /**
   * Confirms the start of jobs by extending them, see `needsConfirmation`. If that does not succeed in time, gives the
   * jobs back, and returns false. A cancelled job is delivered with its signal aborted, and `takeNext` gives it back.
   */
  async #confirm(response: TakeResponse): Promise<boolean> {
    const { environment, openJobs } = this.#client;
    const { queue, visibilityTimeoutMs } = this.#caller.options;
    const options = { timeoutMs: visibilityTimeoutMs * CONFIRMATION_SHARE, signal: this.#ended.signal };
    const deadlineMs = environment.clock.nowMs() + options.timeoutMs;
    const outcomes = await this.#requests.confirm(response, options);
    for (const [i, { token }] of response.jobs.entries()) {
      if (outcomes[i] === "cancelled") openJobs.cancellations.cancel(token, response.revision);
    }
    this.#ended.signal.throwIfAborted();
    if (!outcomes.includes("lost") && environment.clock.nowMs() <= deadlineMs) return true;
    const text = `Jobs can't start, because the cluster responds too slowly for a \`visibilityTimeoutMs\` of ${visibilityTimeoutMs}.`;
    warnOfQueue(environment, "worker-too-slow", queue, `${text} Raise it, or check the network and the event loop.`);
    await this.#requests.returnUnanswered(); // Gives faster clients a chance to take the jobs.
    return false;
  }

  #deliver(jobs: readonly AssignedJob[], requestedMs: number, revision: number): TakenJob<unknown>[] {
    const request = { ...this.#caller.options, requestedMs, revision };
    const delivered: TakenJob<unknown>[] = [];
    for (const call of this.#calls) {
      const job = jobs[delivered.length];
      if (job === undefined) break;
      const taken = new TakenJob(this.#client, this.#requests.receive(), job, request, call.taker);
      delivered.push(taken);
      this.#remove(call).resolve(taken);
    }
    void this.#requests.returnUnanswered(); // Any remaining jobs were meant for calls that have been aborted.
    return delivered;
  }

  #remove(call: Call): Call {
    this.#calls.delete(call);
    call.removeListener?.();
    return call;
  }

  /** Unregisters this consumer from its client. Returns false if it was already unregistered. */
  #leave(): boolean {
    this.#setOpen(false);
    return this.#client.openJobs.holders.delete(this);
  }

  /** Sets whether new calls are added to this consumer. */
  #setOpen(isOpen: boolean): void {
    const { consumers } = this.#client.openJobs;
    if (isOpen) consumers.set(this.#key, this);
    else if (consumers.get(this.#key) === this) consumers.delete(this.#key);
  }
}
