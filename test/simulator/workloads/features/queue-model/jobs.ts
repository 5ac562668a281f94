/** The jobs of the model, and the steps that change their states. Each step records the event that it must cause. */

import type { Descendant } from "../../../../../src/features/queue/machine/new-jobs.ts";
import type { NewJob } from "../../../../../src/features/queue/machine/producers.ts";
import type { FailureCause, JobState } from "../../../../../src/features/queue/records.ts";
import type { TransitionType } from "../../../../../src/features/queue/transitions.ts";
import type { FeatureContext } from "../feature.ts";
import { BegunWork } from "./begun-work.ts";
import { Identities } from "./identities.ts";
import {
  failedChildrenOf,
  isInFlow,
  isOpen,
  isOrdered,
  type ModelJob,
  type Outcome,
  openDescendantsOf,
  queuesAbove,
} from "./model-job.ts";
import { Retention } from "./retention.ts";
import type { Shortage } from "./shortage.ts";
import { StartChecker } from "./start-checker.ts";
import type { LoggedTransition } from "./transition-log.ts";

export type ExpectedTransition = Omit<LoggedTransition, "at" | "attempt">;

const UNUSED = { order: 0, position: 0, dueMs: 0, starts: 0, consumer: "", token: 0, end: null, outcome: null };

export class ModelJobs {
  readonly byId = new Map<string, ModelJob>();
  /** By the name of the queue. */
  readonly queues: ReadonlyMap<string, StartChecker>;
  readonly retention: Retention;
  readonly identities: Identities;
  /** The transitions that the current command must emit. */
  readonly expected: ExpectedTransition[] = [];
  readonly #context: FeatureContext;
  #order = 0;

  constructor(context: FeatureContext, names: readonly string[], shortage: Shortage) {
    this.#context = context;
    const findBegunWork = () => (shortage.isOn ? this.#findBegunWork() : null);
    this.queues = new Map(names.map((name) => [name, new StartChecker(context, name, findBegunWork)]));
    this.retention = new Retention(context);
    this.identities = new Identities(context, this.byId);
  }

  /** Returns a number that is larger than all orders and positions so far. */
  nextOrder(): number {
    return ++this.#order;
  }

  push(queue: string, { descendants = [], ...options }: NewJob): void {
    const root = this.#create({ ...options, queue, isOptional: false }, null, false);
    this.#addDescendants(root, descendants, false);
    this.add(root, "added", options.delayMs);
  }

  /** Gives an active job back until its new children have finished. It keeps its position, and has no further delay. */
  waitForChildren(job: ModelJob, descendants: readonly Descendant[]): void {
    this.#addDescendants(job, descendants, true);
    job.options = { ...job.options, delayMs: 0 };
    this.move(job, "returned", "waiting-children");
  }

  /** Even a job of a flow goes behind the waiting jobs with its new priority. */
  changePriority(job: ModelJob, state: JobState, priority: number): void {
    job.options = { ...job.options, priority: priority || undefined };
    if (state === "waiting") job.position = this.nextOrder();
    this.move(job, "updated", state);
  }

  add(job: ModelJob, type: "added" | "retried", delayMs: number): void {
    this.retention.delete(job);
    job.order = job.position = this.nextOrder();
    [job.starts, job.isCancelled] = [0, false];
    if (job.children.some(({ outcome }) => outcome === null)) this.move(job, type, "waiting-children");
    else this.enqueue(job, type, delayMs);
  }

  /** Gives a job the data and the options of a newer job. Its place among other jobs does not depend on the new options. */
  replace(job: ModelJob, newer: NewJob): void {
    const { id, group, ordered, orderKey, mayOverlap, priority } = job.options;
    const before = isOrdered(job.options) ? undefined : priority;
    job.options = {
      ...newer,
      id,
      group,
      ordered,
      orderKey,
      mayOverlap,
      ...((isOrdered(job.options) || isOrdered(newer)) && { priority: undefined }),
    };
    [job.starts, job.isOutdated] = [0, false];
    if (job.state === "waiting" && before === job.options.priority) this.move(job, "replaced", "waiting");
    else this.enqueue(job, "replaced", newer.delayMs);
  }

  /** Lets a job wait at the end of its group. A job of a flow keeps its position, so that its flow finishes first. */
  enqueue(job: ModelJob, type: TransitionType, delayMs: number, cause?: FailureCause): void {
    job.dueMs = this.#context.log.elapsedMs + Math.ceil(delayMs);
    if (!isInFlow(job)) job.position = this.nextOrder();
    this.move(job, type, delayMs > 0 ? "delayed" : "waiting", cause);
  }

  finish(job: ModelJob, outcome: Outcome, cause?: FailureCause): void {
    this.move(job, outcome.state, outcome.state, cause);
    job.end = { order: this.nextOrder(), atMs: this.#context.log.elapsedMs, cause };
    this.retention.add(job);
    this.#reportToParent(job, outcome);
  }

  finishCancelled(job: ModelJob): void {
    this.finish(job, { state: "failed" }, "cancelled");
  }

  /** Returns false if there was no unfinished job to stop. */
  cancel(root: ModelJob): boolean {
    if (root.state === "removed") return false;
    let hasStopped = isOpen(root);
    if (hasStopped) this.#cancelOne(root);
    for (const job of openDescendantsOf(root)) {
      this.#cancelOne(job);
      hasStopped = true;
    }
    return hasStopped;
  }

  #cancelOne(job: ModelJob): void {
    this.identities.release(job);
    if (job.state !== "active") this.finishCancelled(job);
    else if (!job.isCancelled) this.move(job, "cancelling", "active");
    job.isCancelled = true;
  }

  /** Returns the number of jobs that were removed. */
  remove(root: ModelJob): number {
    if (root.state === "active" || root.state === "removed") return 0;
    this.#removeOne(root);
    const descendants = [...openDescendantsOf(root)].filter(({ state }) => state !== "active");
    for (const job of descendants) this.#removeOne(job);
    return 1 + descendants.length;
  }

  /** @param state null removes the job */
  move(job: ModelJob, type: TransitionType, state: JobState | null, cause?: FailureCause): void {
    const { id, queue: name } = job;
    const queue = this.queues.get(name) as StartChecker;
    this.expected.push({ queue: name, type, id, from: job.state === "removed" ? null : job.state, to: state, cause });
    if (job.state === "waiting" && type !== "updated") queue.restartTurn(job);
    job.state = state ?? "removed";
    if (isOpen(job)) queue.jobs.add(job);
    else queue.jobs.delete(job);
  }

  #create(
    options: NewJob & Pick<ModelJob, "queue" | "isOptional">,
    parent: ModelJob | null,
    isLate: boolean,
  ): ModelJob {
    const { id, queue, isOptional } = options;
    const above = parent === null ? [] : [parent.queue, ...(isLate ? queuesAbove(parent) : parent.above)];
    const flags = { above, isOptional, isLate, isCancelled: false, isOutdated: false };
    const job: ModelJob = { id, queue, options, parent, children: [], log: [], state: "removed", ...flags, ...UNUSED };
    if (this.byId.has(id)) this.#context.report("flows-exact", `job ${id} is added twice`);
    this.byId.set(id, job);
    parent?.children.push(job);
    return job;
  }

