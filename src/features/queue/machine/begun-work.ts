/**
 * The indexes with which `admission.ts` holds a queue back. That file has the rule, and this one answers three questions:
 * how large a queue's begun work is, which jobs continue it, and which queues depend on each other. `records.ts` explains
 * flows and journals. A job without parent and children is a flow of its own.
 *
 * The indexes depend only on the current unfinished jobs and groups, and not on the order in which these have changed. So a
 * node that loads a snapshot gets the same indexes as one that has applied the log. After each call of `index`:
 *
 * 1. **Size.** The *begun work* of a queue is the sum of the following. Nothing counts twice for one queue.
 *    - The jobs with `isBegunWork` whose parent is in this queue, or that are in this queue and have no parent.
 *    - For its jobs with steps, streams or children: the journal, the streams, and the stored outcomes of the children.
 *    - For its jobs with a packed journal: an estimate of what the next run adds.
 * 2. **Begun flows.** A flow is *begun* while it has a *reason*. One reason is a job of the flow that stores outcomes of
 *    children. The other is a job of the flow that is the first of a sequence, while a later job of that sequence
 *    `holdsBegunWork`, and so can't free its memory earlier.
 * 3. **Lists.** A job is *listed* if it `isStartable`, and either `continuesByItself` or has a begun flow. It is then in
 *    `foreignWork` of its queue if it `isForeign`, and otherwise in `ownWork`. No other job is in these lists.
 * 4. **Dependencies.** Queue A *depends on* queue B while a job in B has its parent in A, has no ancestor in B, and is in
 *    `foreignWork` or has children.
 *
 * Begun work can still wait for a job that is held back, as `guides/reference/queues.md` says: for an earlier job with
 * the same identity, or for a foreign child that is the first of its sequence.
 *
 * `findWrongBegunJobs` in `test/simulator/workloads/features/queue-commands/state-rules.ts` checks which jobs are listed.
 */

import { addToCount } from "../../../base/collections/counts.ts";
import { emptyTree } from "../../../base/collections/tree.ts";
import type { Growth } from "../../../machine/quota.ts";
import { joinNames } from "../../shared/checks.ts";
import { flowOf, groupOf, hasSteps, type Journal, type OpenJob, stateOf } from "../records.ts";
import { JobList, ORDERS, type SortKey } from "./job-list.ts";
import { payloadBytesOfJob, sizeOfJob } from "./job-rows.ts";
import { payloadBytesOfJournal, sizeOfJournal } from "./journal-tables.ts";
import { sizeOfStreams } from "./stream-records.ts";

/** 1 adds a job to an index, and -1 undoes exactly that. */
type Sign = 1 | -1;

interface Queue {
  readonly name: string;
  /** The ordered jobs, by sequence, oldest first. */
  readonly ordered: JobList<OpenJob>;
  readonly ownWork: BegunJobs;
  readonly foreignWork: BegunJobs;
}

const NO_WORK: Growth = { bytes: 0, payloadBytes: 0 };

/** Returns the queue for whose begun work a whole job counts, or null. See the first item of invariant 1. */
const findOwner = ({ name }: Queue, { options, parent }: OpenJob): string | null =>
  options.isBegunWork ? (parent?.queue ?? name) : null;

/** Identifies the sequence of an ordered job among those of all queues. */
const sequenceOf = ({ name }: Queue, job: OpenJob): string =>
  joinNames(name, joinNames(groupOf(job), job.options.orderKey ?? ""));

/** Whether a job has stored steps or streams, which stay until it has finished. */
const hasRun = (job: OpenJob): boolean => hasSteps(job) || job.streams !== undefined;

const hasRunOrChildren = (job: OpenJob): boolean => hasRun(job) || job.children !== undefined;

const storesOutcomes = ({ children }: OpenJob): boolean => children !== undefined && children.outcomeBytes > 0;

/** Whether a job takes memory as begun work, because it is such work or stores some. */
const holdsBegunWork = (job: OpenJob): boolean => job.options.isBegunWork || hasRun(job) || storesOutcomes(job);

/** Whether a job continues begun work even if its flow is not begun. A parent does, because its children run first. */
const continuesByItself = (job: OpenJob): boolean => job.options.isBegunWork || hasRunOrChildren(job);

/** Most jobs are plain: they are in none of the indexes, and their flow can't be begun. */
const isPlain = (job: OpenJob): boolean => !continuesByItself(job) && job.parent === undefined && !job.options.ordered;

