/**
 * Proposes ticks on the leader: entries that carry only its time, and fire the deadlines that are due then. At most one
 * is on its way at a time. Waiting costs one alarm, however many deadlines there are.
 */

import { Alarm } from "../platform/runtime/alarm.ts";
import type { Downtime } from "../transport/protocol/entry.ts";
import type { NodeContext } from "./context.ts";
import type { LeaderClocks } from "./leader-clocks.ts";
import type { Proposals } from "./requests/proposals.ts";

/** Deadlines within this time share a tick. It also leaves time for other work while very many are due. */
const MIN_INTERVAL_MS = 5;
/** A wall clock that has moved by more than this against the monotonic one was set. */
const WALL_STEP_MS = 1_000;
const FIRST_PROGRESS_MS = 1_000;

export class Ticker {
  readonly #context: NodeContext;
  readonly #proposals: Pick<Proposals, "propose">;
  readonly #leaderClocks: LeaderClocks;
  readonly #alarm: Alarm;
  #isPending = false;
  #tickedMs = Number.NEGATIVE_INFINITY;
  /** When this leader has resumed a cluster whose nodes had all restarted; null if it has not. */
  #resumedMs: number | null = null;

  constructor(context: NodeContext, proposals: Pick<Proposals, "propose">, leaderClocks: LeaderClocks) {
    this.#context = context;
    this.#proposals = proposals;
    this.#leaderClocks = leaderClocks;
    this.#alarm = new Alarm(context.timers, context.requestAdvance);
    context.clock.test?.onSkip(context.requestAdvance);
  }

  /** Called when entries were applied, at its alarm, and after an election before anything else is proposed. */
  run(): void {
    const { clock, raft, replica } = this.#context;
    const { role, term } = raft;
    if (role.name !== "leader" || role.transfer !== null || this.#isPending) return;
    if (replica.time.term !== term) this.#linkClocks(role.noopIndex);
    else if (replica.deadlines.size > 0) {
      const atMs = Math.max(this.#getNextMs(), this.#tickedMs + MIN_INTERVAL_MS);
      if (atMs <= clock.nowMs()) this.#tick([]);
      else this.#alarm.setFor(atMs);
    }
  }

  /** Proposes the first tick of a term, which links the clock of its leader to that of the last one. */
  #linkClocks(noopIndex: number): void {
    const { clock, raft, replica, downtime } = this.#context;
    const { term } = raft;
    const { readings } = this.#leaderClocks;
    if (readings.length === 0 && replica.deadlines.size === 0 && downtime === undefined) return;
    this.#resumedMs = readings.every((reading) => reading.term === term) && noopIndex > 1 ? clock.nowMs() : null;
    this.#tick(readings, downtime);
  }

  /** Returns the time of this node's clock at which the next tick is needed. */
  #getNextMs(): number {
    const { clock, replica } = this.#context;
    const { time, firstDueInMs, needsUptime } = replica.deadlines;
    // Downtime would be measured from the time of day in the last entry.
    if (Math.abs(clock.timeMs() - time.timeMs - (clock.nowMs() - time.clockMs)) > WALL_STEP_MS) return time.clockMs;
    if (this.#resumedMs === null || !needsUptime) return time.clockMs + firstDueInMs;
    // A restart of all nodes loses the uptime since the last entry. Leases have to end even if that keeps happening.
    return time.clockMs + Math.min(firstDueInMs, Math.max(FIRST_PROGRESS_MS, time.clockMs - this.#resumedMs));
  }

  #tick(readings: LeaderClocks["readings"], downtime?: Downtime): void {
    const end = (): void => {
      this.#isPending = false;
    };
    this.#isPending = true;
    this.#tickedMs = this.#context.clock.nowMs();
    this.#proposals.propose({ type: "tick", readings, downtime }, { ok: end, fail: end });
  }
}
