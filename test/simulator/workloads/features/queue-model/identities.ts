/**
 * Decides what the option `deduplication` does with a new job. All jobs with one deduplication id must have the same
 * options of deduplication, and belong to one queue.
 */

import type { NewJob } from "../../../../../src/features/queue/machine/producers.ts";
import type { FeatureContext } from "../feature.ts";
import { identityOf, isOpen, type ModelJob } from "./model-job.ts";

/** A started job, and one job that waits behind it. */
const MAX_OPEN_JOBS = 2;

export class Identities {
  readonly #context: FeatureContext;
  readonly #jobs: ReadonlyMap<string, ModelJob>;
  /** The deduplication ids whose `ttlMs` runs, each with the id of its most recent job. */
  readonly #recent = new Map<string, { readonly job: string; readonly untilMs: number }>();

  constructor(context: FeatureContext, jobs: ReadonlyMap<string, ModelJob>) {
    this.#context = context;
    this.#jobs = jobs;
  }

  /** Returns the job that a new job replaces, or of which it is a duplicate. Returns undefined if the job is added. */
  findSimilar(job: NewJob): ModelJob | undefined {
    if (job.deduplication === undefined) return undefined;
    const { id, ttlMs = 0, extend, replace } = job.deduplication;
    const [open, recent] = [this.#openJobsOf(id), this.#recent.get(id)];
    const newest = open.at(-1);
    const waiting = newest?.state === "active" ? undefined : newest;
    // A parent is not replaced, because its children were added for its current data.
    let similar = replace && waiting?.children.length ? undefined : waiting;
    if (replace) for (const older of this.#jobsOf(id)) older.isOutdated = true;
    else if (recent !== undefined) similar = this.#jobs.get(recent.job);
    else if (ttlMs === 0 && !newest?.isCancelled) similar = newest;
    if (ttlMs > 0) {
      const untilMs = recent === undefined || extend ? this.#context.log.elapsedMs + ttlMs : recent.untilMs;
      this.#recent.set(id, { job: (similar ?? job).id, untilMs });
    }
    if (similar !== undefined || open.length === 0) return similar;
    this.#context.count("jobsBehindSimilar");
    if (open.length >= MAX_OPEN_JOBS && !job.mayOverlap) this.#report(id, `has ${open.length + 1} unfinished jobs`);
    return undefined;
  }

  /** Returns true if a newer job has replaced a failed job, or will do the same work. */
  isSuperseded(job: ModelJob): boolean {
    const id = identityOf(job);
    return job.isOutdated || (id !== undefined && !job.options.mayOverlap && this.#openJobsOf(id).length > 0);
  }

  /** Returns true if `retryAll` has to skip a failed job for a newer failed job of its identity. */
  hasNewerFailure(job: ModelJob): boolean {
    const id = identityOf(job);
    if (id === undefined || job.options.mayOverlap) return false;
    return this.#jobsOf(id).some(({ state, order }) => state === "failed" && order > job.order);
  }

  /** Called for a job that will never run, and so must not keep similar jobs from being added. */
  release(job: ModelJob): void {
    const id = identityOf(job) ?? "";
    if (this.#recent.get(id)?.job === job.id) this.#recent.delete(id);
  }

  /** Returns the id of the job that holds a deduplication id, or null. */
  holderOf(id: string): string | null {
    return this.#recent.get(id)?.job ?? this.#openJobsOf(id)[0]?.id ?? null;
  }

  /** Takes a deduplication id from its unfinished jobs. Returns false if no job holds it. */
  free(id: string): boolean {
    const isHeld = this.holderOf(id) !== null;
    this.#recent.delete(id);
    for (const job of this.#openJobsOf(id)) {
      [job.options, job.isOutdated] = [{ ...job.options, deduplication: undefined }, false];
    }
    return isHeld;
  }

  /** Called when the timer of a deduplication id has fired. */
  expire(id: string): void {
    if (this.#context.log.elapsedMs < (this.#recent.get(id)?.untilMs ?? 0)) this.#report(id, "expires early");
    this.#recent.delete(id);
  }

  #jobsOf(id: string): ModelJob[] {
    return [...this.#jobs.values()].filter((job) => identityOf(job) === id);
  }

  /** Returns the oldest job first. */
  #openJobsOf(id: string): ModelJob[] {
    return this.#jobsOf(id)
      .filter(isOpen)
      .sort((a, b) => a.order - b.order);
  }

  #report(id: string, detail: string): void {
    this.#context.report("identity-exclusive", `the deduplication id "${id}" ${detail}`);
  }
}
