/**
 * Keeps the jobs that have finished. Each job is in one *list* of its queue, which has a limit for the number and for the
 * age of its jobs. There are four kinds of lists:
 *
 * - Jobs with equal `removeOnComplete` or `removeOnFail` share a list. They count as data, like unfinished jobs, and only
 *   the limits of their own list remove them.
 * - `unlimited completed` and `unlimited failed` have BullMQ's jobs without such an option. They count as data too. As in
 *   Redis, the limit of any later job or worker removes them.
 * - `completed` and `failed` have the jobs with a default `retention`. The newest job's `retention` applies.
 * - `removed` keeps, for a minute, the results of jobs that were removed soon after they finished. A client might still
 *   ask for such a result, or repeat its acknowledgement.
 *
 * The lists of the last two kinds are *optional*, and together take at most `historyBytes` of memory, and
 * `historyPayloadBytes` on the disk. Beyond that, the largest of them loses its oldest jobs, so that a busy queue does
 * not empty the history of a quiet queue.
 */

import { historyBytesOnDisk } from "../../../machine/quota.ts";
import { sizeOfText } from "../../../machine/size.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import type { Row, Table, Tables } from "../../../machine/typed/tables.ts";
import { emptyTree, type Tree } from "../../../platform/runtime/collections/tree.ts";
import { joinNames } from "../../shared/checks.ts";
import {
  earlierIdOf,
  type FinishedJob,
  isDependency,
  isKeptAsData,
  type KeepJobs,
  keepOf,
  type OfSerial,
} from "../records.ts";
import { type Batch, MAX_PLAIN_EVENT_BYTES } from "./batch.ts";
import type { ChildTables } from "./children.ts";
import { compareStrings, hasIdentity, type Identity, JobList, ORDERS } from "./job-list.ts";
import { newJobFormat, payloadBytesOfJob, SharedOptions, sizeOfFinished, sizeOfOptions } from "./job-rows.ts";
import type { JournalTables } from "./journal-tables.ts";

type Context = CommandContext<never>;
type EndState = FinishedJob["state"];

/** The timer of a list. The row exists while the list has jobs. */
interface ListRow extends Row {
  /** The cluster's `elapsedMs` at which the timer fires. Infinity if it is not set. */
  readonly dueMs: number;
  /** Set for an unlimited list, until all jobs that exceed this limit are removed. */
  readonly limit?: Limit | undefined;
}

/** Keeps the jobs that are among the newest `count` of their state, and have finished after the time `after`. */
interface Limit {
  readonly count: number;
  readonly after: number;
}

/** The index of a list that has jobs. */
interface List {
  readonly queue: string;
  readonly id: string;
  readonly jobs: JobList<FinishedJob>;
  /** Only counted for optional lists. */
  bytes: number;
  payloadBytes: number;
}

/** The indexes of a queue that has finished jobs. */
interface QueueHistory extends Readonly<Record<EndState, JobList<FinishedJob>>> {
  readonly lists: Map<string, List>;
  /** The failed jobs that have an identity. */
  readonly identified: JobList<FinishedJob>;
  /** The options of the jobs that count as data. */
  readonly options: SharedOptions;
}

const NO_LIMIT = Number.POSITIVE_INFINITY;
const UNLIMITED_LISTS = { completed: "unlimited completed", failed: "unlimited failed" };
const REMOVED_LIST = { count: 10_000, ageMs: 60_000 };
/** Bounds the search for the rank of a job among all jobs of its state. */
const MAX_RANK_VISITS = 1_000;
/** The list `completed` has at most this size of payloads, so that a drained backlog gives its disk space back. */
const MAX_COMPLETED_PAYLOAD_BYTES = 32 * 1024 * 1024;
/** The number of jobs that one command deletes, so that it does not block the node. A timer continues the work. */
const MAX_DELETIONS = 500;
/** The extra deletions that may offset a command's own growth. This many jobs add up to the largest message. */
const MAX_EXTRA_DELETIONS = 16_000;
/** The expiry timer of a list fires at most this often, so that many jobs expire with one log entry. */
const EXPIRY_INTERVAL_MS = 1_000;
/** Memory estimates: the smallest job, the row of a list with its indexes, and the timer and table entries of a list. */
const MIN_JOB_BYTES = 500;
const LIST_BYTES = 1_200;
const LIST_EXTRA_BYTES = 1_100;

