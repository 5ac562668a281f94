/**
 * Records the virtual time at which a leader has put its timestamps on each entry. From this, it calculates how much
 * time the nodes are allowed to count between two entries. The checkers of timers use these bounds, and do not trust
 * the times in the log.
 */

import { type Entry, EntryKind, logIndex, type Raft } from "../../../src/raft/index.ts";
import { decodeEntryData, type EntryData, timesOf } from "../../../src/transport/protocol/entry.ts";
import type { ClockRates, Process } from "../engine/process.ts";
import type { ReportViolation } from "../invariants.ts";

/**
 * An entry with timestamps. The `min…` and `max…` bounds are sums from the first entry on. To get the bounds for the
 * time between two entries, subtract their values.
 */
export interface Moment {
  readonly index: number;
  readonly term: number;
  /** The virtual times at which the leader stamped this entry, and the first entry of its term. */
  readonly atMs: number;
  readonly termAtMs: number;
  readonly timeMs: number;
  readonly clockMs: number;
  /** The leader's applied index when it created this entry. */
  readonly appliedIndex: number;
  readonly minElapsedMs: number;
  readonly maxElapsedMs: number;
  readonly minUptimeMs: number;
}

/**
 * A clock reading that another node has passed on is too low by the delay of that message. This is the tolerance for
 * that delay.
 */
const MESSAGE_DELAY_MS = 500;
const ROUNDING_MS = 3;

export class Timeline {
  /** Called for each entry that a leader appends, even if it is never committed. */
  onEntry: (data: EntryData) => void = () => {};
  readonly #rates: ClockRates;
  readonly #nowMs: () => number;
  readonly #report: ReportViolation;
  /** For each `index/term`, the moment of that entry, or of the last entry with timestamps before it. */
  readonly #byEntry = new Map<string, Moment | undefined>();
  /** The moments by `index/timeMs`. */
  readonly #byStamp = new Map<string, Moment>();
  /** For each term, the most recent time at which any log has received an entry of that term. */
  readonly #receivedMs = new Map<number, number>();
  /** The highest `minUptimeMs` of the renewals of each lease, committed or not. */
  readonly #renewals = new Map<string, number>();
  #allRenewedMs = 0;
  readonly #startMs = new WeakMap<Raft, number>();
  /**
   * For each node and term, the index of the most recent command that the node has received from the leader of that
   * term. The timestamp of this command is the node's newest reading of the leader's clock.
   */
  readonly #readings = new WeakMap<Raft, Map<number, number>>();
  /** For each term, the index of the most recent command that its leader has appended. */
  readonly #lastCommands = new Map<number, number>();

  constructor(rates: ClockRates, nowMs: () => number, report: ReportViolation) {
    this.#rates = rates;
    this.#nowMs = nowMs;
    this.#report = report;
  }

  /** Returns the moment of a command. */
  find({ index, timeMs }: { readonly index: number; readonly timeMs: number }): Moment | undefined {
    return this.#byStamp.get(`${index}/${timeMs}`);
  }

  /**
   * Returns the `minUptimeMs` of a lease's most recent renewal, even if it was never committed; 0 without a renewal.
   */
  renewedAt(lease: string): number {
    return Math.max(this.#renewals.get(lease) ?? 0, this.#allRenewedMs);
  }

  nodeStarted(raft: Raft): void {
    this.#startMs.set(raft, this.#nowMs());
    this.#readings.set(raft, new Map());
  }

  entryReceived(raft: Raft, { index, term, kind }: Entry): void {
    this.#receivedMs.set(term, this.#nowMs());
    if (kind === EntryKind.command && term === raft.term) this.#readings.get(raft)?.set(term, index);
  }

  /** Called when a leader has appended a new entry. */
  entryCreated(raft: Raft, process: Process, { index, term, kind, data }: Entry): void {
    const last = this.#byEntry.get(`${index - 1}/${raft.log.termAt(logIndex(index - 1))}`);
    this.#byEntry.set(`${index}/${term}`, last);
    if (kind !== EntryKind.command) return;
    this.#lastCommands.set(term, index);
    const times = timesOf(data);
    if (times === null) return;
    const decoded = decodeEntryData(data);
    this.onEntry(decoded);
    const atMs = process.virtualTimeOf(times.clockMs);
    if (atMs > Math.max(this.#nowMs(), process.pausedUntilMs)) {
      this.#report("elapsed-time-rate", `entry ${index} does not have the monotonic time of ${process.name}`);
    }
    const stamp = { ...times, index, term, atMs, termAtMs: last?.term === term ? last.termAtMs : atMs };
    const [min, max, minUptime] = last === undefined ? [0, 0, 0] : this.#boundsBetween(last, stamp, raft);
    const moment = {
      ...stamp,
      appliedIndex: raft.appliedIndex,
      minElapsedMs: (last?.minElapsedMs ?? 0) + min,
      maxElapsedMs: (last?.maxElapsedMs ?? 0) + max,
      minUptimeMs: (last?.minUptimeMs ?? 0) + minUptime,
    };
    this.#byEntry.set(`${index}/${term}`, moment);
    this.#byStamp.set(`${index}/${times.timeMs}`, moment);
    if (decoded.type === "tick" && decoded.renewsAllLeases) this.#allRenewedMs = moment.minUptimeMs;
    if (decoded.type !== "renew-leases") return;
    for (const id of decoded.ids) this.#renewals.set(id, Math.max(this.renewedAt(id), moment.minUptimeMs));
  }

  #boundsBetween(
    last: Moment,
    { term, atMs, timeMs, clockMs }: Pick<Moment, "term" | "atMs" | "timeMs" | "clockMs">,
    leader: Raft,
  ): readonly [minElapsed: number, maxElapsed: number, minUptime: number] {
    if (term === last.term) return [clockMs - last.clockMs, clockMs - last.clockMs, clockMs - last.clockMs];
    const { min: slowest, max: fastest } = this.#rates;
    const min = Math.max(0, atMs - (this.#receivedMs.get(last.term) ?? atMs) - MESSAGE_DELAY_MS) * slowest;
    const max = (atMs - last.atMs) * fastest + ROUNDING_MS;
    const driftMs = (last.atMs - last.termAtMs) * (fastest - slowest);
    const readIndex = this.#readings.get(leader)?.get(last.term);
    if (readIndex === undefined || (this.#startMs.get(leader) ?? 0) >= last.atMs) {
      // The new leader has restarted after the previous entry was stamped, or has missed the term of that entry. Its
      // reading of the old leader's clock might be outdated or missing, so it is allowed to use the wall clock.
      const wallMs = Math.max(0, timeMs - last.timeMs);
      return [Math.max(0, Math.min(min - driftMs, wallMs)), Math.max(max + driftMs, wallMs), 0];
    }
    if (readIndex === this.#lastCommands.get(last.term)) return [min, max, min];
    // The new leader has missed the final commands of the old term. Another node might have passed on a later reading
    // of the old leader's clock, in a message with any delay.
    return [0, readIndex < last.index ? max + driftMs : max, 0];
  }
}
