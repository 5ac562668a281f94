/** Finds when an entry was written to each disk, and when it was committed. */

import { firstWhere, type History, lastBefore, type NodeHistory, type StateAt } from "./history.ts";
import type { ClusterMoment } from "./moment.ts";

export interface WriteTimes {
  readonly index: number;
  readonly appendedMs: number;
  /** Null while the entry is not committed. */
  readonly committedMs: number | null;
  readonly diskMs: ReadonlyMap<string, number>;
}

/** The progress of an entry, as known at a moment. All times are in milliseconds after the entry was appended. */
interface EntryProgress {
  /** Null while the entry is not committed. */
  readonly committedMs: number | null;
  /** For each node that has the entry on its disk, how long that took. */
  readonly diskMs: ReadonlyMap<string, number>;
}

/** An entry stays on screen for this long, so that it can be read. */
const SHOWN_MS = 3_000;
/** Time for an entry to reach all disks. */
const WRITE_MS = 400;
/**
 * The page shows the fastest of this many newest entries. That entry has the most exact times, because states are
 * sampled, which makes many entries seem slower than they are.
 */
const CHOICE = 30;
const CHOICE_MS = 1_000;

/**
 * Returns the index of the entry to show. While playback is paused, that is one of the newest entries. During playback,
 * it is an entry that is already committed.
 */
export function entryToShow(
  history: History,
  { leader, atMs, lastIndex, majority }: ClusterMoment,
  isMoving: boolean,
): number {
  const node = leader === null ? undefined : history.nodes.get(leader.id);
  if (node === undefined) return lastIndex;
  const thenMs = isMoving ? Math.floor(atMs / SHOWN_MS) * SHOWN_MS - WRITE_MS : atMs;
  const state = node.states[lastBefore(node.states, thenMs)];
  const newest = (isMoving ? state?.commitIndex : state?.lastIndex) ?? lastIndex;
  // An entry that waits to be committed is more interesting than exact times.
  if (!isMoving && (state?.commitIndex ?? 0) < newest) return newest;
  let best = newest;
  let leastMs = Number.POSITIVE_INFINITY;
  const newestMs = writeTimesOf(history, newest)?.appendedMs ?? thenMs;
  for (let index = newest; index > Math.max(0, newest - CHOICE); index--) {
    const times = writeTimesOf(history, index);
    if (times !== null && times.appendedMs < newestMs - CHOICE_MS) break;
    const tookMs = times === null ? leastMs : durationOf(times, majority);
    if (tookMs >= leastMs) continue;
    best = index;
    leastMs = tookMs;
  }
  return best;
}

/**
 * Returns how long an entry took to reach all disks and to be committed; infinite if it seems to be committed before a
 * majority had it.
 */
function durationOf({ appendedMs, committedMs, diskMs }: WriteTimes, majority: number): number {
  const times = [...diskMs.values()].sort((a, b) => a - b);
  const majorityMs = times[majority - 1];
  if (majorityMs === undefined || committedMs === null || committedMs < majorityMs) return Number.POSITIVE_INFINITY;
  return Math.max(committedMs, ...times) - appendedMs;
}

/** Returns what has happened to an entry up to a moment. */
export function progressOf(times: WriteTimes, { voters, majority }: ClusterMoment, untilMs: number): EntryProgress {
  const { appendedMs, committedMs, diskMs } = times;
  const majorityMs = voters.flatMap(({ id }) => diskMs.get(id) ?? []).sort((a, b) => a - b)[majority - 1];
  // Never shows a commit before the majority's writes, although the aligned clocks can be off by a fraction of a
  // millisecond.
  const exactMs = committedMs === null ? null : Math.max(committedMs, majorityMs ?? 0);
  return {
    committedMs: exactMs === null || exactMs > untilMs ? null : exactMs - appendedMs,
    diskMs: new Map(
      [...diskMs].flatMap(([id, atMs]) => (atMs > untilMs ? [] : [[id, Math.max(0, atMs - appendedMs)]])),
    ),
  };
}

/** Returns null if the history does not contain the write. */
export function writeTimesOf(history: History, index: number): WriteTimes | null {
  const nodes = [...history.nodes.values()];
  const first = (isTrue: (state: StateAt) => boolean): number | null => {
    const times = nodes.map((node) => firstTime(node, isTrue)).filter((atMs) => atMs !== null);
    return times.length === 0 ? null : Math.min(...times);
  };
  const appendedMs = first(({ lastIndex }) => lastIndex >= index);
  if (appendedMs === null) return null;
  const disks = nodes.flatMap((node): [string, number][] => {
    const writtenMs = firstTime(node, ({ durableIndex }) => durableIndex >= index);
    return writtenMs === null ? [] : [[node.id, writtenMs]];
  });
  return { index, appendedMs, committedMs: first(({ commitIndex }) => commitIndex >= index), diskMs: new Map(disks) };
}

/**
 * Returns the time at which `isTrue` began to hold, or null if it held always or never. Once `isTrue` holds for a
 * state, it must hold for all later states.
 */
function firstTime({ states }: NodeHistory, isTrue: (state: StateAt) => boolean): number | null {
  const first = firstWhere(states, isTrue);
  return first === 0 ? null : (states[first]?.atMs ?? null);
}
