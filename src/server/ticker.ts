/**
 * Proposes ticks on the leader. A tick is an entry that carries only the leader's time, and so fires the deadlines that
 * are due at that time. At most one tick is pending at a time. One alarm waits for the next deadline, however many
 * deadlines there are.
 */

import { Alarm } from "../base/async/alarm.ts";
import type { Tick } from "../transport/protocol/entry.ts";
import type { NodeContext } from "./context.ts";
import type { LeaderClocks } from "./leader-clocks.ts";
import type { Proposals } from "./requests/proposals.ts";
import type { ProvisionalRenewals } from "./requests/provisional-renewals.ts";

/**
 * The shortest time between two ticks. Close deadlines share a tick, and many due deadlines leave time for other work.
 */
const MIN_INTERVAL_MS = 5;
/** If the wall clock moves by more than this against the monotonic clock, it counts as having been set. */
const WALL_STEP_MS = 1_000;
const FIRST_PROGRESS_MS = 1_000;

export class Ticker {
  readonly #context: NodeContext;
  readonly #proposals: Pick<Proposals, "propose">;
  readonly #leaderClocks: LeaderClocks;
  readonly #provisional: Pick<ProvisionalRenewals, "areLost">;
  readonly #alarm: Alarm;
  #isPending = false;
  #tickedMs = Number.NEGATIVE_INFINITY;
  /** When this node became leader after all nodes had restarted; null if some node kept running. */
  #resumedMs: number | null = null;

  constructor(
    context: NodeContext,
    proposals: Pick<Proposals, "propose">,
    leaderClocks: LeaderClocks,
    provisional: ProvisionalRenewals,
  ) {
    this.#provisional = provisional;
    this.#context = context;
    this.#proposals = proposals;
    this.#leaderClocks = leaderClocks;
    this.#alarm = new Alarm(context.timers, context.requestApply);
    context.clock.test?.onSkip(context.requestApply);
  }

  /**
   * Proposes a tick if one is due. Called after entries were applied, by the alarm, and first of all after an election.
   */
  run(): void {
    const { clock, raft, replicated } = this.#context;
    const { role, term } = raft;
    if (role.name !== "leader" || role.transfer !== null || this.#isPending) return;
    if (replicated.time.term !== term) this.#linkClocks(role.noopIndex);
    else if (replicated.deadlines.size > 0) {
      const atMs = Math.max(this.#getNextMs(), this.#tickedMs + MIN_INTERVAL_MS);
      if (atMs <= clock.nowMs()) this.#tick({ readings: [] });
      else this.#alarm.setFor(atMs);
    }
  }

  /**
   * Proposes the first tick of a term. That tick relates the clock of this leader to the clock of the previous leader.
   */
  #linkClocks(noopIndex: number): void {
    const { clock, raft, replicated, downtime } = this.#context;
    const { term } = raft;
    const { readings } = this.#leaderClocks;
    const { areLost } = this.#provisional;
    if (readings.length === 0 && replicated.deadlines.size === 0 && downtime === undefined && !areLost) return;
    this.#resumedMs = readings.every((reading) => reading.term === term) && noopIndex > 1 ? clock.nowMs() : null;
    this.#tick({ readings, downtime, ...(areLost && { renewsAllLeases: true }) });
  }

  /** Returns the time of this node's clock at which the next tick is needed. */
  #getNextMs(): number {
    const { clock, replicated } = this.#context;
    const { time, firstDueInMs, needsUptime } = replicated.deadlines;
    // Ticks at once if the wall clock was set or the host has slept. Times of day are then due at another moment, and a
    // later downtime is measured from the wall time in the last entry. An idle node notices it in its maintenance.
    if (Math.abs(clock.timeMs() - time.timeMs - (clock.nowMs() - time.clockMs)) > WALL_STEP_MS) return time.clockMs;
    if (this.#resumedMs === null || !needsUptime) return time.clockMs + firstDueInMs;
    // Ticks more often after a restart of all nodes. The time that the nodes have run after the newest entry is lost in
    // such a restart, and leases have to expire even if the nodes keep restarting.
    return time.clockMs + Math.min(firstDueInMs, Math.max(FIRST_PROGRESS_MS, time.clockMs - this.#resumedMs));
  }

  #tick(tick: Omit<Tick, "type">): void {
    const end = (): void => {
      this.#isPending = false;
    };
    this.#isPending = true;
    this.#tickedMs = this.#context.clock.nowMs();
    this.#proposals.propose({ type: "tick", ...tick }, { ok: end, fail: end });
  }
}
