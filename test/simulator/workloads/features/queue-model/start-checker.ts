/**
 * Checks which jobs of a queue start, and when. It checks their order, the limits, that groups take turns, and that no
 * job is forgotten.
 */

import type { TakeResponse } from "../../../../../src/features/queue/machine/take.ts";
import type { JobLimits, QueueLimits } from "../../../../../src/features/queue/records.ts";
import type { FeatureContext } from "../feature.ts";
import { type BegunWork, compareAges, hasAncestorIn } from "./begun-work.ts";
import { groupOf, identityOf, isInFlow, isInSameSequence, isOrdered, type ModelJob } from "./model-job.ts";

/** The longest `windowMs` of a rate limit that this can check. */
export const MAX_DURATION_MS = 600;
/**
 * The cluster is allowed to count a start against a rate limit for 1/20 of `windowMs` too long, and for another 1/20
 * after a change of the limit.
 */
const SLACK_MS = MAX_DURATION_MS / 10;

/** A group, or null for the whole queue. Jobs without a group have the group "". */
type Scope = string | null;

interface Start {
  readonly atMs: number;
  /**
   * True if at some time this start was outside the window of its rate limit, or had no limit. A limit that is set
   * later need not count it.
   */
  isForgotten: boolean;
}

export class StartChecker {
  readonly name: string;
  /** The jobs that have not finished. */
  readonly jobs = new Set<ModelJob>();
  /** The work of several commands during which no job may start, if there is any. */
  blockedBy: string | null = null;
  /** True while the queue continues work of several commands, so that no job has to start. */
  isBusy = false;
  readonly #context: FeatureContext;
  /** Returns null unless capacity is short. */
  readonly #findBegunWork: () => BegunWork | null;
  /** The times at which the pauses end. */
  readonly #pauses = new Map<Scope, number>();
  readonly #limits = new Map<Scope, QueueLimits>();
  readonly #starts = new Map<Scope, Start[]>();
  /** For each group with a job that is allowed to start, the groups that have had their turns while it waited. */
  readonly #passedBy = new Map<string, Set<string>>();
  /** The time at which the timer of the queue has fired most recently. */
  #wakeMs = 0;

  constructor(context: FeatureContext, name: string, findBegunWork: () => BegunWork | null) {
    this.#context = context;
    this.name = name;
    this.#findBegunWork = findBegunWork;
  }

  /** A pause never shortens an earlier pause. */
  pause(scope: Scope, durationMs = Number.POSITIVE_INFINITY): void {
    this.#pauses.set(scope, Math.max(this.#pauses.get(scope) ?? 0, this.#context.log.elapsedMs + durationMs));
  }

  resume(scope: Scope): void {
    this.#pauses.delete(scope);
  }

  needsResume(scope: Scope): boolean {
    return this.#pauses.get(scope) === Number.POSITIVE_INFINITY;
  }

