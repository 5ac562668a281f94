/**
 * The indexes for `admission.ts`. The *begun work* of a queue is its journals, the results that its parents store, and
 * the jobs that its running jobs have added, see `isBegunWork`. A child counts for the queue of its parent.
 */

import type { Growth } from "../../../machine/quota.ts";
import { addToCount } from "../../../platform/runtime/collections/counts.ts";
import { emptyTree } from "../../../platform/runtime/collections/tree.ts";
import { flowOf, groupOf, hasSteps, type Journal, type OpenJob, stateOf } from "../records.ts";
import { JobList, ORDERS, type SortKey } from "./job-list.ts";
import { payloadBytesOfJob, sizeOfJob } from "./job-rows.ts";
import { payloadBytesOfJournal, sizeOfJournal } from "./journal-tables.ts";

/** A packed journal is small only while its job sleeps, so an estimate of what its next run adds counts too. */
const nextRunBytesOf = ({ steps }: Journal): number => Math.min(1_000, 250 * steps.count);
const NO_WORK: Growth = { bytes: 0, payloadBytes: 0 };
type Queue = { readonly name: string; readonly ownWork: BegunJobs; readonly foreignWork: BegunJobs };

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
    this.updateGroup(groupOf(job), false);
    this.all.update(job, sign);
    this.updateGroup(groupOf(job));
  }

  updateGroup(group: string, isReady?: boolean): void {
    const first = this.all.size > 0 && this.all.firstOf(group);
    if (first) this.ready.update(first, (isReady ?? this.#isReady(group)) ? 1 : -1);
  }
}

export class BegunWork {
  readonly #sizes = new Map<string, Growth>();
  /** By `flowOf`: the number of unfinished parents that store results. A pushed flow begins with its first result. */
  readonly #storingParents = new Map<number, number>();
  /** The waiting children that were pushed with their flows, with their queues. */
  readonly #pushed = emptyTree<SortKey, Queue>(ORDERS.oldestFlow);

  sizeOf(queue: string): Growth {
    return this.#sizes.get(queue) ?? NO_WORK;
  }

  index(queue: Queue, before: OpenJob | undefined, after: OpenJob | undefined): void {
    if (before !== undefined) this.#indexJob(queue, before, -1);
    if (after?.children?.outcomeBytes) this.#countParent(flowOf(after), 1);
    if (before?.children?.outcomeBytes) this.#countParent(flowOf(before), -1);
    if (after !== undefined) this.#indexJob(queue, after, 1);
  }

  #indexJob(queue: Queue, job: OpenJob, sign: 1 | -1): void {
    const { journal, children, parent, options } = job;
    const hasOwnWork = hasSteps(job) || children !== undefined;
    // A job that waits for an earlier job does not count, because it would hold that job back.
    if (!(hasOwnWork || options.isBegunWork || parent) || job.isBehind) return;
    const owner = options.isBegunWork ? (parent?.queue ?? queue.name) : null;
    if (owner !== null) this.#countSize(owner, sizeOfJob(job), payloadBytesOfJob(job), sign);
    if (hasOwnWork && owner !== queue.name) {
      if (journal) this.#countSize(queue.name, sizeOfJournal(journal), payloadBytesOfJournal(journal), sign);
      if (children) this.#countSize(queue.name, children.outcomeBytes, children.payloadBytes, sign);
    }
    if (journal?.packed) this.#countSize(queue.name, nextRunBytesOf(journal), 0, sign);
    if (stateOf(job) !== "waiting") return;
    const isPushed = !hasOwnWork && owner === null;
    if (isPushed && sign === 1) this.#pushed.set(job, queue);
    else if (isPushed) this.#pushed.delete(job);
    if (!isPushed || this.#storingParents.has(flowOf(job))) listJob(queue, job, sign);
  }

  #countSize(name: string, bytes: number, payloadBytes: number, sign: 1 | -1): void {
    const size = this.#sizes.get(name) ?? NO_WORK;
    const sum = { bytes: size.bytes + sign * bytes, payloadBytes: size.payloadBytes + sign * payloadBytes };
    if (sum.bytes > 0) this.#sizes.set(name, sum);
    else this.#sizes.delete(name);
  }

  #countParent(flow: number, sign: 1 | -1): void {
    if (addToCount(this.#storingParents, flow, sign) !== Number(sign === 1)) return;
    const beforeFlow = { options: {}, serial: flow - 0.5 };
    for (const [job, queue] of this.#pushed.entries(beforeFlow)) {
      if (flowOf(job) !== flow) break;
      listJob(queue, job as OpenJob, sign);
    }
  }
}

function listJob(queue: Queue, job: OpenJob, sign: 1 | -1): void {
  const isOwn = hasSteps(job) || job.children !== undefined || (job.parent?.hasAncestorInQueue ?? true);
  (isOwn ? queue.ownWork : queue.foreignWork).update(job, sign);
}
