/**
 * Decides when faults occur, and which. Faults are numbered, and each has a random generator of its own: a run can be
 * repeated without some of them, and the others stay the same.
 */

import { isWrongDiskFault } from "../cluster/wrong-disks.ts";
import { Prng } from "../engine/prng.ts";
import { FaultInjector } from "./fault-injector.ts";
import type { FaultInjectorOptions } from "./options.ts";
import { FAULT_PROFILES, FAULTS, type FaultKind, type FaultProfile } from "./profiles.ts";

/** The number of the one fault that follows the recovery. It is fixed, so it does not depend on earlier faults. */
const LAST_FAULT = 0;

const KINDS = Object.keys(FAULTS) as FaultKind[];

/** The share of runs with all kinds of faults of their profile. Some bugs show only with many kinds together. */
const ALL_KINDS_CHANCE = 0.3;
/** Long runs always have `IDLE_KINDS` if their profile has them, with the weight `IDLE_WEIGHT`. */
const IDLE_KINDS: readonly FaultKind[] = ["long-outage", "idle-period"];
const IDLE_WEIGHT = 4;
/** Makes about a third of the faults damage payloads or fail reads, however many other kinds the run has. */
const DAMAGE_WEIGHT_PER_KIND = 1;
const PICKED_KINDS = { min: 2, max: 7 };

export interface FaultScheduleOptions extends FaultInjectorOptions {
  readonly seed: number;
  /** The numbers of the faults that are allowed to occur; null for all. */
  readonly only: ReadonlySet<number> | null;
  /** The kinds of faults that occur; null if the seed picks them. */
  readonly kinds: readonly FaultKind[] | null;
  /** The kinds that the workload adds to those that the seed picks. */
  readonly addedKinds: readonly FaultKind[];
  /** True if the run is meant to last for virtual hours. */
  readonly isLong: boolean;
  /** Returns true while new faults have to wait. */
  isPostponed(): boolean;
  onFault(number: number, kind: FaultKind, detail: string): void;
}

export class FaultSchedule {
  /** The kinds of faults of this run. */
  readonly kinds: readonly FaultKind[];
  readonly #options: FaultScheduleOptions;
  readonly #injector: FaultInjector;
  readonly #profile: FaultProfile;
  readonly #intervals: Prng;
  /**
   * Draws the delays of restarts. It is separate from `#intervals`, so that removing a crash from a run does not change
   * the times of the other faults.
   */
  readonly #restarts: Prng;
  #faults = 0;
  #isStopped = false;

  constructor(options: FaultScheduleOptions) {
    this.#options = options;
    this.#injector = new FaultInjector(options);
    this.#profile = FAULT_PROFILES[options.profile];
    this.#intervals = new Prng(options.seed ^ 0x5eed);
    this.#restarts = new Prng(options.seed ^ 0xfeed);
    const kinds = options.kinds ?? [...this.#pickKinds(new Prng(options.seed ^ 0xface)), ...options.addedKinds];
    this.kinds = KINDS.filter((kind) => kinds.includes(kind));
  }

  /** Schedules the next fault, and all that follow. */
  start(): void {
    const { first, intervalMs } = this.#profile;
    const isFirst = this.#faults === 0 && first !== undefined;
    const { scheduler, timeScale, idle, isPostponed } = this.#options;
    // The intervals grow only with the square root of `timeScale`. Operations are as fast as ever with a slow timing,
    // so they would use up the events of the run after few faults.
    const delayMs = isFirst ? 0 : this.#intervals.between(0, 2 * intervalMs * Math.sqrt(timeScale));
    scheduler.schedule(delayMs, "fault", null, () => {
      if (this.#isStopped) return;
      if (idle.elapsedMs === 0 && !isPostponed()) this.#inject(++this.#faults, isFirst ? first : undefined);
      idle.afterPeriod(() => this.start());
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#injector.stop();
  }

  /** True if all faults have ended. */
  get isIdle(): boolean {
    return this.#injector.isIdle;
  }

  /**
   * Injects the one fault that follows the recovery: a wrong disk, or `FaultProfile.last`. Returns false if the run has
   * no such fault, or if the cluster depends on its leader.
   */
  injectLast(): boolean {
    const wrongDisks = this.kinds.filter(isWrongDiskFault);
    const last = wrongDisks.length > 0 ? this.#intervals.pick(wrongDisks) : this.#profile.last;
    const { cluster } = this.#options;
    // This fault can isolate or stop the leader, so the other nodes must be a majority that can elect a new leader.
    if (last === undefined || !cluster.endState.canContinueWithout(cluster.leader)) return false;
    this.#inject(LAST_FAULT, last);
    return true;
  }

  /** Starts a node again some time after its process has exited. */
  scheduleRestart(id: string): void {
    const { scheduler, cluster } = this.#options;
    scheduler.schedule(this.#injector.randomDurationMs(this.#restarts), "fault", null, () => cluster.start(id));
  }

  #inject(number: number, kind?: FaultKind): void {
    const { only, onFault, seed } = this.#options;
    const prng = new Prng(Math.imul(seed, 0x9e3779b1) ^ Math.imul(number, 0x85ebca6b));
    prng.next();
    if (only !== null && !only.has(number)) return;
    const chosen = kind ?? this.#pickKind(prng, this.kinds);
    const detail = this.#injector.inject(chosen, prng);
    if (detail !== null) onFault(number, chosen, detail);
  }

  /** Picks a few kinds, which then occur often (swarm testing): faults of one kind can hide the effects of others. */
  #pickKinds(prng: Prng): FaultKind[] {
    const all = KINDS.filter((kind) => kind in this.#profile.weights);
    if (prng.chance(ALL_KINDS_CHANCE)) return all;
    const count = Math.min(all.length, PICKED_KINDS.min + prng.below(PICKED_KINDS.max - PICKED_KINDS.min + 1));
    const picked = new Set<FaultKind>();
    // Half of the picks ignore the weights, so that rare kinds are picked more often.
    while (picked.size < count) picked.add(prng.chance(0.5) ? prng.pick(all) : this.#pickKind(prng, all));
    return [...picked, ...all.filter((kind) => this.#options.isLong && IDLE_KINDS.includes(kind))];
  }

  #pickKind(prng: Prng, kinds: readonly FaultKind[]): FaultKind {
    const weightOf = (kind: FaultKind): number => {
      if (this.#options.isLong && IDLE_KINDS.includes(kind)) return IDLE_WEIGHT;
      if (kind === "payload-damage" || kind === "read-errors") return DAMAGE_WEIGHT_PER_KIND * kinds.length;
      return this.#profile.weights[kind] ?? 1; // A kind that the profile does not have can be requested.
    };
    let remaining = prng.next() * kinds.reduce((sum, kind) => sum + weightOf(kind), 0);
    for (const kind of kinds) {
      remaining -= weightOf(kind);
      if (remaining < 0) return kind;
    }
    return prng.pick(kinds);
  }
}
