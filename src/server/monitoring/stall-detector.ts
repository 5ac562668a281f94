/**
 * Notices when the event loop was blocked: by a long computation, by garbage collection, or because the host was
 * suspended. It checks how late a timer fires, or how late the timer already is. A leader uses the timer of its
 * heartbeats for that.
 */

import { Alarm } from "../../base/async/alarm.ts";
import { getMaxHeartbeatGapMs } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";

/** Stalls are reported at most this often. */
const REPORT_INTERVAL_MS = 10_000;
/** `lagMs` is the longest delay in the current period of this length, and in the period before. */
const PERIOD_MS = 10_000;

export class StallDetector {
  readonly #context: NodeContext;
  readonly #alarm: Alarm;
  #dueMs = Number.POSITIVE_INFINITY;
  #hasStalled = false;
  #unreported = { lagMs: 0, count: 0 };
  #reportedMs = Number.NEGATIVE_INFINITY;
  #period = { startMs: 0, lagMs: 0, previousLagMs: 0 };

  constructor(context: NodeContext) {
    this.#context = context;
    this.#alarm = new Alarm(context.timers, () => {
      const nowMs = context.clock.nowMs();
      this.#check(nowMs);
      this.#dueMs = Number.POSITIVE_INFINITY;
      this.#schedule(nowMs);
    });
  }

  start(): void {
    this.#period.startMs = this.#context.clock.nowMs();
    this.#schedule(this.#period.startMs);
  }

  /** Adapts the next check to the deadlines of the Raft core. Called directly after every step. */
  run(): void {
    const { nowMs } = this.#context.raft;
    this.#check(nowMs);
    this.#schedule(nowMs);
  }

  stop(): void {
    this.#dueMs = Number.POSITIVE_INFINITY;
  }

  /** The longest delay of the event loop in the past 10 to 20 seconds. */
  get lagMs(): number {
    this.#check();
    return Math.max(this.#period.lagMs, this.#period.previousLagMs);
  }

  /**
   * Whether the event loop was blocked since the previous call. Messages that arrived during a stall might not have
   * been read yet.
   */
  hasStalled(): boolean {
    this.#check();
    const hasStalled = this.#hasStalled;
    this.#hasStalled = false;
    return hasStalled;
  }

  /** A delay of more than a heartbeat interval is a stall. */
  get #intervalMs(): number {
    return this.#context.raft.config.heartbeatMs;
  }

  /** Checks as rarely as an idle leader sends heartbeats, except where the Raft core has to learn of every stall. */
  #schedule(nowMs: number): void {
    const { role, config } = this.#context.raft;
    const soonMs = nowMs + this.#intervalMs;
    if (role.name !== "leader") {
      // A stall that reaches the election timeout has to postpone the election.
      const criticalMs = role.electionDeadlineMs - this.#intervalMs;
      this.#setAlarm(Math.max(soonMs, Math.min(criticalMs, nowMs + getMaxHeartbeatGapMs(config))));
    } else if (config.maxClockDrift !== null) {
      this.#setAlarm(soonMs); // Every stall has to end the lease for reads.
    } else {
      this.#alarm.cancel();
      this.#dueMs = Math.min(role.heartbeatDeadlineMs, role.quorumDeadlineMs);
    }
  }

  #setAlarm(atMs: number): void {
    this.#dueMs = Math.min(this.#dueMs, atMs);
    this.#alarm.setFor(this.#dueMs);
  }

  #check(nowMs = this.#context.clock.nowMs()): void {
    const lagMs = nowMs - this.#dueMs;
    if (nowMs - this.#period.startMs >= PERIOD_MS) {
      const isRecent = nowMs - this.#period.startMs < 2 * PERIOD_MS;
      this.#period = { startMs: nowMs, lagMs: 0, previousLagMs: isRecent ? this.#period.lagMs : 0 };
    }
    this.#period.lagMs = Math.max(this.#period.lagMs, lagMs);
    if (lagMs > this.#intervalMs) {
      // Moves the due time, so that the late timer does not count this stall a second time.
      this.#dueMs = nowMs + this.#intervalMs;
      this.#hasStalled = true;
    }
    this.#report(lagMs, nowMs);
  }

  /** Reports only stalls that are long enough to risk an election. */
  #report(lagMs: number, nowMs: number): void {
    const { raft, onEvent } = this.#context;
    if (lagMs >= raft.config.electionTimeoutMinMs / 2) {
      this.#unreported = { lagMs: Math.max(this.#unreported.lagMs, lagMs), count: this.#unreported.count + 1 };
    }
    if (this.#unreported.count === 0 || nowMs - this.#reportedMs < REPORT_INTERVAL_MS) return;
    onEvent({ type: "stalled", lagMs: Math.round(this.#unreported.lagMs), count: this.#unreported.count });
    this.#reportedMs = nowMs;
    this.#unreported = { lagMs: 0, count: 0 };
  }
}
