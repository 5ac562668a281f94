/**
 * Counts how the jobs of each queue have ended, for the metrics and the live page. The counts are replicated, so they
 * survive a restart, and do not depend on how long finished jobs are kept. At most 100 queues have a row of their own.
 * All other queues share the row `OTHER_QUEUES`.
 */

import { NO_NAME, type Table, type Tables } from "../../../machine/typed/tables.ts";
import type { FailureCause } from "../records.ts";
import type { Transition } from "../transitions.ts";

/** A queue that has this name has no row of its own either. */
export const OTHER_QUEUES = "(other)";
const MAX_QUEUES = 100;

/** The periods of the two series of each row: five minutes, and an hour. */
export const SCALES = { recent: { bucketMs: 10_000, buckets: 30 }, hour: { bucketMs: 60_000, buckets: 60 } } as const;
type Scale = keyof typeof SCALES;
/** An empty queue can lose its row after this time without a finished job. */
const IDLE_MS = SCALES.hour.bucketMs * SCALES.hour.buckets;

/** The ends of jobs and attempts within a period. `failed` leaves out cancelled jobs. */
export type Ends = readonly [completed: number, failed: number, retried: number];

export interface StatisticsRow extends Readonly<Record<FailureCause, number>> {
  /** The name of the queue. */
  readonly id: string;
  /** The cluster's `elapsedMs` at the most recent change. */
  readonly atMs: number;
  readonly completed: number;
  /** The failed attempts after which the job had another attempt. */
  readonly retried: number;
  readonly evicted: number;
  /**
   * The totals of `Ends` at the start of each bucket, up to the bucket of `atMs`, three numbers for each bucket. Totals
   * do not change within a bucket, so most commands reuse these arrays.
   */
  readonly recent: readonly number[];
  readonly hour: readonly number[];
}

const newRow = (id: string, atMs: number): StatisticsRow => ({
  id,
  atMs,
  completed: 0,
  retried: 0,
  evicted: 0,
  error: 0,
  timeout: 0,
  stalled: 0,
  child: 0,
  cancelled: 0,
  recent: [0, 0, 0],
  hour: [0, 0, 0],
});

export class Statistics {
  readonly #rows: Table<StatisticsRow>;

  constructor(tables: Tables) {
    // The rows don't count toward the quota, so that counting can't make a command fail. Together they stay below 400
    // KB.
    this.#rows = tables.addTable("statistics", { sizeOf: () => 0, isExempt: true });
  }

  get(queue: string): StatisticsRow | undefined {
    return this.#rows.get(NO_NAME, queue);
  }

  rows(): Iterable<StatisticsRow> {
    return this.#rows.valuesOf(NO_NAME);
  }

  /**
   * Counts the transitions and evictions of one command in a queue. Gives the queue a row unless the table is full.
   *
   * @param inUse has the names of the queues that must keep their rows
   */
  count(queue: string, transitions: readonly Transition[], evicted: number, nowMs: number, inUse: InUse): void {
    const row = this.get(queue) ?? this.#assignRow(queue, nowMs, inUse);
    if (evicted === 0 && !transitions.some(isCounted)) return;
    const next = advanced(row, nowMs);
    next.evicted += evicted;
    for (const transition of transitions) {
      if (transition[0] === "completed") next.completed++;
      else if (transition[0] === "attempt-failed") next.retried++;
      else if (transition[0] === "failed") next[transition[7]?.cause ?? "error"]++;
    }
    this.#rows.put(NO_NAME, next);
  }

  #assignRow(queue: string, nowMs: number, inUse: InUse): StatisticsRow {
    const others = this.get(OTHER_QUEUES);
    // Searches for idle rows only once in each bucket, because every command of a queue without a row comes here.
    const isSearchDue = others === undefined || bucketOf(others.atMs, "recent") !== bucketOf(nowMs, "recent");
    if (this.#isFull && isSearchDue) {
      for (const { id, atMs } of this.rows()) {
        if (id !== OTHER_QUEUES && nowMs - atMs >= IDLE_MS && !inUse.has(id)) this.#rows.delete(NO_NAME, id);
      }
    }
    if (this.#isFull && !isSearchDue) return others;
    const row = this.#isFull ? advanced(others ?? newRow(OTHER_QUEUES, nowMs), nowMs) : newRow(queue, nowMs);
    this.#rows.put(NO_NAME, row);
    return row;
  }

  get #isFull(): boolean {
    return this.#rows.countOf(NO_NAME) - Number(this.get(OTHER_QUEUES) !== undefined) >= MAX_QUEUES;
  }
}

type InUse = Pick<ReadonlySet<string>, "has">;

const isCounted = ([type]: Transition): boolean =>
  type === "completed" || type === "failed" || type === "attempt-failed";
const bucketOf = (ms: number, scale: Scale): number => Math.floor(ms / SCALES[scale].bucketMs);
export const totalsOf = (row: StatisticsRow): Ends => [
  row.completed,
  row.error + row.timeout + row.stalled + row.child,
  row.retried,
];

/** Returns a copy of a row, whose series reach up to `nowMs`. */
function advanced(row: StatisticsRow, nowMs: number): { -readonly [Key in keyof StatisticsRow]: StatisticsRow[Key] } {
  return { ...row, atMs: nowMs, recent: startsAt(row, "recent", nowMs), hour: startsAt(row, "hour", nowMs) };
}

/** Returns a series of a row, with the buckets that have begun since its most recent change. */
function startsAt(row: StatisticsRow, scale: Scale, nowMs: number): readonly number[] {
  const { buckets } = SCALES[scale];
  const passed = Math.min(bucketOf(nowMs, scale) - bucketOf(row.atMs, scale), buckets);
  if (passed <= 0) return row[scale];
  return row[scale].concat(...new Array<Ends>(passed).fill(totalsOf(row))).slice(-3 * buckets);
}

/** Returns the ends in each bucket of a scale, the oldest first. The last bucket has not ended yet. */
export function seriesOf(row: StatisticsRow, scale: Scale, nowMs: number): Ends[] {
  const totals = [...startsAt(row, scale, nowMs), ...totalsOf(row)];
  const { buckets } = SCALES[scale];
  const growthAt = (i: number): number => (i < 0 ? 0 : (totals[i + 3] as number) - (totals[i] as number));
  return Array.from({ length: buckets }, (_, bucket) => {
    const i = totals.length - 3 * (buckets - bucket + 1);
    return [growthAt(i), growthAt(i + 1), growthAt(i + 2)];
  });
}
