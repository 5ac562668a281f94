/**
 * Follows the monotonic clocks of recent leaders. With that, the next leader can tell how much time has passed since
 * the last entry, whatever the wall clocks show. See `machine/cluster-time.ts`.
 *
 * Each entry carries the time of its leader's clock. An entry that arrives from that leader is a reading of the clock.
 * A node measures the age of a reading with its own clock, from the arrival of the entry. So the age may be too short
 * by a network delay, but is never too long.
 *
 * Nodes pass their readings on when a link opens, before they vote, and when they are elected. So the readings survive
 * a rolling restart of an idle cluster, and a node that is elected right after its start has the readings of its
 * voters.
 */

import { type Entry, EntryKind } from "../raft/index.ts";
import type { Peer } from "../transport/actor-system/index.ts";
import { type ClockReading, MAX_READINGS, timesOf } from "../transport/protocol/entry.ts";
import type { NodeContext } from "./context.ts";

export class LeaderClocks {
  readonly #context: NodeContext;
  /**
   * The newest reading of each term. `clockMs` is on the leader's clock. `takenMs` is on this node's clock, and is not
   * earlier than the moment of the reading.
   */
  readonly #readings = new Map<number, { readonly clockMs: number; readonly takenMs: number }>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** The readings that a leader may still need. */
  get readings(): ClockReading[] {
    const { clock, replicated } = this.#context;
    const nowMs = Math.floor(clock.nowMs());
    return [...this.#readings]
      .filter(([term]) => term >= replicated.time.term)
      .map(([term, { clockMs, takenMs }]) => ({ term, clockMs, ageMs: Math.max(0, Math.floor(nowMs - takenMs)) }));
  }

  /** The time that has passed since the most recently applied entry was proposed; 0 if this node can't know it. */
  get appliedAgeMs(): number {
    const { clock, replicated } = this.#context;
    const reading = this.#readings.get(replicated.time.term);
    if (reading === undefined) return 0;
    return Math.max(0, reading.clockMs + clock.nowMs() - reading.takenMs - replicated.time.clockMs);
  }

  /** Called with the entries that are appended to the log. */
  handleEntries(entries: readonly Entry[]): void {
    const last = entries.findLast(({ kind }) => kind === EntryKind.command);
    // Ignores entries of earlier terms, because such an entry may have waited on a disk while all nodes were down.
    if (last?.term !== this.#context.raft.term) return;
    const times = timesOf(last.data);
    if (times !== null) this.add({ term: last.term, clockMs: times.clockMs, ageMs: 0 });
  }

  /**
   * Stores a reading if it is later than the known reading of its term. Of two equal readings, keeps the one that
   * arrived first.
   */
  add({ term, clockMs, ageMs }: ClockReading): void {
    const takenMs = this.#context.clock.nowMs() - ageMs;
    const known = this.#readings.get(term);
    if (known !== undefined && (clockMs - known.clockMs || known.takenMs - takenMs) <= 0) return;
    this.#readings.set(term, { clockMs, takenMs });
    if (this.#readings.size > MAX_READINGS) this.#readings.delete(Math.min(...this.#readings.keys()));
  }

  sendTo(peer: Peer): void {
    const { readings } = this;
    if (readings.length > 0) this.#context.peers.send(peer, { type: "clocks", readings });
  }
}