  /** Adds each child before its parent. */
  #addDescendants(root: ModelJob, descendants: readonly Descendant[], isLate: boolean): void {
    const jobs: ModelJob[] = [];
    const isBegunWork = isLate || root.options.isBegunWork;
    if (descendants.length > 0) root.flowOrder ??= isLate ? root.order : this.nextOrder();
    for (const one of descendants)
      jobs.push(this.#create({ ...one, isBegunWork }, jobs[one.parent] ?? root, isLate && one.parent === -1));
    const addTree = (job: ModelJob): void => {
      job.children.forEach(addTree);
      this.add(job, "added", job.options.delayMs);
    };
    jobs.filter(({ parent }) => parent === root).forEach(addTree);
  }

  #removeOne(job: ModelJob): void {
    const wasOpen = isOpen(job);
    this.retention.delete(job);
    this.move(job, "removed", null);
    this.identities.release(job);
    if (wasOpen) this.#reportToParent(job, { state: "failed" });
  }

  #reportToParent(job: ModelJob, outcome: Outcome): void {
    const { parent } = job;
    job.outcome = outcome;
    if (parent?.state !== "waiting-children") return;
    if (failedChildrenOf(parent).length > 0) this.finish(parent, { state: "failed" }, "child");
    else if (parent.children.some((child) => child.outcome === null)) this.move(parent, "child-finished", parent.state);
    else this.enqueue(parent, "child-finished", parent.options.delayMs);
  }

  #findBegunWork(): BegunWork {
    const jobs = [...this.queues.values()].flatMap((queue) => [...queue.jobs]);
    return new BegunWork(jobs, (job) => this.queues.get(job.queue)?.isBehind(job) === true);
  }
}
