/**
 * Counts the calls of the functions of workers, as a program would. It does not trust the numbers of attempts that the
 * cluster stores, because a job that is given back by mistake keeps its number.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type {
  BatchFunction,
  BatchJob,
  Job,
  Queue,
  QueueWorker,
  WorkBatchOptions,
  WorkOptions,
} from "../../../../src/client.ts";
import { joinNames } from "../../../../src/features/shared/checks.ts";
import type { Worker } from "../../workload.ts";
import type { FeatureContext } from "./feature.ts";

/** One call of a function. */
interface Start {
  /** True if the function has called `moveToDelayed` or `waitForChildren`. */
  isDelayed: boolean;
  /** Returns true if the function's worker or client is closing, and is allowed to give the job back. */
  mayBeReleased(): boolean;
}

/** Counts a start for each job, and calls the function. */
type Observe = (jobs: readonly BatchJob<unknown>[], call: () => unknown) => Promise<unknown>;

class CountedJob {
  readonly starts: Start[] = [];
  /** The number of times that a client has added, replaced or retried the job. Each time grants all attempts. */
  rounds = 0;
  attempts = 0;
  failures = 0;
}

export class StartCounter {
  readonly #context: FeatureContext;
  /** By `joinNames` of the queue and the id. */
  readonly #jobs = new Map<string, CountedJob>();

  constructor(context: FeatureContext) {
    this.#context = context;
    context.transitions.on((_, emitted) => {
      for (const { queue, id, type } of emitted) {
        const job = this.#getJob(queue, id);
        if (type === "added" || type === "replaced" || type === "retried") job.rounds++;
        if (type === "attempt-failed") job.failures++;
      }
    });
  }

  /** Calls `queue.work`, and checks each start of the function. */
  work<T>(worker: Worker, queue: Queue<T>, run: (job: Job<T>) => unknown, options: WorkOptions<T>): QueueWorker {
    return this.#start(worker, queue.name, (observe) => queue.work((job) => observe([job], () => run(job)), options));
  }

  /** Like `work`, for `queue.workBatch`. */
  workBatch<T>(worker: Worker, queue: Queue<T>, run: BatchFunction<T>, options: WorkBatchOptions<T>): QueueWorker {
    return this.#start(worker, queue.name, (observe) =>
      queue.workBatch((jobs, context) => observe(jobs, () => run(jobs, context)), options),
    );
  }

  #start({ client }: Worker, queue: string, startWorker: (observe: Observe) => QueueWorker): QueueWorker {
    let [isClosing, hasTimeLimit] = [false, false];
    const isInterrupting = (): boolean => hasTimeLimit || client["queueContext"].openJobs.isClosing;
    const running = startWorker(async (jobs, call) => {
      let mayBeReleased = isInterrupting;
      for (const job of jobs) {
        const start: Start = { isDelayed: false, mayBeReleased: () => mayBeReleased() };
        this.#count(queue, job, start);
        observeDelays(job, start);
      }
      try {
        const result = await call();
        mayBeReleased = () => isClosing || client.work.closing.aborted; // The result might wait for capacity.
        return result;
      } catch (error) {
        if (!isInterrupting()) mayBeReleased = () => false;
        throw error;
      }
    });
    const close = running.close.bind(running);
    running.close = (given) => {
      [isClosing, hasTimeLimit] = [true, given?.timeoutMs !== undefined];
      return close(given);
    };
    return running;
  }

  #count(queue: string, { id, maxAttempts }: BatchJob<unknown>, start: Start): void {
    const job = this.#getJob(queue, id);
    job.attempts = Math.max(job.attempts, maxAttempts);
    const { starts, rounds, attempts, failures } = job;
    const repeats = Math.min(failures, rounds * (attempts - 1));
    const uncounted = starts.filter((one) => one.isDelayed || (attempts > 1 && one.mayBeReleased())).length;
    if (starts.push(start) <= rounds + repeats + uncounted) return;
    const causes = `${failures} failed attempts and ${uncounted} delays or closes`;
    const detail = `job ${id} of ${queue} with ${rounds * attempts} attempts starts ${starts.length} times, after ${causes}`;
    this.#context.report("starts-bounded", detail);
  }

  #getJob(queue: string, id: string): CountedJob {
    const job = this.#jobs.get(joinNames(queue, id)) ?? new CountedJob();
    this.#jobs.set(joinNames(queue, id), job);
    return job;
  }
}

function observeDelays(job: BatchJob<unknown>, start: Start): void {
  const observe =
    <Arg>(delay: (arg: Arg) => Promise<void>) =>
    (arg: Arg): Promise<void> => {
      start.isDelayed = true;
      return delay.call(job, arg).catch((error: unknown) => {
        if (hasCode(error, "QUOTA_EXCEEDED")) start.isDelayed = false;
        throw error;
      });
    };
  Object.assign(job, {
    moveToDelayed: observe(job.moveToDelayed),
    waitForChildren: observe(job.waitForChildren),
  });
}
