/**
 * Keeps the jobs that have finished. Each job is in one *list* of its queue, which has a limit for the number and for the
 * age of its jobs. There are four kinds of lists:
 *
 * - Jobs with equal `removeOnComplete` or `removeOnFail` share a list. They count as data, like unfinished jobs, and only
 *   the limits of their own list remove them.
 * - `unlimited completed` and `unlimited failed` have BullMQ's jobs without such an option. They count as data too. As in
 *   Redis, the limit of any later job or worker removes them.
 * - `completed` and `failed` have the jobs with a default `retention`. The newest job's `retention` applies.
 * - `removed` keeps, for a minute, the results and the streams of jobs that were removed soon after they finished. A
 *   client might still ask for them, or repeat its acknowledgement.
 *
 * The lists of the last two kinds are *optional*. The lists `failed` are evictable data (`machine/quota.ts`), and
 * together take at most `failureBytes` and `failureDiskBytes`. The other optional lists together take at most
 * `historyBytes` and `historyPayloadBytes`. Beyond a limit, the largest list loses its oldest jobs, so that a busy queue
 * does not empty the history of a quiet queue.
 */

import { historyBytesOnDisk } from "../../../machine/quota.ts";
import { sizeOfText } from "../../../machine/size.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import { type Row, sizeOfPart, type Table, type Tables } from "../../../machine/typed/tables.ts";
import { joinNames } from "../../shared/checks.ts";
import {
  earlierIdOf,
  type FinishedJob,
  groupOf,
  isDependency,
  isKeptAsData,
  type KeepJobs,
  keepOf,
  type OfSerial,
} from "../records.ts";
import { MAX_EVENT_VALUE_BYTES } from "../transitions.ts";
import { type Batch, MAX_PLAIN_EVENT_BYTES } from "./batch.ts";
import type { ChildTables } from "./children.ts";
import { type HistoryList, ListsBySize } from "./history-sizes.ts";
import { hasIdentity, type JobIdentity, JobList, ORDERS } from "./job-list.ts";
import { newJobFormat, payloadBytesOfJob, SharedOptions, sizeOfFinished, sizeOfOptions } from "./job-rows.ts";
import type { JournalTables } from "./journal-tables.ts";
import type { KnownGroups } from "./known-groups.ts";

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

/** The indexes of a queue that has finished jobs. */
interface QueueHistory extends Readonly<Record<EndState, JobList<FinishedJob>>> {
  readonly lists: Map<string, HistoryList>;
  /** The failed jobs that have an identity. */
  readonly identified: JobList<FinishedJob>;
  /** The options of the jobs that count as data, and those of the list `failed`. */
  readonly keptOptions: SharedOptions;
  readonly failedOptions: SharedOptions;
}

/** The sizes of the optional lists. The first two leave out the lists `failed`. */
interface Sizes {
  readonly bytes: number;
  readonly payloadBytes: number;
  readonly failedBytes: number;
  readonly failedDiskBytes: number;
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
  /** The jobs in the lists `failed`, those in other optional lists, and the jobs that count as data. */
  readonly #failed: Table<FinishedJob>;
  readonly #optional: Table<FinishedJob>;
  readonly #kept: Table<FinishedJob>;
  readonly #failedRows: Table<ListRow>;
  readonly #otherRows: Table<ListRow>;
  readonly #tables: Tables;
  readonly #children: ChildTables;
  readonly #journals: JournalTables;
  readonly #batch: Batch;
  readonly #groups: KnownGroups;
  /** The number of jobs that the running command may still delete. Each job that it adds allows more. */
  #deletionsLeft = MAX_DELETIONS;
  readonly #queues = new Map<string, QueueHistory>();
  readonly #failedByMemory = new ListsBySize("bytes");
  readonly #failedByDisk = new ListsBySize("diskBytes");
  /** The other optional lists. */
  readonly #byMemory = new ListsBySize("bytes");
  readonly #byPayloads = new ListsBySize("payloadBytes");

