/**
 * Keeps the jobs that have finished. They are stored apart from their queues, so they count neither toward a queue's
 * limits, nor toward the memory share of a queue. Each queue has three lists here:
 *
 * - `completed` and `failed` keep jobs as long as `removeOnComplete` and `removeOnFail` allow.
 * - `removed` keeps, for a minute, the results of jobs that were removed soon after they finished. A client might still
 * wait for such a result, or repeat its acknowledgement.
 *
 * All lists together take at most `historyBytes`. Beyond that, the largest list loses its oldest jobs, so that a busy
 * queue does not empty the history of a quiet queue.
 */

import { sizeOfText } from "../../../machine/size.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import type { Row, Table, Tables } from "../../../machine/typed/tables.ts";
import { emptyTree } from "../../../platform/runtime/tree.ts";
import { joinNames } from "../../shared/checks.ts";
import type { ChildOutcome, FinishedJob, OfSerial } from "../records.ts";
import { dropOutcomes } from "./children.ts";
import { JobList, ORDERS } from "./job-list.ts";
import { newJobFormat, sizeOfFinished } from "./job-rows.ts";

type Context = CommandContext<never>;
export type ListKind = FinishedJob["state"] | "removed";

interface Retention {
  readonly count: number;
  readonly ageMs: number;
}

/**
 * The settings of a list, as a row of a table. The row exists while the list has jobs. `retentionAfter` decides its
 * count and age.
 */
interface ListRow extends Retention {
  readonly id: ListKind;
  /** The cluster's `elapsedMs` at which the list's expiry timer fires. Infinity if no timer is set. */
  readonly dueMs: number;
}

/** The index of a list that has jobs. */
interface ListIndex {
  readonly key: string;
  readonly queue: string;
  readonly jobs: JobList<FinishedJob>;
  bytes: number;
}

const NO_LIMIT = Number.POSITIVE_INFINITY;
const DAY_MS = 24 * 60 * 60 * 1_000;
const DEFAULTS: Readonly<Record<ListKind, Retention>> = {
  completed: { count: 10_000, ageMs: DAY_MS },
  failed: { count: 10_000, ageMs: 14 * DAY_MS },
  removed: { count: 10_000, ageMs: 60_000 },
};
/** The maximum number of rows that one call deletes, so that it does not block the node. A timer continues the work. */
const MAX_STEPS = 200;
/** The expiry timer of a list fires at most this often, so that many jobs expire with one log entry. */
const EXPIRY_INTERVAL_MS = 1_000;
/** Memory estimates: the smallest job, the row of a list with its index, and the timer and table entries of a list. */
const MIN_JOB_BYTES = 500;
const LIST_BYTES = 600;
const LIST_EXTRA_BYTES = 1_100;