  limitsOf(scope: Scope): JobLimits {
    if (scope === "") return {};
    const defaults = scope === null ? {} : this.#limits.get(null)?.group;
    return { ...defaults, ...this.#limits.get(scope) };
  }

  /** Changes only the limits that are named. Null returns a group to the defaults. */
  setLimits(scope: Scope, limits: QueueLimits | null): void {
    this.#forgetStarts();
    const old = this.#limits.get(scope);
    if (limits === null) this.#limits.delete(scope);
    else this.#limits.set(scope, { ...old, ...limits, group: { ...old?.group, ...limits.group } });
    this.#forgetStarts();
  }

  wake(): void {
    this.#wakeMs = this.#context.log.elapsedMs;
  }

  /** Called when a waiting job is given to a worker. */
  start(job: ModelJob): void {
    const { report } = this.#context;
    const group = groupOf(job);
    const what = `job ${job.id} of the group "${group}" in ${this.name} starts`;
    if (this.blockedBy !== null) report("order-kept", `${what} during ${this.blockedBy}`);
    const similar = this.#findSimilar(job);
    if (similar !== undefined) report("identity-exclusive", `${what}, although job ${similar.id} is ${similar.state}`);
    const earlier = this.#findEarlier(job);
    const order = job.options.orderKey === undefined ? "group-order" : "key-order";
    if (earlier !== undefined) report(order, `${what}, although job ${earlier.id} is ${earlier.state}`);
    this.#updateTurns();
    this.#passedBy.delete(group);
    if (!this.#checkBegunWork(job, what)) this.#checkTurn(job, what);
    this.#forgetStarts();
    for (const scope of [null, group]) {
      const atMs = this.#context.log.elapsedMs;
      if (atMs < (this.#pauses.get(scope) ?? 0)) report("queue-limits", `${what} during a pause`);
      const starts = this.#starts.get(scope) ?? [];
      if (!this.#hasCapacity(scope, starts.filter(({ isForgotten }) => !isForgotten).length)) {
        report(
          "queue-limits",
          `${what} beyond ${JSON.stringify(this.limitsOf(scope))} of its ${scope ? "group" : "queue"}`,
        );
      }
      const recent = starts.filter((start) => start.atMs >= atMs - MAX_DURATION_MS - SLACK_MS);
      this.#starts.set(scope, [...recent, { atMs, isForgotten: false }]);
    }
  }

  /** Called when a job stops waiting. Its group is then allowed to lose its place in the order of turns. */
  restartTurn(job: ModelJob): void {
    this.#passedBy.delete(groupOf(job));
  }

  /** Called when a request for jobs has received its response. */
  respond({ jobs }: TakeResponse): void {
    const job = jobs.length === 0 ? this.#findStartable() : undefined;
    if (job !== undefined)
      this.#context.report("jobs-start", `a worker gets nothing, although job ${job.id} may start`);
  }

  /** Called after each command. The workload `queue-waits` checks the rest of the way, from the leader to the worker. */
  check(): void {
    this.#updateTurns();
    const job = this.#context.log.offeredJobs.get(this.name) ? undefined : this.#findStartable();
    if (job !== undefined) this.#context.report("jobs-start", `job ${job.id} may start, but the leader does not know`);
  }

  isBehind(job: ModelJob): boolean {
    return (this.#findEarlier(job) ?? this.#findSimilar(job)) !== undefined;
  }

  /**
   * Returns a test for the only jobs that may start, if the queue might be held back. Another queue holds it back only
   * during the turn of its child, and the model does not know the exact order of turns.
   */
  #findRestriction(work: BegunWork | null): ((job: ModelJob) => boolean) | null {
    if (work === null) return null;
    if (work.full.has(this.name))
      return work.isInCycle(this.name) ? (job) => work.isBegun(job) : (job) => work.isOwnWork(job);
    const isHolding = (job: ModelJob) => hasAncestorIn(job, work.full) && job === this.#nextJobOf(groupOf(job));
    return this.#readyJobs().some(isHolding) ? (job) => work.isBegun(job) : null;
  }

  /** Returns true if a job starts as the oldest begun work, which ignores priorities and turns. */
  #checkBegunWork(job: ModelJob, what: string): boolean {
    const work = this.#findBegunWork();
    const mayStart = this.#findRestriction(work);
    if (work === null || mayStart === null) return false;
    const canStart = (one: ModelJob) => groupOf(one) === groupOf(job) || this.#mustHaveCapacity(groupOf(one));
    const older = this.#readyJobs().find((one) => mayStart(one) && canStart(one) && compareAges(one, job) < 0);
    if (mayStart(job) && older === undefined) {
      this.#context.count("heldBackStarts");
      return true;
    }
    if (work.full.has(this.name) || hasAncestorIn(job, work.full)) {
      const problem = mayStart(job) ? `before the older job ${older?.id}` : "as new work";
      this.#context.report("begun-work-first", `${what} ${problem}, although the queue is held back`);
    }
    return false;
  }

  /** Checks that a job is the next of its group, and that groups take turns. */
  #checkTurn(job: ModelJob, what: string): void {
    const { report } = this.#context;
    const group = groupOf(job);
    const next = this.#nextJobOf(group) ?? job;
    if (next !== job) {
      const invariant =
        priorityOf(next) < priorityOf(job) ? "group-order" : isInFlow(next) ? "flows-first" : "order-kept";
      report(invariant, `${what} before job ${next.id}`);
    }
    for (const [other, passed] of this.#passedBy) {
      if (passed.has(group)) report("groups-fair", `${what}, the second one while the group "${other}" waits`);
      passed.add(group);
    }
  }

  #forgetStarts(): void {
    for (const [scope, starts] of this.#starts) {
      const windowMs = this.limitsOf(scope).rateLimit?.windowMs ?? 0;
      for (const start of starts) start.isForgotten ||= this.#context.log.elapsedMs - start.atMs >= windowMs;
    }
  }

  #hasCapacity(scope: Scope, starts: number): boolean {
    const { concurrency, rateLimit } = this.limitsOf(scope);
    const active = [...this.jobs].filter((job) => job.state === "active" && (scope ?? groupOf(job)) === groupOf(job));
    return active.length < (concurrency ?? Number.POSITIVE_INFINITY) && (!rateLimit || starts < rateLimit.limit);
  }

