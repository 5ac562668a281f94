/**
 * The rule for a lack of capacity: while the work that a queue has begun takes more than is still free, the queue begins
 * nothing new, and runs that work oldest first.
 */

import { isInSameSequence, isOpen, isOrdered, type ModelJob, queuesAbove } from "./model-job.ts";

const rootOf = (job: ModelJob): ModelJob => (job.parent === null ? job : rootOf(job.parent));
const ageOf = (job: ModelJob): number => rootOf(job).flowOrder ?? job.order;
const depthOf = ({ above, children }: ModelJob): number => above.length + Number(children.length > 0);
const storesResults = (job: ModelJob): boolean => isOpen(job) && job.children.some(({ outcome }) => outcome !== null);
const hasResultsBelow = (job: ModelJob): boolean => storesResults(job) || job.children.some(hasResultsBelow);

/** Sorts the oldest flow first, and within a flow the deepest children with their parents. */
export const compareAges = (a: ModelJob, b: ModelJob): number =>
  ageOf(a) - ageOf(b) || depthOf(b) - depthOf(a) || a.position - b.position;

/** The begun work of all queues at one moment. */
export class BegunWork {
  /** The queues whose begun work takes more than is free. */
  readonly full: ReadonlySet<string>;
  /** The roots of the first jobs of the sequences in which begun work waits. */
  readonly #awaited = new Set<ModelJob>();
  /** The children for which a parent in another queue waits, and which are ready to start or have children themselves. */
  readonly #foreignChildren: readonly ModelJob[];

  /** @param jobs the unfinished jobs */
  constructor(jobs: readonly ModelJob[], isBehind: (job: ModelJob) => boolean) {
    this.full = new Set(jobs.flatMap(ownersOf));
    const ordered = jobs.filter(({ options }) => isOrdered(options)).sort((a, b) => a.order - b.order);
    for (const job of ordered.filter((one) => ownersOf(one).length > 0 && isBehind(one)))
      this.#awaited.add(rootOf(ordered.find((one) => isInSameSequence(one, job)) ?? job));
    const isReady = (job: ModelJob): boolean => job.state === "waiting" && !isBehind(job) && this.isBegun(job);
    this.#foreignChildren = jobs.filter(
      (job) => job.parent !== null && !job.above.includes(job.queue) && (job.children.length > 0 || isReady(job)),
    );
  }

  /** Returns true if a queue waits for another queue that has a child to start, and that queue in turn waits for it. */
  isInCycle(queue: string): boolean {
    const awaited = this.#findAwaited(queue);
    const starting = this.#foreignChildren.filter(({ children }) => children.length === 0).map((child) => child.queue);
    return [...new Set(starting)].some(
      (other) => other !== queue && awaited.has(other) && this.#findAwaited(other).has(queue),
    );
  }

  /** Returns the queues in which a queue waits for children, directly or through further queues. */
  #findAwaited(queue: string): Set<string> {
    const awaited = new Set<string>();
    const visit = (from: string): void => {
      for (const child of this.#foreignChildren) {
        if (child.parent?.queue === from && awaited.size < awaited.add(child.queue).size) visit(child.queue);
      }
    };
    visit(queue);
    return awaited;
  }

  /** Returns true if a job continues the work of any queue. */
  isBegun(job: ModelJob): boolean {
    const root = rootOf(job);
    return job.children.length > 0 || job.options.isBegunWork || hasResultsBelow(root) || this.#awaited.has(root);
  }

  /** Returns true if a job continues the work of its own queue. */
  isOwnWork(job: ModelJob): boolean {
    return this.isBegun(job) && (job.children.length > 0 || job.parent === null || job.above.includes(job.queue));
  }
}

/** Returns the queues for which an unfinished job counts as begun work. */
const ownersOf = (job: ModelJob): string[] => [
  ...(storesResults(job) ? [job.queue] : []),
  ...(job.options.isBegunWork ? [(job.parent ?? job).queue] : []),
];

export const hasAncestorIn = (job: ModelJob, queues: ReadonlySet<string>): boolean =>
  queuesAbove(job).some((queue) => queues.has(queue));
