/**
 * The time of the cluster, which every replica computes from the log.
 *
 * Each entry has a reading of its leader's monotonic clock, so the time between two entries of one term is known.
 * Clocks of different leaders can't be compared. So the first entry of a leader says how long ago the clock of its
 * predecessor showed a certain value, see `server/leader-clocks.ts`. That is unknown only if each node that elected it
 * has restarted since, or has missed that term. Only then do the two leaders' wall clocks say how much time has passed.
 *
 * A wall clock can be set, so that time does not count for leases. But where processes take turns to run the only node,
 * each of them may end before a lease does. There the time counts as far as a second clock confirms it, see
 * `confirmedMs`.
 */

import type { ClockReading, Downtime, EntryTimes, HostClock } from "../transport/protocol/entry.ts";

/** The times at the last applied entry. */
export interface ClusterTime extends EntryTimes {
  /** The term of the leader whose clocks `timeMs` and `clockMs` are from; 0 if there was none. */
  readonly term: number;
  /** The time since the first entry, including downtime. It never decreases. */
  readonly elapsedMs: number;
  /** The part of `elapsedMs` that does not rest on wall clocks alone. At least that much has really passed. */
  readonly uptimeMs: number;
  /** The host of that leader. Null unless the downtime after its last entry may count for `uptimeMs`. */
  readonly host: HostClock | null;
}

export const NO_TIME: ClusterTime = { term: 0, timeMs: 0, clockMs: 0, elapsedMs: 0, uptimeMs: 0, host: null };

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
  downtime?: Downtime,
): ClusterTime {
  const reading = term === last.term ? { clockMs, ageMs: 0 } : readings.find((one) => one.term === last.term);
  const wallMs = last.timeMs === 0 ? 0 : timeMs - last.timeMs;
  const passedMs = Math.max(0, reading === undefined ? wallMs : reading.clockMs + reading.ageMs - last.clockMs);
  // The age of a reading from before the last entry includes the drift of another clock, over any length of time.
  const isCertain = reading !== undefined && reading.clockMs >= last.clockMs;
  const downMs = reading === undefined ? Math.min(passedMs, confirmedMs(last, clockMs, downtime)) : 0;
  const uptimeMs = last.uptimeMs + (isCertain ? passedMs : downMs);
  const host = term === last.term ? last.host : (downtime?.host ?? null);
  return { term, timeMs, clockMs, elapsedMs: last.elapsedMs + passedMs, uptimeMs, host };
}

/**
 * Returns the time since the last entry by the clock of the host if both leaders have run there, and otherwise by that
 * of the storage. If the host has restarted in between, its clock shows less than has passed.
 */
function confirmedMs(last: ClusterTime, clockMs: number, downtime: Downtime | undefined): number {
  if (last.host === null || downtime === undefined) return 0;
  const { host, idleMs } = downtime;
  const hostMs = host.originMs + clockMs - (last.host.originMs + last.clockMs);
  const errorMs = host.errorMs + last.host.errorMs;
  // The clones of a virtual machine have one id, and different clocks.
  const isSameClock = host.id !== "" && host.id === last.host.id && hostMs >= -errorMs;
  return isSameClock ? Math.max(0, hostMs - errorMs) : idleMs;
}