  constructor(tables: Tables, children: ChildTables, journals: JournalTables, batch: Batch, groups: KnownGroups) {
    const onChange = (queue: string, before: FinishedJob | undefined, after: FinishedJob | undefined): number =>
      (before === undefined ? 0 : this.#index(queue, before, -1)) +
      (after === undefined ? 0 : this.#index(queue, after, 1));
    const options = { newFormat: newJobFormat<FinishedJob>, payloadBytesOf: payloadBytesOfJob, onChange };
    this.#failed = tables.addTable("failedJobs", {
      ...options,
      sizeOf: sizeOfFinished,
      isExempt: true,
      isEvictable: true,
    });
    this.#optional = tables.addTable("optionalJobs", { ...options, sizeOf: sizeOfOptional, isExempt: true });
    this.#kept = tables.addTable("keptJobs", { ...options, sizeOf: sizeOfFinished });
    this.#failedRows = tables.addTable("failedLists", { sizeOf: () => LIST_BYTES, isExempt: true, isEvictable: true });
    this.#otherRows = tables.addTable("lists", { sizeOf: () => LIST_BYTES, isExempt: true });
    this.#tables = tables;
    this.#children = children;
    this.#journals = journals;
    this.#batch = batch;
    this.#groups = groups;
  }

  get sizes(): Sizes {
    return {
      bytes: this.#byMemory.bytes,
      payloadBytes: this.#byPayloads.bytes,
      failedBytes: this.#failedByMemory.bytes,
      failedDiskBytes: this.#failedByDisk.bytes,
    };
  }

  /** Returns the jobs of a queue in one state, the newest first; undefined if the queue has no finished jobs. */
  listOf(queue: string, state: EndState): JobList<FinishedJob> | undefined {
    return this.#queues.get(queue)?.[state];
  }