  /**
   * Returns true if the cluster must know that the limits and pauses allow another start. It need not notice that time has passed
   * until the timer of the queue fires, or a job starts.
   */
  #mustHaveCapacity(scope: Scope): boolean {
    if ((this.#pauses.get(scope) ?? -1) >= this.#wakeMs) return false;
    const starts = this.#starts.get(scope) ?? [];
    const nowMs = Math.max(this.#wakeMs, starts.at(-1)?.atMs ?? 0);
    const sinceMs = nowMs - (this.limitsOf(scope).rateLimit?.windowMs ?? 0) - SLACK_MS;
    return this.#hasCapacity(scope, starts.filter(({ atMs }) => atMs >= sinceMs).length);
  }

  /** Returns an earlier job of the same sequence, for which `job` has to wait. */
  #findEarlier(job: ModelJob): ModelJob | undefined {
    if (!isOrdered(job.options)) return undefined;
    return [...this.jobs].find((one) => isInSameSequence(one, job) && one.order < job.order);
  }

  /** Returns an earlier job with the same deduplication id, for which `job` has to wait. */
  #findSimilar(job: ModelJob): ModelJob | undefined {
    if (identityOf(job) === undefined || job.options.mayOverlap) return undefined;
    return [...this.jobs].find((one) => identityOf(one) === identityOf(job) && one.order < job.order);
  }

  /** Returns the job that a group has to start next. */
  #nextJobOf(group: string): ModelJob | undefined {
    const jobs = this.#readyJobs().filter((job) => groupOf(job) === group);
    return jobs.sort((a, b) => priorityOf(a) - priorityOf(b) || a.position - b.position)[0];
  }

  /** Returns the jobs that could start now, if no limit or pause held them back. */
  #readyJobs(): ModelJob[] {
    return [...this.jobs].filter((job) => job.state === "waiting" && !this.isBehind(job));
  }

  #findStartable(): ModelJob | undefined {
    if (this.isBusy || !this.#mustHaveCapacity(null)) return undefined;
    const mayStart = this.#findRestriction(this.#findBegunWork()) ?? (() => true);
    return this.#readyJobs().find((job) => mayStart(job) && this.#mustHaveCapacity(groupOf(job)));
  }

  #updateTurns(): void {
    const groups = [...new Set(this.#readyJobs().map(groupOf))].filter((group) => this.#mustHaveCapacity(group));
    for (const group of this.#passedBy.keys()) if (!groups.includes(group)) this.#passedBy.delete(group);
    for (const group of groups) if (!this.#passedBy.has(group)) this.#passedBy.set(group, new Set());
  }
}

const priorityOf = ({ options }: ModelJob): number => (isOrdered(options) ? 0 : (options.priority ?? 0));
