/**
 * The time of the cluster, which every node computes from the log.
 *
 * Each log entry has a reading of its leader's monotonic clock, so the time between two entries of one term is known.
 * The monotonic clocks of different leaders can't be compared. The first entry of a new leader therefore says how long
 * ago the previous leader's clock showed a certain value: see `server/leader-clocks.ts`. The new leader lacks this
 * reading only if every node that voted for it has restarted since the previous term, or has missed that term. Only
 * then is the time taken from the wall clocks of the two leaders.
 *
 * A wall clock can be set, so time that only wall clocks show does not count for leases. That is a problem on one host
 * and with PostgreSQL, where processes take turns to run the only node, and each process might end before a lease
 * expires. There, the time between two leaders counts for leases, but only as much of it as a second clock confirms:
 * see `confirmedMs`.
 */

import type { ClockReading, Downtime, EntryTimes, HostClock } from "../transport/protocol/entry.ts";

/** The times at the last applied entry. */
export interface ClusterTime extends EntryTimes {
  /** The term of the leader from whose clocks `timeMs` and `clockMs` come; 0 if there was no leader yet. */
  readonly term: number;
  /** The time since the first entry, including downtime. It never decreases. */
  readonly elapsedMs: number;
  /**
   * The part of `elapsedMs` that a clock other than a wall clock confirms. At least this much time has really passed.
   */
  readonly uptimeMs: number;
  /**
   * The clock of the computer on which the leader of `term` ran. Null if the downtime after the leader's last entry
   * must not count for `uptimeMs`.
   */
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
  // A reading from before the previous entry might be very old. Another node's clock has measured its age, and the
  // drift of that clock could make the result too large.
  const isCertain = reading !== undefined && reading.clockMs >= last.clockMs;
  const downMs = reading === undefined ? Math.min(passedMs, confirmedMs(last, clockMs, downtime)) : 0;
  const uptimeMs = last.uptimeMs + (isCertain ? passedMs : downMs);
  const host = term === last.term ? last.host : (downtime?.host ?? null);
  return { term, timeMs, clockMs, elapsedMs: last.elapsedMs + passedMs, uptimeMs, host };
}

/**
 * Returns the time since the previous entry, as a second clock confirms it. That is the host's monotonic clock if both
 * leaders have run on the same host, and otherwise the storage's clock. If the host has restarted in between, its clock
 * shows less time than has passed, which is safe.
 */
function confirmedMs(last: ClusterTime, clockMs: number, downtime: Downtime | undefined): number {
  if (last.host === null || downtime === undefined) return 0;
  const { host, idleMs } = downtime;
  const hostMs = host.originMs + clockMs - (last.host.originMs + last.clockMs);
  const errorMs = host.errorMs + last.host.errorMs;
  // Also checks that the clock has not gone back, because clones of a virtual machine have one id but different clocks.
  const isSameClock = host.id !== "" && host.id === last.host.id && hostMs >= -errorMs;
  return isSameClock ? Math.max(0, hostMs - errorMs) : idleMs;
}
