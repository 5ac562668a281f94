/**
 * The sorted lists of a queue's jobs. They are only indexes, and are rebuilt from the jobs when a snapshot is loaded.
 */

import { countLowerKeys, emptyTree, keyAt, type Tree } from "../../../base/collections/tree.ts";
import { MAX_PRIORITY } from "../bounds.ts";
import { flowOf, groupOf, type OpenJob, type StoredOptions } from "../records.ts";

/** The fields by which lists sort jobs. */
export interface SortKey
  extends Pick<
    OpenJob,
    "serial" | "position" | "dueMs" | "timeOfDay" | "isBehind" | "deduplicationId" | "taken" | "parent" | "children"
  > {
  readonly options: Pick<StoredOptions, "group" | "orderKey" | "priority" | "schedule">;
}

/** Jobs have the same identity if they have the same deduplication id, or if the same schedule has added them. */
export type JobIdentity = Pick<SortKey, "deduplicationId" | "options">;

export const hasIdentity = ({ deduplicationId, options }: JobIdentity): boolean =>
  (deduplicationId ?? options.schedule) !== undefined;

/** A position in a list. A client gets it with each page, and sends it back to get the next page. */
export interface JobCursor {
  readonly group: string;
  /** `dueMs` for a delayed job, and the result of `rankOf` for any other job. */
  readonly rank: number;
  readonly position: number;
}

export const compareStrings = (a: string, b: string): number => (a === b ? 0 : a < b ? -1 : 1);
const compareGroups = (a: SortKey, b: SortKey): number =>
  a.options === b.options ? 0 : compareStrings(groupOf(a), groupOf(b));
/** A *sequence* consists of the ordered jobs of a group that have the same `orderKey`, or that have none. */
const compareSequences = (a: SortKey, b: SortKey): number =>
  compareGroups(a, b) || compareStrings(a.options.orderKey ?? "", b.options.orderKey ?? "");
const compareIdentities = (a: JobIdentity, b: JobIdentity): number =>
  compareStrings(a.deduplicationId ?? "", b.deduplicationId ?? "") ||
  compareStrings(a.options.schedule ?? "", b.options.schedule ?? "");

export const positionOf = ({ position, serial }: SortKey): number => position ?? serial;

/** Returns the priority by which a waiting job is sorted. A job that waits for an earlier job sorts last. */
const rankOf = ({ isBehind, options }: SortKey): number => (isBehind ? MAX_PRIORITY + 1 : (options.priority ?? 0));

export const cursorOf = (job: SortKey): JobCursor => ({
  group: groupOf(job),
  rank: job.dueMs ?? rankOf(job),
  position: job.taken?.token ?? positionOf(job),
});

export const sortKeyOf = ({ group, rank, position }: JobCursor): SortKey => ({
  options: { group, priority: rank },
  dueMs: rank,
  serial: position,
});

/** Returns a key that sorts just before the jobs of a group whose priority number is at least `rank`. */
export const startOf = (group: string, rank = 0): SortKey =>
  sortKeyOf({ group, rank, position: -Number.MAX_SAFE_INTEGER });

const depthOf = ({ parent, children }: SortKey): number => (parent?.depth ?? 0) + Number(children !== undefined);
/** Within a flow, the deepest children and their parents go first, because the other jobs might add more children. */
const compareFlows = (a: SortKey, b: SortKey): number =>
  flowOf(a) - flowOf(b) || depthOf(b) - depthOf(a) || positionOf(a) - positionOf(b);

export const ORDERS = {
  /** By group, then by priority, then oldest first. The first job of each group is the job that it starts next. */
  waiting: (a, b) => compareGroups(a, b) || rankOf(a) - rankOf(b) || positionOf(a) - positionOf(b),
  delayed: (a, b) => (a.dueMs ?? 0) - (b.dueMs ?? 0) || positionOf(a) - positionOf(b),
  timeOfDay: (a, b) => (a.timeOfDay ?? 0) - (b.timeOfDay ?? 0) || positionOf(a) - positionOf(b),
  /** The key of a cursor has the token as its serial. */
  started: (a, b) => (a.taken?.token ?? a.serial) - (b.taken?.token ?? b.serial),
  oldestFlow: compareFlows,
  oldestFlowInGroup: (a, b) => compareGroups(a, b) || compareFlows(a, b),
  newestFirst: (a, b) => positionOf(b) - positionOf(a),
  /** By sequence, and then in the order in which the jobs were added. */
  added: (a, b) => compareSequences(a, b) || a.serial - b.serial,
  identity: (a, b) => compareIdentities(a, b) || a.serial - b.serial,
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

  has(job: Job): boolean {
    return this.#tree.has(job);
  }

  /** Adds a job if `sign` is 1, and otherwise removes it. */
  update(job: Job, sign: 1 | -1): void {
    if (sign === 1) this.#tree.set(job, undefined);
    else this.#tree.delete(job);
  }

  /** Returns the first job that sorts after a key. */
  after(place: SortKey): Job | undefined {
    return this.#tree.nextHigherKey(place) as Job | undefined;
  }

  /** Returns the last job that sorts before a key. */
  before(place: SortKey): Job | undefined {
    return this.#tree.nextLowerKey(place) as Job | undefined;
  }

  /** Returns the number of jobs that sort before a key, which is the index of a job of the list. */
  countBefore(place: SortKey): number {
    return countLowerKeys(this.#tree, place);
  }

  at(index: number): Job | undefined {
    return keyAt(this.#tree, index) as Job | undefined;
  }

  /** Returns the number of jobs that sort after a job of the list, or Infinity if that exceeds `max`. */
  countAfter(job: Job, max: number): number {
    const stop = (_job: SortKey, _: undefined, i: number) =>
      i > max ? { break: Number.POSITIVE_INFINITY } : undefined;
    return this.#tree.forRange(job, this.last ?? job, true, stop) - 1;
  }

  /** Returns the oldest or the newest job of an identity. Only for lists in the order `identity`. */
  ofIdentity(identity: JobIdentity, which: "oldest" | "newest"): Job | undefined {
    const { deduplicationId, options } = identity;
    const job =
      which === "oldest"
        ? this.after({ deduplicationId, options, serial: 0 })
        : this.before({ deduplicationId, options, serial: Number.POSITIVE_INFINITY });
    return job !== undefined && compareIdentities(job, identity) === 0 ? job : undefined;
  }

  /** Returns the oldest job in the sequence of an ordered job. Only for lists in the order `added`. */
  firstInSequence(job: SortKey): Job | undefined {
    const first = this.after({ options: job.options, serial: 0 });
    return first !== undefined && compareSequences(first, job) === 0 ? first : undefined;
  }

  /** Returns the first job of a group whose priority number is at least `priority`. Only for lists sorted by group. */
  firstOf(group: string, priority = 0): Job | undefined {
    const job = this.after(startOf(group, priority));
    return job !== undefined && groupOf(job) === group ? job : undefined;
  }
}
