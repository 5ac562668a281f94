/**
 * The time of the cluster, which every replica computes from the log.
 *
 * Each entry has a reading of its leader's monotonic clock, so the time between two entries of one term is known.
 * Clocks of different leaders can't be compared. So the first entry of a leader says how long ago the clock of its
 * predecessor showed a certain value, see `server/leader-clocks.ts`. That is unknown only if each node that elected it
 * has restarted since, or has missed that term. Only then do the two leaders' wall clocks say how much time has passed.
 */

import type { ClockReading, EntryTimes } from "../transport/protocol/entry.ts";

/** The times at the last applied entry. */
export interface ClusterTime extends EntryTimes {
  /** The term of the leader whose clocks `timeMs` and `clockMs` are from; 0 if there was none. */
  readonly term: number;
  /** The time since the first entry, including downtime. It never decreases. */
  readonly elapsedMs: number;
  /** The part of `elapsedMs` that monotonic clocks have measured. At least that much has really passed. */
  readonly uptimeMs: number;
}

export const NO_TIME: ClusterTime = { term: 0, timeMs: 0, clockMs: 0, elapsedMs: 0, uptimeMs: 0 };

/**
 * Returns the time at the next entry.
 *
 * @param readings what the entry says about the clocks of earlier leaders
 */
export function advanceTime(
  last: ClusterTime,
  term: number,
  { timeMs, clockMs }: EntryTimes,
  readings: readonly ClockReading[],
): ClusterTime {
  const reading = term === last.term ? { clockMs, ageMs: 0 } : readings.find((one) => one.term === last.term);
  const wallMs = last.timeMs === 0 ? 0 : timeMs - last.timeMs;
  const passedMs = Math.max(0, reading === undefined ? wallMs : reading.clockMs + reading.ageMs - last.clockMs);
  // The age of a reading from before the last entry includes the drift of another clock, over any length of time.
  const isCertain = reading !== undefined && reading.clockMs >= last.clockMs;
  const uptimeMs = last.uptimeMs + (isCertain ? passedMs : 0);
  return { term, timeMs, clockMs, elapsedMs: last.elapsedMs + passedMs, uptimeMs };
}
