/**
 * The timers of state machines, on the leader. When one expires, the leader proposes an entry that fires it, which has no
 * effect if the timer was set again or cancelled first. A new leader gives each timer its full time again.
 */

import type { MachineTimer, Replica, TimerScheduler } from "../machine/index.ts";
import { Alarm } from "../platform/runtime/alarm.ts";
import type { Clock } from "../platform/runtime/environment.ts";
import type { FiredTimer } from "../transport/protocol/entry.ts";
import type { NodeContext } from "./context.ts";
import type { Admission } from "./requests/admission.ts";
import type { Proposals } from "./requests/proposals.ts";

const FIRED_PER_ENTRY_MAX = 1_000;
/** A proposal that has had no effect after this time is repeated: it may have been rejected. */
const RETRY_MS = 1_000;
/** Timers that expire within this time share an entry. */
const BATCH_MS = 5;

interface RunningTimer extends FiredTimer {
  readonly atMs: number;
}

export class MachineTimers implements TimerScheduler {
  readonly #clock: Clock;
  readonly #replica: Replica;
  readonly #health: NodeContext["health"];
  readonly #proposals: Pick<Proposals, "propose">;
  readonly #admission: Pick<Admission, "canCommit" | "commands">;
  readonly #alarm: Alarm;
  /**
   * The timers by their delay, and those with the same delay in the order in which they were set: the first of each delay is
   * the next to expire. Few different delays are in use.
   */
  readonly #byDelay = new Map<number, Map<string, RunningTimer>>();
  readonly #delays = new Map<string, number>();
  #isLeader = false;

  constructor(
    { clock, replica, health }: Pick<NodeContext, "clock" | "replica" | "health">,
    proposals: Pick<Proposals, "propose">,
    admission: Pick<Admission, "canCommit" | "commands">,
  ) {
    this.#clock = clock;
    this.#replica = replica;
    this.#health = health;
    this.#proposals = proposals;
    this.#admission = admission;
    this.#alarm = new Alarm(clock, () => this.#fire());
    replica.setTimerScheduler(this);
  }

  /** Timers run only on the leader. */
  setLeader(isLeader: boolean): void {
    this.#isLeader = isLeader;
    this.reset();
  }

  set({ id, generation, delayMs }: MachineTimer): void {
    if (this.#isLeader) this.#run(id, generation, delayMs);
  }

  clear(id: string): void {
    const delayMs = this.#delays.get(id);
    if (delayMs === undefined) return;
    this.#delays.delete(id);
    const others = this.#byDelay.get(delayMs);
    others?.delete(id);
    if (others?.size === 0) this.#byDelay.delete(delayMs);
  }

  reset(): void {
    this.#byDelay.clear();
    this.#delays.clear();
    this.#alarm.cancel();
    if (this.#isLeader) for (const timer of this.#replica.timers()) this.set(timer);
  }

  stop(): void {
    this.#isLeader = false;
    this.#alarm.cancel();
  }

  #fire(): void {
    const timers = this.#takeExpired();
    const { canCommit, commands } = this.#admission;
    // While nothing can be committed, repeated proposals would fill the memory.
    const canPropose = canCommit && !commands.isFull && this.#health.divergedAt === null;
    if (timers.length > 0 && canPropose) this.#proposals.propose({ type: "fire-timers", timers });
  }

  #takeExpired(): FiredTimer[] {
    const expired: FiredTimer[] = [];
    const nowMs = this.#clock.nowMs();
    for (const timers of this.#byDelay.values()) {
      for (const { id, generation, atMs } of timers.values()) {
        if (atMs > nowMs || expired.length === FIRED_PER_ENTRY_MAX) break;
        expired.push({ id, generation });
      }
    }
    for (const { id, generation } of expired) this.#run(id, generation, RETRY_MS);
    let nextMs = Number.POSITIVE_INFINITY;
    for (const timers of this.#byDelay.values()) {
      const [first] = timers.values();
      if (first !== undefined) nextMs = Math.min(nextMs, first.atMs);
    }
    if (nextMs < Number.POSITIVE_INFINITY) this.#alarm.setFor(Math.max(nextMs, nowMs + BATCH_MS));
    return expired;
  }

  #run(id: string, generation: number, delayMs: number): void {
    this.clear(id);
    const atMs = this.#clock.nowMs() + delayMs;
    const others = this.#byDelay.get(delayMs) ?? new Map<string, RunningTimer>();
    this.#byDelay.set(delayMs, others.set(id, { id, generation, atMs }));
    this.#delays.set(id, delayMs);
    this.#alarm.setFor(atMs);
  }
}