export class JobHistory {
  /**
   * The number of failed jobs by queue that the running command has deleted before their age was reached. This is not
   * an index: `settle.ts` reports it.
   */
  readonly evictions = new Map<string, number>();
  /**
   * The failed dependencies that the running command has deleted or renamed, and for which their parents might still
   * wait. This is not an index either: `bullmq/dependencies.ts` tells the parents.
   */
  readonly awaited: (readonly [queue: string, FinishedJob])[] = [];
  /** The jobs in optional lists, and the jobs that count as data. */
  readonly #optional: Table<FinishedJob>;
  readonly #kept: Table<FinishedJob>;
  readonly #rows: Table<ListRow>;
  readonly #children: ChildTables;
  readonly #journals: JournalTables;
  readonly #batch: Batch;
  /** The number of jobs that the running command may still delete. Each job that it adds allows more. */
  #deletionsLeft = MAX_DELETIONS;
  readonly #queues = new Map<string, QueueHistory>();
  /** The optional lists, by each of their two sizes. */
  readonly #byMemory = new ListsBySize("bytes");
  readonly #byPayloads = new ListsBySize("payloadBytes");

  constructor(tables: Tables, children: ChildTables, journals: JournalTables, batch: Batch) {
    const onChange = (queue: string, before: FinishedJob | undefined, after: FinishedJob | undefined): number =>
      (before === undefined ? 0 : this.#index(queue, before, -1)) +
      (after === undefined ? 0 : this.#index(queue, after, 1));
    const options = { newFormat: newJobFormat<FinishedJob>, payloadBytesOf: payloadBytesOfJob, onChange };
    this.#optional = tables.addTable({ ...options, sizeOf: sizeOfOptional, isExempt: true });
    this.#kept = tables.addTable({ ...options, sizeOf: sizeOfFinished });
    this.#rows = tables.addTable({ sizeOf: () => LIST_BYTES, isExempt: true });
    this.#children = children;
    this.#journals = journals;
    this.#batch = batch;
  }

  /** The memory of all optional lists. */
  get bytes(): number {
    return this.#byMemory.bytes;
  }

  /** The size of the payloads in all optional lists. */
  get payloadBytes(): number {
    return this.#byPayloads.bytes;
  }

  /** Returns the jobs of a queue in one state, the newest first; undefined if the queue has no finished jobs. */
  listOf(queue: string, state: EndState): JobList<FinishedJob> | undefined {
    return this.#queues.get(queue)?.[state];
  }

  /** Yields the names of the queues that have completed or failed jobs. */
  *queues(): Generator<string> {
    for (const [queue, { completed, failed }] of this.#queues) if (completed.size + failed.size > 0) yield queue;
  }

  /** Returns a finished job. Also finds a job in the list `removed`, whose `data` is undefined. */
  find({ queue, id, serial }: OfSerial): FinishedJob | undefined {
    const latest = this.#get(queue, id);
    return serial === undefined || latest?.serial === serial ? latest : this.#get(queue, earlierIdOf(id, serial));
  }

  /** Returns the newest failed job of an identity. */
  newestFailed(queue: string, identity: Identity): FinishedJob | undefined {
    return this.#queues.get(queue)?.identified.ofIdentity(identity, "newest");
  }

  /** Adds a job that has just finished, and removes the jobs that then exceed the limits of its list. */
  add(queue: string, job: FinishedJob, context: Context): void {
    this.#deletionsLeft += 2; // One for its own list, and one for the list `removed`.
    if (keepOf(job, job.state)?.count === 0) {
      this.#unlink(queue, job, context);
      this.#keepOutcome(queue, job, context);
    } else {
      const options = this.#queues.get(queue)?.options.get(job.options.text) ?? job.options;
      this.#addToList(queue, options === job.options ? job : { ...job, options }, context);
    }
  }

  /** Applies the limit of a job that has just finished, or else that of its worker, to the unlimited list. */
  applyLimit(queue: string, job: FinishedJob, ofWorker: KeepJobs | undefined, context: Context): void {
    const keep = job.options.retention === undefined ? (keepOf(job, job.state) ?? ofWorker) : undefined;
    const row = keep && keep.count !== 0 && this.#rows.get(queue, UNLIMITED_LISTS[job.state]);
    if (!row) return;
    const count = Math.min(keep.count ?? NO_LIMIT, row.limit?.count ?? NO_LIMIT);
    const after = Math.max(job.finishedAt - (keep.ageMs ?? NO_LIMIT), row.limit?.after ?? -NO_LIMIT);
    this.#rows.put(queue, { ...row, limit: { count, after } });
    this.#trim(queue, row.id, context);
  }

  /** Replaces a job, without changing its position. */
  replace(queue: string, job: FinishedJob): void {
    this.#tableOf(job).put(queue, job);
  }

  /**
   * Frees an id for a new job. A finished job that counts as data stays, under another id.
   *
   * @param isRetry true if the unfinished job is the finished job, which is added again
   */
  freeId(queue: string, id: string, isRetry: boolean, context: Context): void {
    const found = this.#get(queue, id);
    if (found === undefined) return;
    // A job that is retried still needs the outcomes of its children, its parent, and its journal.
    const job = isRetry ? { ...withoutJournal(found), children: undefined, parent: undefined } : found;
    const earlier = { ...job, id: earlierIdOf(id, job.serial) };
    if (isOptional(job) || isRetry) {
      this.delete(queue, job, context);
      if (isRecent(job, context)) this.#keepOutcome(queue, earlier, context);
    } else {
      this.#leaveParent(queue, job);
      this.#kept.delete(queue, id);
      this.#kept.put(queue, earlier);
    }
  }

  /** Deletes a finished job entirely, without keeping its result in the list `removed`. */
  delete(queue: string, job: FinishedJob, context: Context): void {
    const list = listIdOf(job);
    this.#unlink(queue, job, context);
    this.#tableOf(job).delete(queue, job.id);
    if (this.#queues.get(queue)?.lists.has(list)) return;
    this.#rows.delete(queue, list);
    context.clearTimer(timerOf(queue, list));
  }

  /** Removes the expired jobs of a list. Called when the list's timer has fired. */
  expire(queue: string, list: string, context: Context): void {
    const row = this.#rows.get(queue, list);
    if (row === undefined) return;
    this.#rows.put(queue, { ...row, dueMs: NO_LIMIT });
    this.#trim(queue, list, context);
  }

  /**
   * Removes the oldest jobs of the largest optional lists, until these lists fit into their share of the quota.
   *
   * The disk quota can fall for a moment, as when another program fills the disk. That must not delete failed jobs, so
   * the disk quota only keeps the lists from growing. The memory quota also shrinks them.
   *
   * @param before the sizes before the running command. At least its growth is freed, even if all old jobs are small
   */
  trimToFit(before: Pick<JobHistory, "bytes" | "payloadBytes">, context: Context): void {
    if (this.bytes === 0) return;
    const maxBytes = Math.min(context.historyBytes, Math.max(historyBytesOnDisk(context), before.bytes));
    const maxPayloadBytes = Math.max(context.historyPayloadBytes, before.payloadBytes);
    const growth = Math.max(0, this.bytes - before.bytes) + Math.max(0, this.payloadBytes - before.payloadBytes);
    this.#deletionsLeft += Math.min((2 * growth) / MIN_JOB_BYTES, MAX_EXTRA_DELETIONS);
    for (;;) {
      const largest = this.#byMemory.largestAbove(maxBytes) ?? this.#byPayloads.largestAbove(maxPayloadBytes);
      if (largest === undefined) return;
      if (!this.#mayDelete) {
        context.setTimer("history", 0, "historyFull");
        return;
      }
      this.#removeOldest(largest, context);
    }
  }

  /** Called after each command. */
  reset(): void {
    this.evictions.clear();
    this.awaited.length = 0;
    this.#deletionsLeft = MAX_DELETIONS;
  }

  get #mayDelete(): boolean {
    return this.#deletionsLeft > 0 && !this.#batch.isOutputFull;
  }

  /** Takes a job that is deleted out of its flow, and discards its journal. */
  #unlink(queue: string, job: FinishedJob, context: Context): void {
    this.#leaveParent(queue, job);
    if (job.children !== undefined) this.#children.discard(queue, job.children, context);
    if (job.journal !== undefined) this.#journals.discard(queue, job.journal, context);
  }

  #leaveParent(queue: string, job: FinishedJob): void {
    const { state, data, parent } = job;
    if (parent === undefined || !isDependency(parent) || state !== "failed" || data === undefined) return;
    this.awaited.push([queue, job]);
    this.#batch.bytes += MAX_PLAIN_EVENT_BYTES; // The parent gets its event when the batch can no longer stop.
  }

  #get(queue: string, id: string): FinishedJob | undefined {
    return this.#optional.get(queue, id) ?? this.#kept.get(queue, id);
  }

