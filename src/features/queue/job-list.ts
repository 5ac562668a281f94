/** The sorted lists of the jobs of a queue. They are indexes: their order follows from the jobs alone. */

import { emptyTree, type Tree } from "../../platform/runtime/tree.ts";
import { groupOf, MAX_PRIORITY, type OpenJob, type SentOptions } from "./records.ts";

/** The fields by which lists sort jobs. */
export interface SortKey extends Pick<OpenJob, "serial" | "position" | "dueMs" | "isBehind"> {
  readonly options: Pick<SentOptions, "group" | "priority">;
}

/** A `SortKey` as clients get it, to continue a list. */
export interface Cursor {
  readonly group: string;
  /** `dueMs` of a delayed job, and otherwise `rankOf`. */
  readonly rank: number;
  readonly position: number;
}

const compareTexts = (a: string, b: string): number => (a === b ? 0 : a < b ? -1 : 1);
const compareGroups = (a: SortKey, b: SortKey): number =>
  a.options === b.options ? 0 : compareTexts(groupOf(a), groupOf(b));
const positionOf = ({ position, serial }: SortKey): number => position ?? serial;

/** Jobs that can't start yet come after all priorities. */
const rankOf = ({ isBehind, options }: SortKey): number => (isBehind ? MAX_PRIORITY + 1 : (options.priority ?? 0));

export const cursorOf = (job: SortKey): Cursor => ({
  group: groupOf(job),
  rank: job.dueMs ?? rankOf(job),
  position: positionOf(job),
});

export const sortKeyOf = ({ group, rank, position }: Cursor): SortKey => ({
  options: { group, priority: rank },
  dueMs: rank,
  serial: position,
});

/** Returns the place before the jobs of a group, or before those of them with a priority or a later one. */
export const startOf = (group: string, rank = 0): SortKey =>
  sortKeyOf({ group, rank, position: -Number.MAX_SAFE_INTEGER });

export const ORDERS = {
  /** The first job of a group is the one that it starts next. */
  waiting: (a, b) => compareGroups(a, b) || rankOf(a) - rankOf(b) || positionOf(a) - positionOf(b),
  delayed: (a, b) => (a.dueMs ?? 0) - (b.dueMs ?? 0) || positionOf(a) - positionOf(b),
  oldestFirst: (a, b) => positionOf(a) - positionOf(b),
  newestFirst: (a, b) => positionOf(b) - positionOf(a),
  /** The order in which the jobs of each group were added. */
  added: (a, b) => compareGroups(a, b) || a.serial - b.serial,
} satisfies Record<string, (a: SortKey, b: SortKey) => number>;

export class JobList<Job extends SortKey> {
  readonly #tree: Tree<SortKey, undefined>;

  constructor(order: (typeof ORDERS)[keyof typeof ORDERS]) {
    this.#tree = emptyTree(order);
  }

  get size(): number {
    return this.#tree.size;
  }

  get first(): Job | undefined {
    return this.#tree.minKey() as Job | undefined;
  }

  get last(): Job | undefined {
    return this.#tree.maxKey() as Job | undefined;
  }

  /** Adds a job if `sign` is 1, and otherwise removes it. */
  update(job: Job, sign: 1 | -1): void {
    if (sign === 1) this.#tree.set(job, undefined);
    else this.#tree.delete(job);
  }

  /** Returns the job that follows a place. */
  after(place: SortKey): Job | undefined {
    return this.#tree.nextHigherKey(place) as Job | undefined;
  }

  /** For lists that are sorted by group: returns the first job of a group, from a priority on. */
  firstOf(group: string, priority = 0): Job | undefined {
    const job = this.after(startOf(group, priority));
    return job !== undefined && groupOf(job) === group ? job : undefined;
  }
}