export class JobHistory {
  readonly #jobs: Table<FinishedJob>;
  readonly #rows: Table<ListRow>;
  readonly #childOutcomes: Table<ChildOutcome & Row>;
  /** The indexes of the lists, by the joined names of queue and `ListKind`. */
  readonly #lists = new Map<string, ListIndex>();
  readonly #bySize = emptyTree<ListIndex, undefined>(
    (a, b) => a.bytes - b.bytes || (a.key < b.key ? -1 : +(a.key > b.key)),
  );
  #bytes = 0;

  constructor(tables: Tables & { readonly childOutcomes: Table<ChildOutcome & Row> }) {
    const onChange = (queue: string, before: FinishedJob | undefined, after: FinishedJob | undefined): void => {
      if (before !== undefined) this.#index(queue, before, -1);
      if (after !== undefined) this.#index(queue, after, 1);
    };
    this.#jobs = tables.addTable({ sizeOf: sizeOfFinished, newFormat: newJobFormat, isExempt: true, onChange });
    this.#rows = tables.addTable({ sizeOf: () => LIST_BYTES, isExempt: true });
    this.#childOutcomes = tables.childOutcomes;
  }

  /** Returns the jobs of a list, the newest first; undefined if it has none. */
  listOf(queue: string, kind: ListKind): JobList<FinishedJob> | undefined {
    return this.#lists.get(joinNames(queue, kind))?.jobs;
  }

  /** Yields the names of the queues that have completed or failed jobs. */
  *queues(): Generator<string> {
    for (const queue of this.#rows.names()) {
      if (this.#rows.get(queue, "completed") ?? this.#rows.get(queue, "failed")) yield queue;
    }
  }

  /** Returns a finished job. Also finds a job in the list `removed`, whose `data` is undefined. */
  find({ queue, id, serial }: OfSerial): FinishedJob | undefined {
    const latest = this.#jobs.get(queue, id);
    if (serial === undefined || latest?.serial === serial) return latest;
    return this.#jobs.get(queue, joinNames(id, `${serial}`));
  }

  /** Adds a job that has just finished, and trims its list as its `removeOnComplete` or `removeOnFail` says. */
  add(queue: string, job: FinishedJob, context: Context): void {
    const { removeOnComplete, removeOnFail } = job.options;
    const own = job.state === "completed" ? removeOnComplete : removeOnFail;
    if (own?.count === 0) this.#keepOutcome(queue, job, context);
    else {
      this.#jobs.put(queue, job);
      this.#trim(queue, retentionAfter(this.#rowOf(queue, job.state), own), context);
    }
    this.makeRoomFor(job, context);
  }

  /** Replaces a kept job, without changing its position. If the job has grown, the caller must call `makeRoomFor`. */
  replace(queue: string, job: FinishedJob): void {
    this.#jobs.put(queue, job);
  }

  /**
   * Removes the finished job with an id, because a new job reuses the id.
   *
   * @param key the `Children.key` of the new job, if it has children
   */
  freeId(queue: string, id: string, key: number | undefined, context: Context): void {
    const found = this.#jobs.get(queue, id);
    if (found === undefined) return;
    // If the new job is a retry of this parent, it still needs the outcomes of the children. They must not be deleted.
    const job = found.children?.key === key ? { ...found, children: undefined } : found;
    this.delete(queue, job, context);
    if (isRecent(job, context)) this.#keepOutcome(queue, { ...job, id: joinNames(id, `${job.serial}`) }, context);
  }

  /** Deletes a finished job entirely, without keeping its result in the list `removed`. */
  delete(queue: string, job: FinishedJob, context: Context): void {
    const kind = kindOf(job);
    this.#jobs.delete(queue, job.id);
    if (job.children !== undefined) dropOutcomes(this.#childOutcomes, queue, job.children);
    if (this.listOf(queue, kind) !== undefined) return;
    this.#rows.delete(queue, kind);
    context.clearTimer(timerOf(queue, kind));
  }

  /** Removes the expired jobs of a list. Called when the list's timer has fired. */
  expire(queue: string, kind: ListKind, context: Context): void {
    const row = this.#rows.get(queue, kind);
    if (row !== undefined) this.#trim(queue, { ...row, dueMs: NO_LIMIT }, context);
  }

  /** Removes the oldest jobs of the largest lists, until the history fits into `historyBytes`. */
  makeRoom(context: Context, maxSteps = MAX_STEPS): void {
    if (this.#bytes === 0) return;
    const { historyBytes } = context;
    for (let steps = 0; this.#bytes > historyBytes; ) {
      if (steps >= maxSteps) {
        context.setTimer("history", 0, "historyFull");
        return;
      }
      const { queue, jobs } = this.#bySize.maxKey() as ListIndex;
      steps += this.#remove(queue, jobs.last as FinishedJob, context);
    }
  }

  /** Calls `makeRoom` with enough steps to free as many bytes as this job has added, even if all old jobs are small. */
  makeRoomFor(job: FinishedJob, context: Context): void {
    this.makeRoom(context, MAX_STEPS + (2 * sizeOfFinished(job)) / MIN_JOB_BYTES);
  }

  /**
   * Stores the row of a list, removes the jobs that exceed its count or age, and sets the timer for the next expiry.
   */
  #trim(queue: string, row: ListRow, context: Context): void {
    const { id: kind, count, ageMs } = row;
    const jobs = this.listOf(queue, kind) as JobList<FinishedJob>;
    const nowMs = context.elapsedMs;
    if (row !== this.#rows.get(queue, kind)) this.#rows.put(queue, row);
    for (let steps = 0, oldest = jobs.last; oldest !== undefined; oldest = jobs.last) {
      const leftMs = jobs.size > count ? 0 : ageMs - (nowMs - oldest.sinceMs);
      if (leftMs <= 0 && steps < MAX_STEPS) {
        steps += this.#remove(queue, oldest, context);
        continue;
      }
      const delayMs = leftMs <= 0 ? 0 : Math.max(leftMs, EXPIRY_INTERVAL_MS);
      if (nowMs + delayMs >= row.dueMs) return;
      this.#rows.put(queue, { ...row, dueMs: nowMs + delayMs });
      context.setTimer(timerOf(queue, kind), delayMs, "historyExpired", { queue, kind });
      return;
    }
  }

  /** Removes a job, but keeps its result if it is recent. Returns an upper bound of the number of deleted rows. */
  #remove(queue: string, job: FinishedJob, context: Context): number {
    this.delete(queue, job, context);
    if (job.data !== undefined && isRecent(job, context)) this.#keepOutcome(queue, job, context);
    return 1 + (job.children?.jobs.length ?? 0);
  }

  #keepOutcome(queue: string, job: FinishedJob, context: Context): void {
    if (job.children !== undefined) dropOutcomes(this.#childOutcomes, queue, job.children);
    const [position, sinceMs] = [context.fencingToken(), context.elapsedMs];
    this.#jobs.put(queue, { ...job, data: undefined, children: undefined, position, sinceMs });
    this.#trim(queue, this.#rowOf(queue, "removed"), context);
  }

  #rowOf(queue: string, kind: ListKind): ListRow {
    return this.#rows.get(queue, kind) ?? { id: kind, ...DEFAULTS[kind], dueMs: NO_LIMIT };
  }

  #index(queue: string, job: FinishedJob, sign: 1 | -1): void {
    const key = joinNames(queue, kindOf(job));
    let list = this.#lists.get(key);
    if (list === undefined) {
      const bytes = LIST_BYTES + LIST_EXTRA_BYTES + 4 * sizeOfText(key);
      list = { key, queue, jobs: new JobList(ORDERS.newestFirst), bytes };
      this.#lists.set(key, list);
    } else {
      this.#bySize.delete(list);
      this.#bytes -= list.bytes;
    }
    list.jobs.update(job, sign);
    list.bytes += sign * sizeOfFinished(job);
    if (list.jobs.size === 0) this.#lists.delete(key);
    else {
      this.#bySize.set(list, undefined);
      this.#bytes += list.bytes;
    }
  }
}

/** Returns the row of a list, with the count and age that apply after a job with the retention `own` was added. */
function retentionAfter(row: ListRow, own: Partial<Retention> | undefined): ListRow {
  const defaults = DEFAULTS[row.id];
  // A job without such an option gets the defaults, unless earlier jobs have asked for a longer history.
  const wanted = own ?? { count: Math.max(row.count, defaults.count), ageMs: Math.max(row.ageMs, defaults.ageMs) };
  const { count = NO_LIMIT, ageMs = NO_LIMIT } = wanted;
  return count === row.count && ageMs === row.ageMs ? row : { ...row, count, ageMs };
}

const isRecent = ({ sinceMs }: FinishedJob, { elapsedMs }: Context): boolean =>
  elapsedMs - sinceMs < DEFAULTS.removed.ageMs;
const kindOf = ({ data, state }: FinishedJob): ListKind => (data === undefined ? "removed" : state);
const timerOf = (queue: string, kind: ListKind): string => `history ${joinNames(queue, kind)}`;
