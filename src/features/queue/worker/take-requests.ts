/** Sends the commands with which one consumer gets its jobs. Conclave's workers and those of BullMQ both use it. */

import type { ClientEnvironment } from "../../../base/environment.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import type { CallOptions } from "../../../client/options.ts";
import { translateRejections } from "../../shared/rejections.ts";
import { describeHold } from "../capacity.ts";
import { type QueueClientOptions, warnOfQueue } from "../context.ts";
import type { TakeRequest, TakeResponse } from "../machine/take.ts";
import { type AssignedJob, consumerOf, type OfConsumer } from "../protocol.ts";

const LAST_ATTEMPT =
  "gets its last attempt, and an earlier one was not acknowledged in time. Check whether the job crashes or blocks its process.";
const WARNING_PAUSE_MS = 3_600_000;

type Terms = Omit<TakeRequest, "queue" | "consumer" | "first" | "count" | "process">;

/**
 * The state of the one rule that avoids requests which would only waste a log entry: after a response that leaves no
 * job, a worker waits for a notification before it asks again. An acknowledgement ends that state, because the next
 * request shares its log entry.
 */
export interface DrainState {
  /** The most recent response, if it has left no job. */
  drained: Pick<TakeResponse, "throttledMs"> | null;
  /** The local time until which a held-back queue causes no further warning. */
  quietUntilMs?: number;
}

/** Warns before the job starts, because no worker can report the failure if the job crashes this process too. */
export function warnIfLastAfterStall(environment: ClientEnvironment, queue: string, job: AssignedJob): void {
  if (job.hasStalled && job.isLast) warnOfQueue(environment, "job-stalled", queue, `Job "${job.id}" ${LAST_ATTEMPT}`);
}

export class TakeRequests {
  /** Stays the same when a request is repeated, so that the cluster returns the jobs of a lost response again. */
  readonly id: string;
  readonly #client: QueueClientOptions;
  readonly #queue: string;
  readonly #supply: DrainState;
  /** The number of jobs that this consumer has delivered or given back. It is also the number of its next job. */
  #received = 0;
  /** The number of jobs that the cluster might have assigned to this consumer, and that no call has received yet. */
  #unanswered = 0;

  constructor(client: QueueClientOptions, queue: string, supply: DrainState) {
    this.id = client.environment.random.id();
    this.#client = client;
    this.#queue = queue;
    this.#supply = supply;
  }

  /**
   * See `DrainState`. A request without a response is always repeated, because the cluster might have assigned jobs.
   */
  get mustWait(): boolean {
    return this.#supply.drained !== null && this.#unanswered === 0;
  }

  /**
   * Waits for a notification, and returns the maximum number of jobs to request. Another consumer might still get them
   * first.
   */
  wait(count: number, signal: AbortSignal): Promise<number> {
    return this.#client.waits.wait({ queue: this.#queue, consumer: this.id, count }, signal);
  }

  /**
   * Sends one request for jobs, which is idempotent. Afterwards, call `receive` for each job that is used, and then
   * `returnUnanswered`.
   */
  async ask(wanted: number, terms: Terms, options: CallOptions = {}): Promise<TakeResponse> {
    const count = Math.max(wanted, this.#unanswered);
    const { processName: process, clock } = this.#client.environment;
    const request = { ...terms, queue: this.#queue, consumer: this.id, first: this.#received, count, process };
    this.#unanswered = count;
    const response = await translateRejections(this.#client.machine().take(request, { ...OWN_REQUEST, ...options }));
    const { jobs, hasMore, hold, throttledMs } = response;
    this.#unanswered = jobs.length;
    this.#supply.drained = hasMore ? null : { throttledMs };
    if (hold !== null && clock.nowMs() >= (this.#supply.quietUntilMs ?? 0)) {
      this.#supply.quietUntilMs = clock.nowMs() + WARNING_PAUSE_MS;
      warnOfQueue(this.#client.environment, "queue-held-back", this.#queue, describeHold(hold));
    }
    return response;
  }

  /** Confirms the start of jobs by extending them, see `needsConfirmation`. A job without a response counts as lost. */
  confirm({ jobs }: TakeResponse, options: CallOptions = {}): Promise<("extended" | "cancelled" | "lost")[]> {
    const { environment, machine } = this.#client;
    const extensions = jobs.map((job, i) => {
      const { id, token } = job;
      warnIfLastAfterStall(environment, this.#queue, job);
      const extending = machine().extend({ ...this.#consumerOf(this.#received + i), id, token }, options);
      return extending.catch(() => "lost" as const);
    });
    return Promise.all(extensions);
  }

  /**
   * Hands the next job of the response to the caller, which has to end its attempt. Returns the consumer of that job.
   */
  receive(): OfConsumer {
    this.#unanswered--;
    return this.#consumerOf(this.#received++);
  }

  /**
   * Gives back the jobs that no call has received. The last job goes first, because each returns to the front of its
   * group, and this keeps their order.
   */
  returnUnanswered(): Promise<unknown> {
    const length = this.#unanswered;
    this.#received += length;
    this.#unanswered = 0;
    const consumers = Array.from({ length }, (_, i) => this.#consumerOf(this.#received - 1 - i));
    return Promise.all(consumers.map((consumer) => this.#client.openJobs.giveBack(consumer)));
  }

  #consumerOf(number: number): OfConsumer {
    return { queue: this.#queue, consumer: consumerOf(this.id, number) };
  }
}
