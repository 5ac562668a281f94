/** The layer of the backend that reads jobs, counts and the settings of a queue. */

import type { DependenciesOpts, IQueueBackend, JobJson, JobState, JobType } from "bullmq";
import { programTimeMs } from "../../base/async/clock.ts";
import { JOBS, STARTS } from "../../features/queue/caller/call-order.ts";
import { isJobId, MAX_BULK_SIZE, MAX_LOG_LINES } from "../../features/queue/machine/arguments.ts";
import type { JobRecordView } from "../../features/queue/machine/bullmq/commands.ts";
import { isNewestFirst, type Selection } from "../../features/queue/machine/selection.ts";
import { type Child, JOB_STATES, kindOfChild } from "../../features/queue/records.ts";
import { MAX_EVENT_VALUE_BYTES } from "../../features/queue/transitions.ts";
import { isName } from "../../features/shared/checks.ts";
import { BackendConnection, type ReadSubject, subjectsOfJob } from "./connection.ts";
import { notSupported } from "./errors.ts";
import { type GivenId, toJobJson, toJobKey, toRange, toReturnValue } from "./translate.ts";

type Kind = Pick<Selection, "state" | "isPrioritized">;
type ChildKind = keyof DependenciesOpts;
type Dependencies = Awaited<ReturnType<IQueueBackend["getDependencies"]>>;

/** Returns the jobs that one of BullMQ's types stands for. Null for `paused` and `repeat`, which have no jobs. */
export function toKind(type: string): Kind | null {
  if (type === "wait" || type === "waiting") return { state: "waiting", isPrioritized: false };
  if (type === "prioritized") return { state: "waiting", isPrioritized: true };
  const state = JOB_STATES.find((one) => one === type);
  return state === undefined ? null : { state };
}

const toState = ({ state, priority }: JobRecordView): JobState =>
  state === "waiting" && priority ? "prioritized" : state;

/** BullMQ's names for the kinds of children. */
const CHILD_KINDS = {
  pending: "unprocessed",
  completed: "processed",
  failed: "failed",
  aborts: "failed",
  ignored: "ignored",
  detached: null,
} as const;

const DEFAULT_PAGE_SIZE = 20;
const CURSORS = {
  processed: "nextProcessedCursor",
  unprocessed: "nextUnprocessedCursor",
  ignored: "nextIgnoredCursor",
  failed: "nextFailedCursor",
} as const;

const isOfKind = (child: Child, kind: ChildKind): boolean => CHILD_KINDS[kindOfChild(child)] === kind;
const resultOf = ({ id, outcome }: Child): string => toReturnValue(id, outcome?.result);

function toDependencies(kind: ChildKind, children: readonly Child[]): Dependencies {
  if (kind === "unprocessed" || kind === "failed") return { [kind]: children.map(toJobKey) };
  const toValue = (child: Child) => (kind === "ignored" ? (child.outcome?.reason ?? "") : JSON.parse(resultOf(child)));
  return { [kind]: Object.fromEntries(children.map((child) => [toJobKey(child), toValue(child)])) };
}

export abstract class Getters extends BackendConnection {
  /** The fields of the queue's metadata that only describe this process: the version of BullMQ, and its `streams`. */
  protected readonly ownMeta: Record<string, string> = {};

  async getJobData(id: string): Promise<JobJson | undefined> {
    const record = await this.findJob(id);
    return record === null ? undefined : toJobJson(record);
  }

  protected async findJob(id: string, queue?: string): Promise<JobRecordView | null> {
    const record = await this.link.record(String(id), queue);
    return record?.data === undefined ? null : record;
  }

  async getState(id: string): Promise<JobState | "unknown"> {
    const record = await this.findJob(id);
    return record === null ? "unknown" : toState(record);
  }

  async isJobInState(state: string, id: string): Promise<boolean> {
    if (toKind(state) === null && state !== "paused") throw new Error(`Unknown job state: ${state}`);
    return (await this.getState(id)) === (state === "wait" ? "waiting" : state);
  }