/** Whether a job waits for no delay, no child and no earlier job. A pause or a limit might still keep it from starting. */
const isStartable = (job: OpenJob): boolean => stateOf(job) === "waiting" && !job.isBehind;

/** Whether a job is new work for its queue: a child without steps, streams or children, whose ancestors are all in other queues. */
const isForeign = (job: OpenJob): boolean => job.parent?.hasAncestorInQueue === false && !hasRunOrChildren(job);

/** A packed journal is small only while its job sleeps, so an estimate of what its next run adds counts too. */
const nextRunBytesOf = ({ steps }: Journal): number => Math.min(1_000, 250 * steps.count);

/** Returns a key that sorts after the jobs of all earlier flows, and before the jobs of this flow. */
const startOfFlow = (flow: number): SortKey => ({ options: {}, serial: flow - 0.5 });

/** One of the two lists of a queue, see invariant 3. Finding the job of the oldest flow never visits a paused or limited group. */
export class BegunJobs {
  readonly all = new JobList<OpenJob>(ORDERS.oldestFlowInGroup);
  /** Has exactly the first job in `all` of each group that may start a job. */
  readonly ready = new JobList<OpenJob>(ORDERS.oldestFlow);
  readonly #isReady: (group: string) => boolean;

  constructor(isReady: (group: string) => boolean) {
    this.#isReady = isReady;
  }

  update(job: OpenJob, sign: Sign): void {
    const first = this.all.firstOf(groupOf(job));
    this.all.update(job, sign);
    if (first !== undefined) {
      const staysFirst = ORDERS.oldestFlow(first, job) < 0;
      if (staysFirst) return;
      this.ready.update(first, -1);
    }
    this.updateGroup(groupOf(job));
  }

  /** Call this when a group has become ready to start a job, or is no longer ready. */
  updateGroup(group: string): void {
    const first = this.all.size > 0 ? this.all.firstOf(group) : undefined;
    if (first !== undefined) this.ready.update(first, this.#isReady(group) ? 1 : -1);
  }
}

/** The indexes that concern several queues. No map has an entry whose count or size is 0. */
export class BegunWork {
  /** Invariant 1, by queue. */
  readonly #sizes = new Map<string, Growth>();
  /** Invariant 2, by `flowOf`: the number of reasons why a flow is begun. */
  readonly #begunFlows = new Map<number, number>();
  /** By `sequenceOf`: the number of ordered jobs that hold begun work, and wait for an earlier job. */
  readonly #behindCounts = new Map<string, number>();
  /** For each key of `#behindCounts`: the flow of the sequence's first job. Each entry is one reason in `#begunFlows`. */
  readonly #awaitedFlows = new Map<string, number>();
  /** The jobs that are startable, and are listed only while their flow is begun, with their queues. Sorted by flow. */
  readonly #listedWithFlow = emptyTree<SortKey, Queue>(ORDERS.oldestFlow);
  /** Invariant 4. For each queue: the queues that depend on it, each with the number of children that cause this. */
  readonly #dependents = new Map<string, Map<string, number>>();

  sizeOf(queue: string): Growth {
    return this.#sizes.get(queue) ?? NO_WORK;
  }

  /**
   * Whether a queue, and another queue that has `foreignWork`, depend on each other, directly or through further queues. If
   * both were held back and ran only their own work, neither could finish.
   */
  isInCycle(name: string, queues: ReadonlyMap<string, Queue>): boolean {
    const hasForeignWork = (other: string): boolean => (queues.get(other)?.foreignWork.all.size ?? 0) > 0;
    const others = [...this.#withDependents([name])].filter((other) => other !== name && hasForeignWork(other));
    return this.#withDependents(others).has(name);
  }

  /** Updates the indexes after a job was added, changed or removed. `queue.ordered` must already be updated. */
  index(queue: Queue, before: OpenJob | undefined, after: OpenJob | undefined): void {
    if (before !== undefined) this.#indexJob(queue, before, -1);
    // The new reason comes first. A flow that stays begun would otherwise have all its jobs removed and listed again.
    if (after !== undefined && storesOutcomes(after)) this.#countReason(flowOf(after), 1);
    if (before !== undefined && storesOutcomes(before)) this.#countReason(flowOf(before), -1);
    if (after !== undefined) this.#indexJob(queue, after, 1);
    if (before?.options.ordered) this.#updateAwaitedFlow(queue, before);
    if (after?.options.ordered) this.#updateAwaitedFlow(queue, after);
  }

  #indexJob(queue: Queue, job: OpenJob, sign: Sign): void {
    if (isPlain(job)) return;
    this.#countSizes(queue, job, sign);
    if (job.options.ordered && job.isBehind && holdsBegunWork(job))
      addToCount(this.#behindCounts, sequenceOf(queue, job), sign);
    if (isStartable(job)) this.#indexStartable(queue, job, sign);
    if (job.children !== undefined) this.#countDependency(queue, job, sign);
  }

  // Invariant 1: size.

  #countSizes(queue: Queue, job: OpenJob, sign: Sign): void {
    const { journal, streams, children } = job;
    const owner = findOwner(queue, job);
    if (owner !== null) this.#addSize(owner, sizeOfJob(job), payloadBytesOfJob(job), sign);
    // The size of a job includes its journal, its streams and its results, so the owner has already counted these.
    if (owner !== queue.name && hasRunOrChildren(job)) {
      if (journal) this.#addSize(queue.name, sizeOfJournal(journal), payloadBytesOfJournal(journal), sign);
      if (streams) this.#addSize(queue.name, sizeOfStreams(streams), streams.payloadBytes, sign);
      if (children) this.#addSize(queue.name, children.outcomeBytes, children.payloadBytes, sign);
    }
    if (journal?.packed) this.#addSize(queue.name, nextRunBytesOf(journal), 0, sign);
  }

