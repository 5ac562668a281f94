/**
 * The waiting jobs of a queue, by priority. A tree of bit masks finds the next priority that has jobs in constant time,
 * however many there are.
 */

import { firstOf, newOrderedSet, type OrderedSet, remove } from "../shared/ordered-set.ts";

export interface Priorities {
  /** The ids of the jobs, for each priority that has some. */
  readonly lists: Map<number, OrderedSet>;
  /**
   * By node: a bit for each of its children below which there are jobs. The root is node 1, and the children of node n
   * begin with n * 32. The default priority, 0, has no leaf, so that most queues do not use the tree.
   */
  readonly masks: Map<number, number>;
  size: number;
}

/** The same as in BullMQ. */
export const MAX_PRIORITY = 2 ** 21;
const BITS = 5;
const LAST_CHILD = 2 ** BITS - 1;
/** The node of a priority is this one plus the priority. */
const FIRST_LEAF = 2 ** (5 * BITS);

export const newPriorities = (): Priorities => ({ lists: new Map(), masks: new Map(), size: 0 });

/** @param add `append` or `prepend` @returns the position */
export function addByPriority(
  jobs: Priorities,
  priority: number,
  id: string,
  add: (set: OrderedSet, name: string) => number,
): number {
  let list = jobs.lists.get(priority);
  if (list === undefined) {
    list = newOrderedSet();
    jobs.lists.set(priority, list);
    mark(jobs, priority, true);
  }
  jobs.size++;
  return add(list, id);
}

export function removeByPriority(jobs: Priorities, priority: number, position: number): void {
  const list = jobs.lists.get(priority);
  if (list === undefined) return;
  jobs.size--;
  remove(list, position);
  if (list.at.size > 0) return;
  jobs.lists.delete(priority);
  mark(jobs, priority, false);
}

function mark({ masks }: Priorities, priority: number, hasJobs: boolean): void {
  if (priority === 0) return;
  for (let node = FIRST_LEAF + priority; node > 1; node >>= BITS) {
    const [parent, bit] = [node >> BITS, 1 << (node & LAST_CHILD)];
    const siblings = (masks.get(parent) ?? 0) & ~bit;
    if (hasJobs || siblings !== 0) masks.set(parent, hasJobs ? siblings | bit : siblings);
    else masks.delete(parent);
    if (siblings !== 0) return;
  }
}

const lowestBit = (mask: number): number => 31 - Math.clz32(mask & -mask);

/** Returns the lowest priority from `from` on that has jobs; null if there is none. */
export function nextPriority({ lists, masks }: Priorities, from: number): number | null {
  if (lists.has(from)) return from;
  for (let node = FIRST_LEAF + from; node > 1; node >>= BITS) {
    const later = (masks.get(node >> BITS) ?? 0) & (-2 << (node & LAST_CHILD));
    if (later === 0) continue;
    let found = (node & ~LAST_CHILD) + lowestBit(later);
    while (found < FIRST_LEAF) found = (found << BITS) + lowestBit(masks.get(found) ?? 1);
    return found - FIRST_LEAF;
  }
  return null;
}

/** Returns the first job with the lowest priority, or null. */
export function firstByPriority(jobs: Priorities): string | null {
  const list = jobs.size === 0 ? undefined : jobs.lists.get(nextPriority(jobs, 0) ?? 0);
  return list === undefined ? null : firstOf(list);
}