  async isFinished(id: string, withValue = false): Promise<number | [number, string]> {
    const record = await this.link.record(String(id));
    // The event with a large result takes a further query. A job that `removeOnComplete` has removed would be reported
    // as missing before that event arrives.
    const isFound = record?.data !== undefined || (record?.result?.byteLength ?? 0) > MAX_EVENT_VALUE_BYTES;
    const [status, value] = this.#toEnd(id, isFound ? record : null);
    return withValue ? [status, value] : status;
  }

  #toEnd(id: string, record: JobRecordView | null): [number, string] {
    if (record === null) return [-1, `Missing key for job ${this.toKey(id)}. isFinished`];
    if (record.state === "completed") return [1, toReturnValue(id, record.result)];
    return record.state === "failed" ? [2, record.reason ?? ""] : [0, ""];
  }

  async getDeduplicationJobId(given: GivenId): Promise<string | null> {
    const id = String(given);
    return isName(id) ? this.link.read((machine) => machine.deduplication({ queue: this.queue, id }), JOBS) : null;
  }

  async getJobLogs(
    given: GivenId,
    start: number,
    end: number,
    asc: boolean,
  ): Promise<{ logs: string[]; count: number }> {
    const id = String(given);
    const [first, last] = asc ? [start, end] : [-end - 1, -start - 1];
    const within = (index: number, min: number): number => Math.min(Math.max(index, min), MAX_LOG_LINES);
    const request = {
      queue: this.queue,
      id,
      start: within(first, -MAX_LOG_LINES),
      end: within(last, -MAX_LOG_LINES - 1),
    };
    const { lines = [], count = 0 } =
      (isJobId(id) && (await this.link.read((machine) => machine.logs(request), subjectsOfJob(id)))) || {};
    return { logs: asc ? [...lines] : lines.toReversed(), count };
  }

  protected tally(priorities: readonly number[] = [], subjects?: readonly ReadSubject[]) {
    return this.link.read((machine) => machine.tally({ queue: this.queue, priorities }), subjects);
  }

  /** @param dueBefore counts only the delayed jobs that are due before this time */
  async getCounts(types: JobType[], dueBefore?: number): Promise<number[]> {
    const { counts, prioritized } = await this.tally();
    const countOf = async (type: JobType): Promise<number> => {
      const { state, isPrioritized } = toKind(type) ?? {};
      if (type === "repeat") return this.getJobSchedulersCount();
      if (state === undefined) return 0;
      if (state === "waiting") return isPrioritized ? prioritized : counts.waiting - prioritized;
      if (state !== "delayed" || dueBefore === undefined) return counts[state];
      if (dueBefore <= 0) return 0;
      const dueUntil = Math.min(dueBefore - 1, 8.64e15);
      return (await this.#select({ state, dueUntil }, Number.MAX_SAFE_INTEGER, 1)).skipped;
    };
    return Promise.all(types.map(countOf));
  }

  async getJobSchedulersCount(): Promise<number> {
    const request = { queue: this.queue, skip: 0, limit: 0, isReversed: false };
    return (await this.link.read((machine) => machine.jobSchedulers(request), ["schedules"])).count;
  }

  async getCountsPerPriority(priorities: number[]): Promise<number[]> {
    const counts: number[] = [];
    while (counts.length < priorities.length) {
      counts.push(...(await this.tally(priorities.slice(counts.length, counts.length + MAX_BULK_SIZE))).byPriority);
    }
    return counts;
  }

  async getRanges(types: JobType[], start = 0, end = 1, asc = false): Promise<[string][]> {
    const counts = start < 0 || end < -1 ? await this.getCounts(types) : [];
    const ranges = types.map(async (type, i) => {
      const kind = toKind(type);
      const { skip, limit } = toRange(start, end, counts[i] ?? Number.MAX_SAFE_INTEGER);
      if (kind === null || limit === 0) return [];
      const { ids } = await this.#select(
        { ...kind, isReversed: Boolean(asc) === isNewestFirst(kind.state) },
        skip,
        limit,
      );
      // BullMQ reverses these two lists again, because Redis stores them with the newest job first.
      return asc && (kind.state === "active" || kind.isPrioritized === false) ? ids.reverse() : ids;
    });
    return (await Promise.all(ranges)) as [string][];
  }

  async #select(selection: Omit<Selection, "queue" | "cursor">, skip: number, limit: number) {
    const found = { ids: [] as string[], skipped: 0 };
    let cursor: Selection["cursor"] = null;
    do {
      const rest: Selection & { skip: number; limit: number } = {
        ...selection,
        queue: this.queue,
        cursor,
        skip: skip - found.skipped,
        limit: limit - found.ids.length,
      };
      const { ids, skipped, next } = await this.link.read((machine) => machine.ids(rest));
      found.ids.push(...ids);
      found.skipped += skipped;
      cursor = next;
    } while (cursor !== null && found.ids.length < limit);
    return found;
  }

  /**
   * Returns up to `limit` children of one kind, or of all kinds, from the index `first` on. `next` is the index of the
   * following such child, or 0.
   */
  async #children(id: string, kind: ChildKind | null, first = 0, limit = Number.POSITIVE_INFINITY) {
    const children: Child[] = [];
    const request = { queue: this.queue, id, withResults: kind === null || kind === "processed", limit: MAX_BULK_SIZE };
    for (let index = first, count = isJobId(id) ? first + 1 : 0; index < count;) {
      const read = () => this.link.read((machine) => machine.children({ ...request, first: index }));
      // A running job waits while the node can't read a result, because an error would cost it an attempt.
      const response = await (this.isWorker ? this.link.insist(read) : read());
      count = response?.count ?? 0;
      for (const child of response?.page ?? []) {
        if (kind === null || isOfKind(child, kind)) {
          if (children.length >= limit) return { children, next: index };
          children.push(child);
        }
        index++;
      }
    }
    return { children, next: 0 };
  }

  async getDependencies(id: string, options: DependenciesOpts = {}): Promise<Dependencies> {
    const kinds = Object.keys(CURSORS) as ChildKind[];
    const asked = kinds.filter((kind) => options[kind]);
    if (asked.length === 0) {
      const { children } = await this.#children(id, null);
      const ofKind = (kind: ChildKind) => children.filter((child) => isOfKind(child, kind));
      return Object.assign({}, ...kinds.map((kind) => toDependencies(kind, ofKind(kind))));
    }
    const pages = asked.map(async (kind) => {
      const { cursor = 0, count = DEFAULT_PAGE_SIZE } = options[kind] ?? {};
      // As in Redis, only the cursor of failed children is a number of children to skip.
      const skip = kind === "failed" ? cursor : 0;
      const { children, next } = await this.#children(id, kind, cursor - skip, skip + count);
      const nextCursor = kind === "failed" && next > 0 ? cursor + count : next;
      return { ...toDependencies(kind, children.slice(skip)), [CURSORS[kind]]: nextCursor };
    });
    return Object.assign({}, ...(await Promise.all(pages)));
  }

  async getDependencyCounts(id: string, kinds: string[]): Promise<number[]> {
    const request = { queue: this.queue, id, first: 0, limit: 0, withResults: false };
    const response = isJobId(id) ? await this.link.read((machine) => machine.children(request)) : null;
    const counts = Object.entries(response?.counts ?? {}) as [keyof typeof CHILD_KINDS, number][];
    return kinds.map((kind) => counts.reduce((sum, [own, count]) => sum + (CHILD_KINDS[own] === kind ? count : 0), 0));
  }

  async getProcessedChildrenValues(id: string): Promise<Record<string, string>> {
    const { children } = await this.#children(id, "processed");
    return Object.fromEntries(children.map((child) => [toJobKey(child), resultOf(child)]));
  }

  async getIgnoredChildrenFailures(id: string): Promise<Record<string, string>> {
    return toDependencies("ignored", (await this.#children(id, "ignored")).children).ignored ?? {};
  }

  /** @param key `toKey` of a job's id with `:processed` or `:dependencies` */
  async paginate(
    key: string,
    options: { start: number; end: number; fetchJobs?: boolean },
  ): ReturnType<IQueueBackend["paginate"]> {
    const [, id, list] = /^(.*):(processed|dependencies)$/s.exec(key.slice(this.toKey("").length)) ?? [];
    if (id === undefined) throw notSupported(`paging through "${key}"`, "Use `getJobs` or `getDependencies`.");
    const isProcessed = list === "processed";
    const kind = isProcessed ? "processed" : "unprocessed";
    const [total = 0] = await this.getDependencyCounts(id, [kind]);
    const { skip, limit } = toRange(options.start, options.end, total);
    const page = (await this.#children(id, kind, 0, skip + limit)).children.slice(skip);
    const items = page.map((child) => ({
      id: toJobKey(child),
      ...(isProcessed && { v: JSON.parse(resultOf(child)) }),
    }));
    const records = await Promise.all(
      options.fetchJobs ? page.map((child) => this.findJob(child.id, child.queue)) : [],
    );
    return {
      cursor: "0",
      items,
      total,
      jobs: records.flatMap((one) => (one === null ? [] : [toJobJson(one)])),
    };
  }

  async getQueueMeta(): Promise<Record<string, string>> {
    const { isPaused, limits } = await this.tally([], STARTS);
    const { concurrency, rateLimit } = limits;
    return {
      ...this.ownMeta,
      ...(isPaused && { paused: "1" }),
      ...(typeof concurrency === "number" && { concurrency: `${concurrency}` }),
      ...(rateLimit && { max: `${rateLimit.limit}`, duration: `${rateLimit.windowMs}` }),
    };
  }

  async getQueueMetaFields(fields: string[]): Promise<(string | null)[]> {
    const meta = await this.getQueueMeta();
    return fields.map((field) => meta[field] ?? null);
  }

  async getQueueMetaField(field: string): Promise<string | null> {
    return (await this.getQueueMeta())[field] ?? null;
  }

  async hasQueueMetaField(field: string): Promise<boolean> {
    return field in (await this.getQueueMeta());
  }

  async isMaxed(): Promise<boolean> {
    const { counts, limits } = await this.tally();
    return counts.active >= (limits.concurrency ?? Number.POSITIVE_INFINITY);
  }

  /**
   * Returns the time until the rate limit allows another job. As in Redis, -2 means that no limit has an active period.
   */
  async getRateLimitTtl(maxJobs?: number): Promise<number> {
    const { throttle, limits, limitedMs } = await this.tally();
    const max = maxJobs || limits.rateLimit?.limit;
    if (max === undefined) return throttle === null ? -2 : Math.ceil(throttle.leftMs);
    return Math.ceil(Math.max(limitedMs, throttle !== null && throttle.starts >= max ? throttle.leftMs : 0));
  }

  /** Returns the cluster's statistics, which cover the whole minutes of the last hour, the newest first. */
  async getMetrics(type: "completed" | "failed", start = 0, end = -1): Promise<[string[], string[], number]> {
    const ends = await this.link.read((machine) => machine.ends({ queue: this.queue }));
    if (ends === null || ends[type] === 0) return [[], [], 0];
    const [current = 0, ...minutes] = ends.minutes
      .map(([completed, failed]) => (type === "completed" ? completed : failed))
      .reverse();
    // The series begins with the first job.
    const isComplete = minutes.reduce((sum, count) => sum + count, current) === ends[type];
    const points = isComplete ? minutes.slice(0, minutes.findLastIndex((count) => count > 0) + 1) : minutes;
    const { skip, limit } = toRange(start, end, points.length);
    const meta = [ends[type], programTimeMs(), ends[type] - current];
    return [meta.map(String), points.slice(skip, skip + limit).map(String), points.length];
  }
}
