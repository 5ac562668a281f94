/** The index from which `getGroups` reads. It follows from the rows of groups and from the finished jobs. */

import { emptyTree, type Tree } from "../../../base/collections/tree.ts";
import { namesAfter } from "../../shared/named-page.ts";

/** The groups of each queue that have a `GroupRow` or a finished job. The jobs without a group are left out. */
export class KnownGroups {
  /** By queue and by group, the number of these rows and jobs. */
  readonly #queues = new Map<string, Tree<string, number>>();

  /** Counts a row or a finished job of a group if `sign` is 1, and otherwise takes it back. */
  update(queue: string, group: string, sign: 1 | -1): void {
    if (group === "") return;
    const groups = this.#queues.get(queue) ?? emptyTree<string, number>();
    const count = (groups.get(group) ?? 0) + sign;
    if (count === 0) groups.delete(group);
    else groups.set(group, count);
    if (groups.size === 0) this.#queues.delete(queue);
    else this.#queues.set(queue, groups);
  }

  countOf(queue: string): number {
    return this.#queues.get(queue)?.size ?? 0;
  }

  /** Returns the number of a group's finished jobs, plus one if the group has a row. */
  countIn(queue: string, group: string): number {
    return this.#queues.get(queue)?.get(group) ?? 0;
  }

  /** Yields the ids that start with `prefix` and follow `after`, in order. */
  idsOf(queue: string, prefix: string, after: string): Generator<string> {
    return namesAfter(this.#queues.get(queue), prefix, after);
  }
}