  #tableOf(job: FinishedJob): Table<FinishedJob> {
    return isOptional(job) ? this.#optional : this.#kept;
  }

  #addToList(queue: string, job: FinishedJob, context: Context): void {
    const id = listIdOf(job);
    this.#tableOf(job).put(queue, job);
    if (this.#rows.get(queue, id) === undefined) this.#rows.put(queue, { id, dueMs: NO_LIMIT });
    this.#trim(queue, id, context);
  }

  /** Removes the jobs that exceed the count or the age of a list, and sets the timer for the next expiry. */
  #trim(queue: string, id: string, context: Context): void {
    const list = this.#queues.get(queue)?.lists.get(id) as List;
    const row = this.#rows.get(queue, id) as ListRow;
    for (let oldest = list.jobs.last; oldest !== undefined; oldest = list.jobs.last) {
      const leftMs = row.limit && this.#exceeds(list, oldest, row.limit) ? 0 : timeLeftOf(list, oldest, context);
      if (leftMs <= 0 && this.#mayDelete) {
        this.#removeOldest(list, context);
        continue;
      }
      if (leftMs > 0 && row.limit !== undefined) this.#rows.put(queue, { ...row, limit: undefined });
      const delayMs = leftMs <= 0 ? 0 : Math.max(leftMs, EXPIRY_INTERVAL_MS);
      if (context.elapsedMs + delayMs >= row.dueMs) return;
      this.#rows.put(queue, { ...row, dueMs: context.elapsedMs + delayMs });
      this.#batch.countOutput(queue, id);
      context.setTimer(timerOf(queue, id), delayMs, "historyExpired", { queue, list: id });
      return;
    }
  }

  /** Returns true if a limit removes the oldest job of an unlimited list. If its rank is unknown, the job stays. */
  #exceeds({ queue, jobs }: List, oldest: FinishedJob, { count, after }: Limit): boolean {
    if (oldest.finishedAt <= after || jobs.size > count) return true;
    const all = this.listOf(queue, oldest.state) as JobList<FinishedJob>;
    return all.size > count && all.size - all.countAfter(oldest, MAX_RANK_VISITS) > count;
  }

  /** Removes a job, but keeps its result if it is recent. */
  #removeOldest({ queue, id, jobs }: List, context: Context): void {
    this.#deletionsLeft--;
    const job = jobs.last as FinishedJob;
    if (id === "failed" && context.elapsedMs - job.sinceMs < (limitsOf(jobs).ageMs ?? 0)) {
      this.evictions.set(queue, (this.evictions.get(queue) ?? 0) + 1);
    }
    this.delete(queue, job, context);
    if (job.data !== undefined && isRecent(job, context)) this.#keepOutcome(queue, job, context);
  }

  #keepOutcome(queue: string, job: FinishedJob, context: Context): void {
    const place = { position: context.fencingToken(), sinceMs: context.elapsedMs };
    const outcome = { ...withoutJournal(job), data: undefined, children: undefined, log: undefined, ...place };
    this.#addToList(queue, outcome, context);
  }

  /** Returns the bytes by which the shared options have grown or shrunk. */
  #index(queue: string, job: FinishedJob, sign: 1 | -1): number {
    const history = this.#queues.get(queue) ?? newQueueHistory();
    const list = history.lists.get(listIdOf(job)) ?? newList(queue, job);
    list.jobs.update(job, sign);
    if (job.data !== undefined) {
      history[job.state].update(job, sign);
      if (job.state === "failed" && hasIdentity(job)) history.identified.update(job, sign);
    }
    if (isOptional(job)) {
      this.#byMemory.resize(list, sign * sizeOfOptional(job));
      this.#byPayloads.resize(list, sign * payloadBytesOfJob(job));
    }
    if (list.jobs.size === 0) history.lists.delete(list.id);
    else history.lists.set(list.id, list);
    if (history.lists.size === 0) this.#queues.delete(queue);
    else this.#queues.set(queue, history);
    return isOptional(job) ? 0 : history.options.count(job.options, sign);
  }
}

