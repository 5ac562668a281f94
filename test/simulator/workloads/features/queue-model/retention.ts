/** Checks that finished jobs are kept as their own options say, whatever other jobs and the memory do. */

import type { JobCounts, JobResponse } from "../../../../../src/features/queue/machine/queries.ts";
import type { KeepJobs } from "../../../../../src/features/queue/records.ts";
import type { FeatureContext } from "../feature.ts";
import type { MachineReader } from "../log-observer.ts";
import type { ModelJob } from "./model-job.ts";

const NO_LIMIT = Number.POSITIVE_INFINITY;

/** Returns undefined for the default retention. A run is too short to reach its limits. */
const keepOf = ({ state, options }: ModelJob): KeepJobs | undefined =>
  state === "completed" ? options.removeOnComplete : options.removeOnFail;

/** Jobs count toward one limit if they have the same queue, the same state and equal limits. */
const listOf = (job: ModelJob): string => [job.queue, job.state, keepOf(job)?.count, keepOf(job)?.ageMs].join();

export class Retention {
  /** The finished jobs that are kept, in the order of their ends. */
  readonly jobs = new Set<ModelJob>();
  readonly #context: FeatureContext;
  /** The failed jobs that were deleted because memory was short. */
  readonly #evicted: ModelJob[] = [];

  constructor(context: FeatureContext) {
    this.#context = context;
  }

  /** Called when a job has finished. */
  add(job: ModelJob): void {
    this.jobs.add(job);
    const keep = keepOf(job);
    if (keep === undefined || (keep.count ?? keep.ageMs) === undefined) return;
    const name = listOf(job);
    const list = [...this.jobs].filter((one) => keepOf(one) !== undefined && listOf(one) === name);
    for (const [i, one] of list.entries()) {
      if (list.length - i > (keep.count ?? NO_LIMIT) || this.#isExpired(one)) this.#drop(one);
    }
  }

  delete(job: ModelJob): void {
    this.jobs.delete(job);
  }

  /** Called after each command. Follows the machine where it is allowed to drop jobs. */
  check(queue: string, counts: JobCounts, machine: MachineReader): void {
    const { report, count, queueSizes } = this.#context;
    for (const state of ["completed", "failed"] as const) {
      const kept = [...this.jobs].filter((job) => job.queue === queue && job.state === state);
      if (kept.length === counts[state]) continue;
      const isGone = ({ id }: ModelJob) => (machine.query("job", { queue, id }) as JobResponse).job?.data === undefined;
      const gone = kept.filter(isGone);
      const extra = counts[state] - kept.length + gone.length;
      if (extra !== 0) report("jobs-kept", `${queue} keeps ${extra} ${state} jobs beyond their limits`);
      for (const job of gone) {
        const keep = keepOf(job);
        if (keep === undefined ? queueSizes.historyBytes === NO_LIMIT : !this.#isExpired(job)) {
          report("jobs-kept", `the ${state} job ${job.id} is deleted in spite of ${JSON.stringify(keep)}`);
        }
        if (keep === undefined) count("jobsEvicted");
        if (keep === undefined && state === "failed") this.#evicted.push(job);
        this.#drop(job);
      }
    }
    this.#checkWarnings(queue);
  }

  #checkWarnings(queue: string): void {
    const { log, report } = this.#context;
    const warnings = log.warnings.filter((one) => one.type === "failed-jobs-evicted" && one.queue === queue);
    const reported = warnings.reduce((sum, { count }) => sum + count, 0);
    const evicted = this.#evicted.filter((job) => job.queue === queue).length;
    if (reported !== evicted)
      report("jobs-kept", `${queue} has lost ${evicted} failed jobs, and warned of ${reported}`);
  }

  #isExpired(job: ModelJob): boolean {
    return this.#context.log.elapsedMs - (job.end?.atMs ?? 0) >= (keepOf(job)?.ageMs ?? NO_LIMIT);
  }

  #drop(job: ModelJob): void {
    this.jobs.delete(job);
    job.state = "removed";
  }
}