  #addSize(name: string, bytes: number, payloadBytes: number, sign: Sign): void {
    const size = this.#sizes.get(name) ?? NO_WORK;
    const sum = { bytes: size.bytes + sign * bytes, payloadBytes: size.payloadBytes + sign * payloadBytes };
    if (sum.bytes > 0) this.#sizes.set(name, sum);
    else this.#sizes.delete(name);
  }

  // Invariant 2: begun flows.

  /** Makes the entry of a job's sequence in `#awaitedFlows` agree with `#behindCounts`, and with its first job. */
  #updateAwaitedFlow(queue: Queue, job: OpenJob): void {
    const key = sequenceOf(queue, job);
    const first = this.#behindCounts.has(key) ? queue.ordered.firstInSequence(job) : undefined;
    const flowBefore = this.#awaitedFlows.get(key);
    if (first === undefined) this.#awaitedFlows.delete(key);
    else {
      this.#awaitedFlows.set(key, flowOf(first));
      this.#countReason(flowOf(first), 1);
    }
    if (flowBefore !== undefined) this.#countReason(flowBefore, -1);
  }

  /** Lists the jobs of a flow when it gets its first reason, and removes them when it loses its last reason. */
  #countReason(flow: number, sign: Sign): void {
    const wasBegun = this.#begunFlows.has(flow);
    const isBegun = addToCount(this.#begunFlows, flow, sign) > 0;
    if (isBegun === wasBegun) return;
    for (const [job, queue] of this.#listedWithFlow.entries(startOfFlow(flow))) {
      if (flowOf(job) !== flow) break;
      this.#listJob(queue, job as OpenJob, sign);
    }
  }

  // Invariant 3: lists.

  #indexStartable(queue: Queue, job: OpenJob, sign: Sign): void {
    if (continuesByItself(job)) {
      this.#listJob(queue, job, sign);
      return;
    }
    if (sign === 1) this.#listedWithFlow.set(job, queue);
    else this.#listedWithFlow.delete(job);
    if (this.#begunFlows.has(flowOf(job))) this.#listJob(queue, job, sign);
  }

  #listJob(queue: Queue, job: OpenJob, sign: Sign): void {
    if (isForeign(job)) {
      queue.foreignWork.update(job, sign);
      this.#countDependency(queue, job, sign);
    } else queue.ownWork.update(job, sign);
  }

  // Invariant 4: dependencies.

  /** Counts that the queue of a job's parent depends on the queue of the job. */
  #countDependency({ name }: Queue, { parent }: OpenJob, sign: Sign): void {
    if (parent === undefined || parent.hasAncestorInQueue) return;
    const counts = this.#dependents.get(name) ?? new Map<string, number>();
    addToCount(counts, parent.queue, sign);
    if (counts.size > 0) this.#dependents.set(name, counts);
    else this.#dependents.delete(name);
  }

  /** Returns these queues, and all queues that depend on them, directly or through further queues. */
  #withDependents(names: readonly string[]): Set<string> {
    const all = new Set(names);
    // The loop also visits the names that it adds.
    for (const name of all) for (const dependent of this.#dependents.get(name)?.keys() ?? []) all.add(dependent);
    return all;
  }
}
