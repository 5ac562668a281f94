/**
 * The indexes for `admission.ts`. The *begun work* of a queue is its journals, the results that its parents store, and
 * the jobs that its running jobs have added, see `isBegunWork`. A child counts for the queue of its parent.
 */

import { addToCount } from "../../../base/collections/counts.ts";
import { emptyTree } from "../../../base/collections/tree.ts";
import type { Growth } from "../../../machine/quota.ts";
import { joinNames } from "../../shared/checks.ts";
import { flowOf, groupOf, hasSteps, type Journal, type OpenJob, stateOf } from "../records.ts";
import { JobList, ORDERS, type SortKey } from "./job-list.ts";
import { payloadBytesOfJob, sizeOfJob } from "./job-rows.ts";
import { payloadBytesOfJournal, sizeOfJournal } from "./journal-tables.ts";

/** A packed journal is small only while its job sleeps, so an estimate of what its next run adds counts too. */
const nextRunBytesOf = ({ steps }: Journal): number => Math.min(1_000, 250 * steps.count);
const NO_WORK: Growth = { bytes: 0, payloadBytes: 0 };

interface Queue {
  readonly name: string;
  readonly ordered: JobList<OpenJob>;
  readonly ownWork: BegunJobs;
  readonly foreignWork: BegunJobs;
}

/** Waiting jobs that continue begun work. Finding the oldest of them never visits a paused or limited group. */
export class BegunJobs {
  readonly all = new JobList<OpenJob>(ORDERS.oldestFlowInGroup);
  /** The first job of each group that may start a job. */
  readonly ready = new JobList<OpenJob>(ORDERS.oldestFlow);
  readonly #isReady: (group: string) => boolean;

  constructor(isReady: (group: string) => boolean) {
    this.#isReady = isReady;
  }

  update(job: OpenJob, sign: 1 | -1): void {
    const first = this.all.firstOf(groupOf(job));
    this.all.update(job, sign);
    if (first !== undefined && ORDERS.oldestFlow(first, job) < 0) return;
    if (first !== undefined) this.ready.update(first, -1);
    this.updateGroup(groupOf(job));
  }

  /** Call this when a group has become ready to start a job, or is no longer ready. */
  updateGroup(group: string): void {
    const first = this.all.size > 0 && this.all.firstOf(group);
    if (first) this.ready.update(first, this.#isReady(group) ? 1 : -1);
  }
}

export class BegunWork {
  readonly #sizes = new Map<string, Growth>();
  /** By `flowOf`: the reasons for a flow to count as begun, which are its parents with results, and `#awaitedFlows`. */
  readonly #begunFlows = new Map<number, number>();
  /** The waiting jobs that continue begun work only while their flow is begun, with their queues. */
  readonly #pushed = emptyTree<SortKey, Queue>(ORDERS.oldestFlow);
  /** By queue and group: the number of ordered jobs with begun work that wait for an earlier job, and that job's flow. */
  readonly #waitingCounts = new Map<string, number>();
  readonly #awaitedFlows = new Map<string, number>();
  /**
   * For each queue: the other queues that wait for it, each with a number of children. A child counts while it is in
   * `foreignWork`, or has children itself.
   */
  readonly #waitingQueues = new Map<string, Map<string, number>>();

  sizeOf(queue: string): Growth {
    return this.#sizes.get(queue) ?? NO_WORK;
  }

