/** The rules of `retry` and `retryAll`. */

import type { OperationStatus, SweepRequest } from "../../../../../src/features/queue/machine/operation-records.ts";
import type { FeatureContext } from "../feature.ts";
import type { ModelJobs } from "./jobs.ts";
import { failedChildrenOf, groupOf, type ModelJob } from "./model-job.ts";
import type { LoggedTransition } from "./transition-log.ts";

/** A job that had failed when a call of `retryAll` began. */
interface Candidate {
  readonly job: ModelJob;
  readonly end: ModelJob["end"];
  /** True if an earlier command of the call might have skipped the job, because it could not be retried then. */
  mayBeSkipped: boolean;
}

/**
 * Returns the descendants whose failure has made a job fail, or the job itself. Some of them might have been removed.
 */
function causesOf(job: ModelJob): ModelJob[] {
  const failed = job.state === "failed" ? failedChildrenOf(job) : [];
  return failed.length === 0 ? [job] : failed.flatMap(causesOf);
}

/** Returns true if a job has failed because it was cancelled, or if that is true of a job that waits for it. */
function wasCancelled({ state, end, parent }: ModelJob): boolean {
  if (state === "removed" || state === "completed") return false;
  return (state === "failed" && end?.cause === "cancelled") || (parent !== null && wasCancelled(parent));
}

export class Retries {
  readonly #context: FeatureContext;
  readonly #jobs: ModelJobs;
  /** The candidates that each call of `retryAll` has left, and the number of its retried jobs, by its id. */
  readonly #calls = new Map<string, { readonly candidates: Candidate[]; count: number }>();

  constructor(context: FeatureContext, jobs: ModelJobs) {
    this.#context = context;
    this.#jobs = jobs;
  }

  /** Returns the result of `retry`, or the code of its error. */
  retry(job: ModelJob): boolean | "JOB_NOT_FOUND" {
    const causes = this.#plan(job);
    if (causes === "JOB_NOT_FOUND") return causes;
    for (const cause of causes) this.#addAgain(cause);
    return causes.length > 0;
  }

  beginRetryAll(id: string, request: SweepRequest): void {
    this.#calls.set(id, { candidates: this.#select(request), count: 0 });
  }

  /**
   * Follows one command of `retryAll`. It can stop after any job, but must keep the order of the failures. Returns the
   * number of jobs that the call has retried, or undefined for another operation.
   */
  retryAll({ id, count: retried, isDone }: OperationStatus, emitted: readonly LoggedTransition[]): number | undefined {
    const call = this.#calls.get(id);
    if (call === undefined) return undefined;
    let { candidates, count } = call;
    while (candidates.length > 0 && (count < retried || isDone)) {
      const candidate = candidates.shift() as Candidate;
      const causes = this.#planCandidate(candidate);
      if (candidate.mayBeSkipped && !emitted.some(({ id }) => id === causes[0]?.id)) continue;
      for (const cause of causes) count += this.#addAgain(cause);
    }
    if (isDone) return count;
    this.#context.count("retriesContinued");
    call.count = count;
    for (const candidate of candidates) {
      if (this.#planCandidate(candidate).length > 0) break;
      candidate.mayBeSkipped = true;
    }
    return count;
  }

  #select({ queue, group }: SweepRequest): Candidate[] {
    return [...this.#jobs.retention.jobs]
      .filter((job) => job.queue === queue && job.state === "failed" && (group ?? groupOf(job)) === groupOf(job))
      .map((job) => ({ job, end: job.end, mayBeSkipped: false }));
  }

  #planCandidate({ job, end }: Candidate): ModelJob[] {
    const causes = job.end === end && !this.#jobs.identities.hasNewerFailure(job) ? this.#plan(job) : [];
    return causes === "JOB_NOT_FOUND" || causes.some(wasCancelled) ? [] : causes;
  }

  /** Returns the jobs that a retry adds again, without their ancestors. */
  #plan(job: ModelJob): ModelJob[] | "JOB_NOT_FOUND" {
    if (job.state !== "failed") return [];
    let root = job;
    for (; root.parent !== null && !root.isOptional; root = root.parent) {
      if (root.parent.state === "removed") return "JOB_NOT_FOUND";
    }
    if (this.#jobs.identities.isSuperseded(root)) return [];
    const causes = causesOf(job);
    return causes.some(({ state }) => state === "removed") ? "JOB_NOT_FOUND" : causes;
  }

  /** Returns the number of jobs that were added. */
  #addAgain(job: ModelJob): number {
    const { parent, isOptional } = job;
    this.#jobs.add(job, "retried", 0);
    if (isOptional) return 1;
    job.outcome = null;
    return 1 + (parent?.state === "failed" && failedChildrenOf(parent).length === 0 ? this.#addAgain(parent) : 0);
  }
}
