/**
 * The rule for a lack of capacity: while the work that a queue has begun takes more than is still free, the queue begins
 * nothing new, and runs that work oldest first.
 */

import { isOpen, type ModelJob, queuesAbove } from "./model-job.ts";

const rootOf = (job: ModelJob): ModelJob => (job.parent === null ? job : rootOf(job.parent));
const ageOf = (job: ModelJob): number => rootOf(job).flowOrder ?? job.order;
const depthOf = ({ above, children }: ModelJob): number => above.length + Number(children.length > 0);
const storesResults = (job: ModelJob): boolean => isOpen(job) && job.children.some(({ outcome }) => outcome !== null);
const hasResultsBelow = (job: ModelJob): boolean => storesResults(job) || job.children.some(hasResultsBelow);

/** Sorts the oldest flow first, and within a flow the deepest children with their parents. */
export const compareAges = (a: ModelJob, b: ModelJob): number =>
  ageOf(a) - ageOf(b) || depthOf(b) - depthOf(a) || a.position - b.position;

/** Returns true if a job continues the work of any queue. */
export const isBegun = (job: ModelJob): boolean =>
  job.children.length > 0 || job.options.isBegunWork === true || hasResultsBelow(rootOf(job));

/** Returns true if a job continues the work of its own queue. */
export const isOwnWork = (job: ModelJob): boolean =>
  isBegun(job) && (job.children.length > 0 || job.parent === null || job.above.includes(job.queue));

/** Returns the queues for which an unfinished job counts as begun work. */
export const ownersOf = (job: ModelJob): string[] => [
  ...(storesResults(job) ? [job.queue] : []),
  ...(job.options.isBegunWork ? [(job.parent ?? job).queue] : []),
];

export const hasAncestorIn = (job: ModelJob, queues: ReadonlySet<string>): boolean =>
  queuesAbove(job).some((queue) => queues.has(queue));