/** The optional lists that have jobs, ordered by one of their sizes. */
class ListsBySize {
  /** The sum of that size. */
  bytes = 0;
  readonly #size: "bytes" | "payloadBytes";
  readonly #sorted: Tree<List, undefined>;
  /** The lists that have changed since the largest one was last needed. Most of the time, it is not needed. */
  readonly #unsorted = new Set<List>();

  constructor(size: "bytes" | "payloadBytes") {
    this.#size = size;
    this.#sorted = emptyTree(
      (a, b) => a[size] - b[size] || compareStrings(a.queue, b.queue) || compareStrings(a.id, b.id),
    );
  }

  /** Returns the largest list if all lists together are larger than `maxBytes`. */
  largestAbove(maxBytes: number): List | undefined {
    if (this.bytes <= maxBytes) return undefined;
    for (const list of this.#unsorted) this.#sorted.set(list, undefined);
    this.#unsorted.clear();
    return this.#sorted.maxKey();
  }

  /** Updates the size of a list whose jobs have just changed. */
  resize(list: List, growth: number): void {
    if (growth === 0) return;
    if (this.#unsorted.has(list) || this.#sorted.delete(list)) this.bytes -= list[this.#size];
    list[this.#size] += growth;
    if (list.jobs.size === 0 || list[this.#size] === 0) this.#unsorted.delete(list);
    else {
      this.#unsorted.add(list);
      this.bytes += list[this.#size];
    }
  }
}

const newQueueHistory = (): QueueHistory => ({
  lists: new Map(),
  completed: new JobList(ORDERS.newestFirst),
  failed: new JobList(ORDERS.newestFirst),
  identified: new JobList(ORDERS.identity),
  options: new SharedOptions(),
});

function newList(queue: string, job: FinishedJob): List {
  const bytes = LIST_BYTES + LIST_EXTRA_BYTES + 4 * sizeOfText(queue);
  return { queue, id: listIdOf(job), jobs: new JobList(ORDERS.newestFirst), bytes, payloadBytes: 0 };
}

function listIdOf(job: FinishedJob): string {
  if (job.data === undefined) return "removed";
  const keep = keepOf(job, job.state);
  if (keep !== undefined) return `${job.state} ${keep.count} ${keep.ageMs}`;
  return job.options.retention === undefined ? UNLIMITED_LISTS[job.state] : job.state;
}

/** Returns the limits of a list, which are those of its newest job. */
function limitsOf(jobs: List["jobs"]): KeepJobs {
  const job = jobs.first as FinishedJob;
  if (job.data === undefined) return REMOVED_LIST;
  const [count = NO_LIMIT, completedAgeMs = NO_LIMIT, failedAgeMs = NO_LIMIT] = job.options.retention ?? [];
  return keepOf(job, job.state) ?? { count, ageMs: job.state === "completed" ? completedAgeMs : failedAgeMs };
}

/** Returns the time for which the limits of a list still keep its oldest job. */
function timeLeftOf({ id, jobs, payloadBytes }: List, oldest: FinishedJob, { elapsedMs }: Context): number {
  const { count = NO_LIMIT, ageMs = NO_LIMIT } = limitsOf(jobs);
  const isFull = jobs.size > count || (id === "completed" && payloadBytes > MAX_COMPLETED_PAYLOAD_BYTES);
  return isFull ? 0 : ageMs - (elapsedMs - oldest.sinceMs);
}

/** Counts the options in full, so that removing any job of an optional list frees its whole size. */
const sizeOfOptional = (job: FinishedJob): number => sizeOfFinished(job) + sizeOfOptions(job.options);
/** Adds no field to other jobs, because that would take memory. */
const withoutJournal = (job: FinishedJob): FinishedJob => (job.journal ? { ...job, journal: undefined } : job);
const isOptional = (job: FinishedJob): boolean => job.data === undefined || !isKeptAsData(job, job.state);
const isRecent = ({ sinceMs }: FinishedJob, { elapsedMs }: Context): boolean =>
  elapsedMs - sinceMs < REMOVED_LIST.ageMs;
const timerOf = (queue: string, list: string): string => `history ${joinNames(queue, list)}`;
