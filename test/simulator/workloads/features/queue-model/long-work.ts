/**
 * Follows the work that can take several commands: a drain, and the end of many delays. The machine chooses how much each
 * command does. For the order of jobs, the work must be like one command.
 */

import type { OperationStatus, SweepRequest } from "../../../../../src/features/queue/machine/operation-records.ts";
import { joinNames } from "../../../../../src/features/shared/checks.ts";
import type { FeatureContext } from "../feature.ts";
import type { ModelJobs } from "./jobs.ts";
import { groupOf, isInFlow, isOpen, type ModelJob, OPEN_STATES } from "./model-job.ts";
import type { StartChecker } from "./start-checker.ts";
import type { LoggedTransition } from "./transition-log.ts";

interface Drain extends SweepRequest {
  /** Jobs with a larger order were added, or have finished, after the drain began. */
  readonly lastOrder: number;
  removed: number;
  isDone: boolean;
}

/** A job whose delay was over when the timer of its queue fired. */
interface DueJob {
  readonly job: ModelJob;
  readonly dueMs: number;
  /** The position at which it waits, however many commands later its state changes. */
  readonly position: number;
}

export class LongWork {
  readonly #context: FeatureContext;
  readonly #jobs: ModelJobs;
  readonly #queue: StartChecker;
  /** By id. */
  readonly #drains = new Map<string, Drain>();
  #due: DueJob[] = [];
  /** True while the queue's timer continues with delays or with new limits. */
  #isWaking = false;

  constructor(context: FeatureContext, jobs: ModelJobs, queue: StartChecker) {
    this.#context = context;
    this.#jobs = jobs;
    this.#queue = queue;
  }

  beginDrain(id: string, request: SweepRequest): void {
    this.#drains.set(id, { ...request, lastOrder: this.#jobs.nextOrder(), removed: 0, isDone: false });
  }

  /** Follows one command of a drain. @param response undefined if a timer has continued the drain */
  drain(id: string, emitted: readonly LoggedTransition[], response?: OperationStatus): void {
    const { report, count } = this.#context;
    const drain = this.#drains.get(id);
    if (drain === undefined) return;
    const { queue, states, group, lastOrder } = drain;
    const isSelected = (job: ModelJob): boolean =>
      job.queue === queue &&
      states.some((state) => state === job.state) &&
      (isOpen(job) ? job.order : (job.end?.order ?? 0)) < lastOrder &&
      (group ?? groupOf(job)) === groupOf(job);
    if (!drain.isDone) {
      for (const job of emitted.flatMap(({ type, id }) => (type === "removed" && this.#jobs.byId.get(id)) || [])) {
        if (isSelected(job)) drain.removed += this.#jobs.remove(job);
      }
      // A drain must not depend on its client, so it is over unless a timer continues it.
      drain.isDone = !this.#isDueAtOnce(`operation ${joinNames(queue, id)}`);
      const left = drain.isDone ? [...this.#jobs.byId.values()].find(isSelected) : undefined;
      if (left !== undefined) report("order-kept", `a drain ends, and leaves the ${left.state} job ${left.id}`);
      if (!drain.isDone) count("drainsContinued");
    }
    if (response === undefined || (response.count === drain.removed && response.isDone === drain.isDone)) return;
    report("flows-exact", `a drain returns ${JSON.stringify(response)} instead of ${JSON.stringify(drain)}`);
  }

  /** Called when the default limits of the groups have changed. */
  changeLimits(): void {
    this.#isWaking = true;
    if (this.#isDueAtOnce(`queue ${this.#queue.name}`)) this.#context.count("wakesContinued");
  }

  /** Follows one command of the queue's timer. */
  wake(emitted: readonly LoggedTransition[]): void {
    const ended = emitted.filter(({ type }) => type === "due");
    if (this.#due.length === 0 && (ended.length > 0 || !this.#isWaking)) this.#findDue(ended);
    const isContinued = this.#isDueAtOnce(`queue ${this.#queue.name}`);
    for (const { job, position } of this.#due.splice(0, isContinued ? ended.length : this.#due.length)) {
      job.position = position;
      this.#jobs.move(job, "due", "waiting");
    }
    this.#isWaking = isContinued;
    if (isContinued) this.#context.count("wakesContinued");
    else this.#queue.wake();
  }

  /** Called after each command. Tells the checker of starts whether jobs may start, and whether they have to. */
  update(): void {
    this.#due = this.#due.filter(({ job, dueMs }) => job.state === "delayed" && job.dueMs === dueMs);
    this.#isWaking &&= this.#isDueAtOnce(`queue ${this.#queue.name}`);
    const isDraining = [...this.#drains.values()].some(
      ({ isDone, states }) => !isDone && states.some((state) => OPEN_STATES.includes(state)),
    );
    this.#queue.blockedBy = isDraining ? "a drain" : this.#due.length > 0 ? "the end of delays" : null;
    this.#queue.isBusy = isDraining || this.#isWaking;
  }

  #findDue(ended: readonly LoggedTransition[]): void {
    const { elapsedMs } = this.#context.log;
    // A delay that ends in the current millisecond may end now or later.
    const isCurrent = ended.some(({ id }) => this.#jobs.byId.get(id)?.dueMs === elapsedMs);
    this.#due = [...this.#queue.jobs]
      .filter(({ state, dueMs }) => state === "delayed" && dueMs < elapsedMs + Number(isCurrent))
      .sort((a, b) => a.dueMs - b.dueMs || a.position - b.position)
      .map((job) => ({ job, dueMs: job.dueMs, position: isInFlow(job) ? job.position : this.#jobs.nextOrder() }));
  }

  #isDueAtOnce(timer: string): boolean {
    return this.#context.log.timers.delayOf(`queues:${timer}`) === 0;
  }
}