  /**
   * Whether a queue, and another queue that has `foreignWork`, wait for children in each other, directly or through further
   * queues.
   */
  isInCycle(name: string, queues: ReadonlyMap<string, Queue>): boolean {
    const waiting = [...this.#withWaitingQueues([name])];
    const others = waiting.filter((other) => other !== name && queues.get(other)?.foreignWork.all.size);
    return this.#withWaitingQueues(others).has(name);
  }

  /** Returns these queues, and all queues that wait for them, directly or through further queues. */
  #withWaitingQueues(names: readonly string[]): Set<string> {
    const all = new Set(names);
    for (const name of all) for (const waiting of this.#waitingQueues.get(name)?.keys() ?? []) all.add(waiting);
    return all;
  }

  /** Call this after the other indexes of the queue are updated. */
  index(queue: Queue, before: OpenJob | undefined, after: OpenJob | undefined): void {
    if (before !== undefined) this.#indexJob(queue, before, -1);
    if (after?.children?.outcomeBytes) this.#countFlow(flowOf(after), 1);
    if (before?.children?.outcomeBytes) this.#countFlow(flowOf(before), -1);
    if (after !== undefined) this.#indexJob(queue, after, 1);
    if (before?.options.ordered) this.#updateAwaitedFlow(queue, groupOf(before));
    if (after?.options.ordered) this.#updateAwaitedFlow(queue, groupOf(after));
  }

  #indexJob(queue: Queue, job: OpenJob, sign: 1 | -1): void {
    const { journal, children, parent, options } = job;
    const hasOwnWork = hasSteps(job) || children !== undefined;
    if (!(hasOwnWork || options.isBegunWork || parent || options.ordered)) return;
    const owner = options.isBegunWork ? (parent?.queue ?? queue.name) : null;
    if (owner !== null) this.#countSize(owner, sizeOfJob(job), payloadBytesOfJob(job), sign);
    if (hasOwnWork && owner !== queue.name) {
      if (journal) this.#countSize(queue.name, sizeOfJournal(journal), payloadBytesOfJournal(journal), sign);
      if (children) this.#countSize(queue.name, children.outcomeBytes, children.payloadBytes, sign);
    }
    if (journal?.packed) this.#countSize(queue.name, nextRunBytesOf(journal), 0, sign);
    if (children !== undefined) this.#countWaitingQueue(queue, job, sign);
    if (job.isBehind && options.ordered && (owner !== null || hasSteps(job) || children?.outcomeBytes))
      addToCount(this.#waitingCounts, joinNames(queue.name, groupOf(job)), sign);
    if (job.isBehind || stateOf(job) !== "waiting") return;
    const isPushed = !hasOwnWork && owner === null;
    if (isPushed && sign === 1) this.#pushed.set(job, queue);
    else if (isPushed) this.#pushed.delete(job);
    if (!isPushed || this.#begunFlows.has(flowOf(job))) this.#listJob(queue, job, sign);
  }

  /** The first job of an ordered group counts as begun while begun work waits for it, so that it is not held back. */
  #updateAwaitedFlow(queue: Queue, group: string): void {
    const key = joinNames(queue.name, group);
    const first = this.#waitingCounts.has(key) ? queue.ordered.firstOf(group) : undefined;
    const before = this.#awaitedFlows.get(key);
    const after = first && flowOf(first);
    if (after === undefined) this.#awaitedFlows.delete(key);
    else this.#awaitedFlows.set(key, after);
    if (after !== undefined) this.#countFlow(after, 1);
    if (before !== undefined) this.#countFlow(before, -1);
  }

  #countSize(name: string, bytes: number, payloadBytes: number, sign: 1 | -1): void {
    const size = this.#sizes.get(name) ?? NO_WORK;
    const sum = { bytes: size.bytes + sign * bytes, payloadBytes: size.payloadBytes + sign * payloadBytes };
    if (sum.bytes > 0) this.#sizes.set(name, sum);
    else this.#sizes.delete(name);
  }

  /** Lists the waiting jobs of a flow with its first reason, and removes them with its last reason. */
  #countFlow(flow: number, sign: 1 | -1): void {
    if (addToCount(this.#begunFlows, flow, sign) !== Number(sign === 1)) return;
    const beforeFlow = { options: {}, serial: flow - 0.5 };
    for (const [job, queue] of this.#pushed.entries(beforeFlow)) {
      if (flowOf(job) !== flow) break;
      this.#listJob(queue, job as OpenJob, sign);
    }
  }

  #listJob(queue: Queue, job: OpenJob, sign: 1 | -1): void {
    const isOwn = hasSteps(job) || job.children !== undefined || (job.parent?.hasAncestorInQueue ?? true);
    (isOwn ? queue.ownWork : queue.foreignWork).update(job, sign);
    if (!isOwn) this.#countWaitingQueue(queue, job, sign);
  }

  #countWaitingQueue({ name }: Queue, { parent }: OpenJob, sign: 1 | -1): void {
    if (parent === undefined || parent.hasAncestorInQueue) return;
    const counts = this.#waitingQueues.get(name) ?? new Map<string, number>();
    addToCount(counts, parent.queue, sign);
    if (counts.size > 0) this.#waitingQueues.set(name, counts);
    else this.#waitingQueues.delete(name);
  }
}