  /** Returns the list `removed` of a queue, the newest first. */
  removedOf(queue: string): JobList<FinishedJob> | undefined {
    return this.#queues.get(queue)?.lists.get("removed")?.jobs;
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
  newestFailed(queue: string, identity: JobIdentity): FinishedJob | undefined {
    return this.#queues.get(queue)?.identified.ofIdentity(identity, "newest");
  }

  /** Adds a job that has just finished, and removes the jobs that then exceed the limits of its list. */
  add(queue: string, job: FinishedJob, context: Context): void {
    this.#deletionsLeft += 2; // One for its own list, and one for the list `removed`.
    if (keepOf(job, job.state)?.count === 0) {
      this.#unlink(queue, job, context);
      this.#keepOutcome(queue, job, context);
    } else {
      const shared = this.#queues.get(queue)?.[isEvictable(job) ? "failedOptions" : "keptOptions"];
      const options = shared?.get(job.options.text) ?? job.options;
      this.#addToList(queue, options === job.options ? job : { ...job, options }, context);
    }
  }

  /** Applies the limit of a job that has just finished, or else that of its worker, to the unlimited list. */
  applyLimit(queue: string, job: FinishedJob, ofWorker: KeepJobs | undefined, context: Context): void {
    const keep = job.options.retention === undefined ? (keepOf(job, job.state) ?? ofWorker) : undefined;
    const row = keep && keep.count !== 0 && this.#otherRows.get(queue, UNLIMITED_LISTS[job.state]);
    if (!row) return;
    const count = Math.min(keep.count ?? NO_LIMIT, row.limit?.count ?? NO_LIMIT);
    const after = Math.max(job.finishedAt - (keep.ageMs ?? NO_LIMIT), row.limit?.after ?? -NO_LIMIT);
    this.#otherRows.put(queue, { ...row, limit: { count, after } });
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

  /**
   * Deletes a finished job that a client removes. From cluster version 2, a recent result of BullMQ stays in the list
   * `removed` if it was too large for its event, because `QueueEvents` might not have read it yet.
   */
  remove(queue: string, job: FinishedJob, context: Context): void {
    this.delete(queue, job, context);
    const isAwaited = job.options.retention === undefined && (job.result?.byteLength ?? 0) > MAX_EVENT_VALUE_BYTES;
    if (isAwaited && isRecent(job, context) && context.version > 1) this.#keepOutcome(queue, job, context);
  }

  /** Deletes a finished job entirely, without keeping its result in the list `removed`. */
  delete(queue: string, job: FinishedJob, context: Context): void {
    const list = listIdOf(job);
    this.#unlink(queue, job, context);
    this.#tableOf(job).delete(queue, job.id);
    if (this.#queues.get(queue)?.lists.has(list)) return;
    this.#rowsOf(list).delete(queue, list);
    context.clearTimer(timerOf(queue, list));
  }

  /** Removes the expired jobs of a list. Called when the list's timer has fired. */
  expire(queue: string, list: string, context: Context): void {
    const row = this.#rowsOf(list).get(queue, list);
    if (row === undefined) return;
    this.#rowsOf(list).put(queue, { ...row, dueMs: NO_LIMIT });
    this.#trim(queue, list, context);
  }

  /**
   * Makes the optional lists fit into their share of the quotas after a command. At least the command's own growth is
   * freed, even if all old jobs are small.
   *
   * The disk quota can fall for a moment, as when another program fills the disk. That must not delete jobs, so the disk
   * quota only keeps the lists from growing. New payloads delete failed jobs only beyond `failureDiskBytes`, which
   * includes the space that these jobs keep after such a fall.
   *
   * @param before the sizes before the running command
   */
  trimToFit(before: Sizes, context: Context): void {
    const { bytes, failedBytes, failedDiskBytes } = this.sizes;
    if (failedBytes > 0) {
      const maxBytes = Math.max(context.failureBytes, before.failedBytes);
      this.#shrink(this.#failedByMemory, maxBytes, before.failedBytes, context);
    }
    if (failedBytes > 0 && failedDiskBytes > context.failureDiskBytes) {
      const leftBytes = before.failedDiskBytes - this.#tables.growthOf().payloadBytes;
      this.#shrink(this.#failedByDisk, Math.max(context.failureDiskBytes, leftBytes), leftBytes, context);
    }
    if (bytes + failedBytes === 0) return;
    const maxBytes = Math.min(context.historyBytes, Math.max(historyBytesOnDisk(context), before.bytes));
    this.#shrink(this.#byMemory, maxBytes, before.bytes, context);
    const maxPayloadBytes = Math.max(context.historyPayloadBytes, before.payloadBytes);
    this.#shrink(this.#byPayloads, maxPayloadBytes, before.payloadBytes, context);
  }

  /** Deletes a batch of the failed jobs whose memory other data needs. */
  evictFailed(context: Context): void {
    this.#shrink(this.#failedByMemory, context.failureBytes, NO_LIMIT, context);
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

  /** Removes the oldest jobs of the largest lists. Any growth beyond `bytesBefore` allows more deletions. */
  #shrink(lists: ListsBySize, maxBytes: number, bytesBefore: number, context: Context): void {
    if (lists.bytes <= maxBytes) return;
    this.#deletionsLeft += Math.min((2 * Math.max(0, lists.bytes - bytesBefore)) / MIN_JOB_BYTES, MAX_EXTRA_DELETIONS);
    for (let list = lists.largestAbove(maxBytes); list !== undefined; list = lists.largestAbove(maxBytes)) {
      if (!this.#mayDelete) {
        context.setTimer("history", 0, "historyFull");
        return;
      }
      this.#removeOldest(list, context);
    }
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
    return this.#optional.get(queue, id) ?? this.#failed.get(queue, id) ?? this.#kept.get(queue, id);
  }

  #tableOf(job: FinishedJob): Table<FinishedJob> {
    if (isEvictable(job)) return this.#failed;
    return isOptional(job) ? this.#optional : this.#kept;
  }

  #rowsOf(list: string): Table<ListRow> {
    return list === "failed" ? this.#failedRows : this.#otherRows;
  }

  #addToList(queue: string, job: FinishedJob, context: Context): void {
    const id = listIdOf(job);
    this.#tableOf(job).put(queue, job);
    if (this.#rowsOf(id).get(queue, id) === undefined) this.#rowsOf(id).put(queue, { id, dueMs: NO_LIMIT });
    this.#trim(queue, id, context);
  }

  /** Removes the jobs that exceed the count or the age of a list, and sets the timer for the next expiry. */
  #trim(queue: string, id: string, context: Context): void {
    const list = this.#queues.get(queue)?.lists.get(id) as HistoryList;
    const row = this.#rowsOf(id).get(queue, id) as ListRow;
    for (let oldest = list.jobs.last; oldest !== undefined; oldest = list.jobs.last) {
      const leftMs = row.limit && this.#exceeds(list, oldest, row.limit) ? 0 : timeLeftOf(list, oldest, context);
      if (leftMs <= 0 && this.#mayDelete) {
        this.#removeOldest(list, context);
        continue;
      }
      if (leftMs > 0 && row.limit !== undefined) this.#rowsOf(id).put(queue, { ...row, limit: undefined });
      const delayMs = leftMs <= 0 ? 0 : Math.max(leftMs, EXPIRY_INTERVAL_MS);
      if (context.elapsedMs + delayMs >= row.dueMs) return;
      this.#rowsOf(id).put(queue, { ...row, dueMs: context.elapsedMs + delayMs });
      this.#batch.countOutput(queue, id);
      context.setTimer(timerOf(queue, id), delayMs, "historyExpired", { queue, list: id });
      return;
    }
  }

