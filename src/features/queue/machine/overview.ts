/** The query for the first view of the live page: the queues that matter most, with their recent jobs. */

import type { QueryContext } from "../../../machine/typed/definition.ts";
import { firstNames } from "../../shared/named-page.ts";
import { findRestriction } from "./admission.ts";
import { namesInUse, type QueueSummary, summaryOf } from "./queries.ts";
import type { State } from "./state.ts";
import { type Ends, OTHER_QUEUES, SCALES, type StatisticsRow, seriesOf } from "./statistics.ts";

/** The series of a row of the statistics, see `SCALES`. */
export type Activity = Readonly<Record<keyof typeof SCALES, readonly Ends[]>>;

export interface QueueOverview extends QueueSummary {
  /** Null if the queue has no statistics of its own. */
  readonly activity: Activity | null;
}

export interface QueuesOverview {
  /** The queues that need attention come first. */
  readonly queues: readonly QueueOverview[];
  /** The number of all queues, and of the failed jobs that they keep. */
  readonly queueCount: number;
  readonly failedCount: number;
  /** The number of all blocked jobs, and of the queues that have them. */
  readonly blocked: { readonly jobs: number; readonly queues: number };
  /** The sums of the series `recent`, for each row of the statistics. */
  readonly recent: readonly { readonly name: string; readonly ends: Ends }[];
  /** The activity of the queues without statistics of their own; null if there have never been such queues. */
  readonly others: Activity | null;
}

/** The number of different results of `rankOf`. */
const RANKS = 7;
const RECENT_MS = SCALES.recent.bucketMs * SCALES.recent.buckets;

export const sumOf = (series: readonly Ends[]): Ends =>
  series.reduce<Ends>((sum, ends) => [sum[0] + ends[0], sum[1] + ends[1], sum[2] + ends[2]], [0, 0, 0]);

/** Returns true if jobs of a queue could start, but no worker takes jobs from it. */
export const lacksWorker = ({ counts, idleWorkers, oldestWaitingAt }: QueueSummary): boolean =>
  oldestWaitingAt !== null && counts.active === 0 && idleWorkers === 0;

export function overview(state: State, { limit }: { readonly limit: number }, context: QueryContext): QueuesOverview {
  const { nowMs } = context;
  const { statistics } = state;
  const recent = new Map(Array.from(statistics.rows(), (row) => [row.id, sumOf(seriesOf(row, "recent", nowMs))]));
  // A queue that keeps no jobs exists only in the statistics between its jobs.
  const names = namesInUse(state, context);
  for (const row of statistics.rows()) {
    if (row.id !== OTHER_QUEUES && sumOf(seriesOf(row, "hour", nowMs)).some((count) => count > 0)) names.add(row.id);
  }
  const labelOf = (name: string): string => (name === OTHER_QUEUES ? "" : name); // That row is not the queue's own.
  // The names decide within a rank, so that the queues do not change their places with every job.
  const ranks = Array.from({ length: RANKS }, (): string[] => []);
  let failedCount = 0;
  let blockedCount = 0;
  for (const name of names) {
    ranks[rankOf(state, name, recent.get(labelOf(name)), context)]?.push(name);
    failedCount += state.history.listOf(name, "failed")?.size ?? 0;
    blockedCount += state.queues.get(name)?.blocked ?? 0;
  }
  const first = ranks.flatMap((ofRank) => firstNames(ofRank, "", "", limit)).slice(0, limit);
  const queues = first.map((name) => ({
    ...summaryOf(state, name, context),
    activity: activityOf(statistics.get(labelOf(name)), nowMs),
  }));
  return {
    queues,
    queueCount: names.size,
    failedCount,
    blocked: { jobs: blockedCount, queues: ranks[0]?.length ?? 0 },
    recent: Array.from(recent, ([name, ends]) => ({ name, ends })),
    others: activityOf(statistics.get(OTHER_QUEUES), nowMs),
  };
}

/**
 * Returns a low number for a queue that needs attention, and 0 only for a queue with blocked jobs.
 *
 * @param ends the queue's recent ends, if it has statistics
 */
function rankOf(state: State, name: string, ends: Ends | undefined, { nowMs, quota }: QueryContext): number {
  const queue = state.queues.get(name);
  if (queue?.blocked) return 0;
  if (queue && findRestriction(queue, quota)?.hold) return 1;
  const [completed, failed, retried] = ends ?? [0, 0, 0];
  const lastFailed = state.history.listOf(name, "failed")?.first;
  const hasFailure = lastFailed !== undefined && lastFailed.cause !== "cancelled";
  if (failed > 0 || (hasFailure && nowMs - lastFailed.sinceMs < RECENT_MS)) return 2;
  if (retried > 0) return 3;
  const waiting = queue?.lists.waiting.size ?? 0;
  const active = queue?.lists.active.size ?? 0;
  if (queue?.ready && completed === 0 && active === 0) return 4;
  return waiting + active + completed > 0 || hasFailure ? 5 : 6;
}

const activityOf = (row: StatisticsRow | undefined, nowMs: number): Activity | null =>
  row === undefined ? null : { recent: seriesOf(row, "recent", nowMs), hour: seriesOf(row, "hour", nowMs) };
