/**
 * Checks which jobs of a queue start, and when. It checks their order, the limits, that groups take turns, and that no
 * job is forgotten.
 */

import type { TakeAnswer } from "../../../../src/features/queue/machine/take.ts";
import type { JobLimits, QueueLimits } from "../../../../src/features/queue/records.ts";
import { joinNames } from "../../../../src/features/shared/checks.ts";
import type { FeatureContext } from "./feature.ts";
import type { MachineReader } from "./log-observer.ts";
import type { ModelJob } from "./model-job.ts";

/** The longest `durationMs` of a rate limit that this can check. */
export const MAX_DURATION_MS = 600;
/**
 * The cluster is allowed to count a start against a rate limit for 1/20 of `durationMs` too long, and for another 1/20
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

const groupOf = ({ options }: ModelJob): string => options.group ?? "";

export class StartChecker {
  readonly name: string;
  /** The jobs that have not finished. */
  readonly jobs = new Set<ModelJob>();
  isPaused = false;
  readonly #context: FeatureContext;
  readonly #limits = new Map<Scope, QueueLimits>();
  readonly #starts = new Map<Scope, Start[]>();
  /** For each group with a job that is allowed to start, the groups that have started a job while it waited. */
  readonly #passedBy = new Map<string, Set<string>>();
  /** Idle workers, each with the revision at which it was told to wait. */
  readonly #idle = new Map<string, number>();
  /** The time at which the timer of the queue has fired most recently. */
  #wakeMs = 0;

  constructor(context: FeatureContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  limitsOf(scope: Scope): JobLimits {
    if (scope === "") return {};
    const defaults = scope === null ? {} : this.#limits.get(null)?.group;
    return { ...defaults, ...this.#limits.get(scope) };
  }

  setLimits(scope: Scope, limits: QueueLimits): void {
    this.#forgetStarts();
    this.#limits.set(scope, limits);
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
    if (this.isPaused) report("queue-limits", `${what}, although the queue is paused`);
    const earlier = this.#findEarlier(job);
    if (earlier !== undefined) report("group-order", `${what}, although job ${earlier.id} is ${earlier.state}`);
    const urgent = this.#readyJobs().find((other) => groupOf(other) === group && priorityOf(other) < priorityOf(job));
    if (urgent !== undefined) report("group-order", `${what} before job ${urgent.id}, which is more urgent`);
    this.#updateTurns();
    for (const [other, passedBy] of this.#passedBy) {
      if (passedBy.has(group)) report("groups-fair", `${what}, the second one while the group "${other}" waits`);
      passedBy.add(group);
    }
    this.#forgetStarts();
    for (const scope of [null, group]) {
      const starts = this.#starts.get(scope) ?? [];
      if (!this.#hasRoom(scope, starts.filter(({ isForgotten }) => !isForgotten).length)) {
        report(
          "queue-limits",
          `${what} beyond ${JSON.stringify(this.limitsOf(scope))} of its ${scope ? "group" : "queue"}`,
        );
      }
      const atMs = this.#context.log.elapsedMs;
      const recent = starts.filter((start) => start.atMs >= atMs - MAX_DURATION_MS - SLACK_MS);
      this.#starts.set(scope, [...recent, { atMs, isForgotten: false }]);
    }
  }

  /** Called when a job stops waiting. Its group is then allowed to lose its place in the order of turns. */
  restartTurn(job: ModelJob): void {
    this.#passedBy.delete(groupOf(job));
  }

  /** Called when a request for jobs has got its answer. */
  answer(taker: string, { jobs, isIdle, revision }: TakeAnswer): void {
    if (isIdle) this.#idle.set(taker, revision);
    else this.#idle.delete(taker);
    const job = jobs.length === 0 ? this.#findStartable() : undefined;
    if (job !== undefined)
      this.#context.report("jobs-start", `a worker gets nothing, although job ${job.id} may start`);
  }

  leave(taker: string): void {
    this.#idle.delete(taker);
  }

  /** Called after each command. */
  check(machine: MachineReader): void {
    this.#updateTurns();
    const job = this.#idle.size > 0 ? this.#findStartable() : undefined;
    if (job === undefined) return;
    for (const [taker, revision] of this.#idle) {
      if (machine.hasChanged(joinNames(this.name, taker), revision + 1)) return;
    }
    this.#context.report("jobs-start", `job ${job.id} may start, but none of ${this.#idle.size} takers was notified`);
  }

  #forgetStarts(): void {
    for (const [scope, starts] of this.#starts) {
      const durationMs = this.limitsOf(scope).rateLimit?.durationMs ?? 0;
      for (const start of starts) start.isForgotten ||= this.#context.log.elapsedMs - start.atMs >= durationMs;
    }
  }

  #hasRoom(scope: Scope, starts: number): boolean {
    const { concurrency, rateLimit } = this.limitsOf(scope);
    const active = [...this.jobs].filter((job) => job.state === "active" && (scope ?? groupOf(job)) === groupOf(job));
    return active.length < (concurrency ?? Number.POSITIVE_INFINITY) && (!rateLimit || starts < rateLimit.max);
  }

  /**
   * Returns true if the cluster must know that the limits allow another start. It need not notice that time has passed
   * until the timer of the queue fires, or a job starts.
   */
  #mustHaveRoom(scope: Scope): boolean {
    const starts = this.#starts.get(scope) ?? [];
    const nowMs = Math.max(this.#wakeMs, starts.at(-1)?.atMs ?? 0);
    const sinceMs = nowMs - (this.limitsOf(scope).rateLimit?.durationMs ?? 0) - SLACK_MS;
    return this.#hasRoom(scope, starts.filter(({ atMs }) => atMs >= sinceMs).length);
  }

  /** Returns an earlier ordered job of the same group, for which `job` has to wait. */
  #findEarlier(job: ModelJob): ModelJob | undefined {
    if (job.options.ordered !== true) return undefined;
    return [...this.jobs].find((one) => one.options.ordered && groupOf(one) === groupOf(job) && one.order < job.order);
  }

  /** Returns the jobs that could start now, if no limit or pause held them back. */
  #readyJobs(): ModelJob[] {
    return [...this.jobs].filter((job) => job.state === "waiting" && this.#findEarlier(job) === undefined);
  }

  #findStartable(): ModelJob | undefined {
    if (this.isPaused || !this.#mustHaveRoom(null)) return undefined;
    return this.#readyJobs().find((job) => this.#mustHaveRoom(groupOf(job)));
  }

  #updateTurns(): void {
    const groups = [...new Set(this.#readyJobs().map(groupOf))].filter((group) => this.#mustHaveRoom(group));
    for (const group of this.#passedBy.keys()) if (!groups.includes(group)) this.#passedBy.delete(group);
    for (const group of groups) if (!this.#passedBy.has(group)) this.#passedBy.set(group, new Set());
  }
}

const priorityOf = ({ options }: ModelJob): number => (options.ordered === true ? 0 : (options.priority ?? 0));