  /** Returns true if a limit removes the oldest job of an unlimited list. If its rank is unknown, the job stays. */
  #exceeds({ queue, jobs }: HistoryList, oldest: FinishedJob, { count, after }: Limit): boolean {
    if (oldest.finishedAt <= after || jobs.size > count) return true;
    const all = this.listOf(queue, oldest.state) as JobList<FinishedJob>;
    return all.size > count && all.size - all.countAfter(oldest, MAX_RANK_VISITS) > count;
  }

  /** Removes a job, but keeps its result if it is recent. */
  #removeOldest({ queue, id, jobs }: HistoryList, context: Context): void {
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
      this.#groups.update(queue, groupOf(job), sign);
      if (job.state === "failed" && hasIdentity(job)) history.identified.update(job, sign);
    }
    let optionsGrowth = 0;
    if (isEvictable(job)) {
      optionsGrowth = history.failedOptions.count(job.options, sign);
      const growth = sign * sizeOfFinished(job) + optionsGrowth;
      this.#failedByMemory.resize(list, growth);
      this.#failedByDisk.resize(list, growth + sign * payloadBytesOfJob(job));
    } else if (isOptional(job)) {
      this.#byMemory.resize(list, sign * sizeOfOptional(job));
      this.#byPayloads.resize(list, sign * payloadBytesOfJob(job));
    } else optionsGrowth = history.keptOptions.count(job.options, sign);
    if (list.jobs.size === 0) history.lists.delete(list.id);
    else history.lists.set(list.id, list);
    if (history.lists.size === 0) this.#queues.delete(queue);
    else this.#queues.set(queue, history);
    return optionsGrowth;
  }
}

const newQueueHistory = (): QueueHistory => ({
  lists: new Map(),
  completed: new JobList(ORDERS.newestFirst),
  failed: new JobList(ORDERS.newestFirst),
  identified: new JobList(ORDERS.identity),
  keptOptions: new SharedOptions(),
  failedOptions: new SharedOptions(),
});

/** The size of a list `failed` is exactly what its two tables count, because the quota gets it from these tables. */
function newList(queue: string, job: FinishedJob): HistoryList {
  const bytes = LIST_BYTES + (isEvictable(job) ? 2 * sizeOfPart(queue) : LIST_EXTRA_BYTES + 4 * sizeOfText(queue));
  return { queue, id: listIdOf(job), jobs: new JobList(ORDERS.newestFirst), bytes, payloadBytes: 0, diskBytes: bytes };
}

function listIdOf(job: FinishedJob): string {
  if (job.data === undefined) return "removed";
  const keep = keepOf(job, job.state);
  if (keep !== undefined) return `${job.state} ${keep.count} ${keep.ageMs}`;
  return job.options.retention === undefined ? UNLIMITED_LISTS[job.state] : job.state;
}

/** Returns the limits of a list, which are those of its newest job. */
function limitsOf(jobs: HistoryList["jobs"]): KeepJobs {
  const job = jobs.first as FinishedJob;
  if (job.data === undefined) return REMOVED_LIST;
  const [count = NO_LIMIT, completedAgeMs = NO_LIMIT, failedAgeMs = NO_LIMIT] = job.options.retention ?? [];
  return (
    keepOf(job, job.state) ?? (job.state === "completed" ? { count, ageMs: completedAgeMs } : { ageMs: failedAgeMs })
  );
}

/** Returns the time for which the limits of a list still keep its oldest job. */
function timeLeftOf({ id, jobs, payloadBytes }: HistoryList, oldest: FinishedJob, { elapsedMs }: Context): number {
  const { count = NO_LIMIT, ageMs = NO_LIMIT } = limitsOf(jobs);
  const isFull = jobs.size > count || (id === "completed" && payloadBytes > MAX_COMPLETED_PAYLOAD_BYTES);
  return isFull ? 0 : ageMs - (elapsedMs - oldest.sinceMs);
}

/** Counts the options in full, so that removing any job of an optional list frees its whole size. */
const sizeOfOptional = (job: FinishedJob): number => sizeOfFinished(job) + sizeOfOptions(job.options);
/** Adds no field to other jobs, because that would take memory. */
const withoutJournal = (job: FinishedJob): FinishedJob => (job.journal ? { ...job, journal: undefined } : job);
const isOptional = (job: FinishedJob): boolean => job.data === undefined || !isKeptAsData(job, job.state);
/** Returns true for a job of the list `failed`. */
const isEvictable = (job: FinishedJob): boolean =>
  job.state === "failed" && job.data !== undefined && !isKeptAsData(job, "failed");
const isRecent = ({ sinceMs }: FinishedJob, { elapsedMs }: Context): boolean =>
  elapsedMs - sinceMs < REMOVED_LIST.ageMs;
const timerOf = (queue: string, list: string): string => `history ${joinNames(queue, list)}`;
