/** Simulates a cluster with its clients and faults, all determined by a seed, and checks the invariants. */

import { invalidArgument } from "../../src/base/errors.ts";
import { loadCroner } from "../../src/features/schedule/cron.ts";
import { getLeader } from "../../src/raft/index.ts";
import { LivenessChecker } from "./checkers/liveness-checker.ts";
import { RaftChecker } from "./checkers/raft-checker.ts";
import { Timeline } from "./checkers/timeline.ts";
import { type ClusterEvent, SimulatedCluster } from "./cluster/cluster.ts";
import { pickRelays } from "./cluster/entrances.ts";
import { isLongRun, pickSettings, withSlowTiming } from "./cluster/settings.ts";
import { countEvent } from "./coverage.ts";
import { SimulatedNetwork } from "./engine/network.ts";
import { Prng } from "./engine/prng.ts";
import { Process } from "./engine/process.ts";
import { type EventKind, Scheduler } from "./engine/scheduler.ts";
import { withoutStacks } from "./engine/stacks.ts";
import { FaultSchedule } from "./faults/fault-schedule.ts";
import { IdlePeriods } from "./faults/idle-periods.ts";
import {
  FAULT_PROFILES,
  FAULTS,
  type FaultKind,
  type FixedProfile,
  LONE_NODE_FAULTS,
  type Profile,
} from "./faults/profiles.ts";
import { ClusterRecovery } from "./recovery.ts";
import { simulateReplicas } from "./replicas/simulation.ts";
import { RunLog } from "./run-log.ts";
import { simulateSlowLinks } from "./slow-links/simulation.ts";
import type { SimulationOptions, SimulationResult } from "./types.ts";
import type { Workload } from "./workload.ts";
import { featuresWorkload } from "./workloads/features.ts";
import { uncheckedWorkload } from "./workloads/unchecked-workload.ts";
import { Workers } from "./workloads/workers.ts";

export const DEFAULT_EVENTS = 10_000;

/** The probability of a rolling upgrade, if the workload has an old state machine. */
const UPGRADE_CHANCE = 0.3;
/** The probability that a run with relays has the fault `isolated-relay`, in one of `ISOLATING_PROFILES`. */
const ISOLATED_RELAY_CHANCE = 0.5;
const ISOLATING_PROFILES: readonly Profile[] = ["faulty", "partitioned", "adversarial"];
/** The average time between two comparisons of all states, in addition to those that the nodes make. */
const COMPARISON_INTERVAL_MS = 700;
const SLOW_COMPARISON_INTERVAL_MS = 30_000;

/**
 * Simulates a cluster until an invariant is violated, or until it has recovered from all faults. The same options give
 * the same run, event by event, on every runtime.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export async function simulate(options: SimulationOptions): Promise<SimulationResult> {
  const { faultKinds } = options;
  const unknown = faultKinds?.length === 0 ? "" : faultKinds?.find((kind) => !Object.hasOwn(FAULTS, kind));
  if (unknown !== undefined) {
    const kinds = Object.keys(FAULTS).join(", ");
    throw invalidArgument(`Unknown kind of fault "${unknown}". Use some of ${kinds}.`);
  }
  await loadCroner();
  return withoutStacks(() => simulateProfile(options));
}

function simulateProfile(options: SimulationOptions): Promise<SimulationResult> {
  const { profile = "adversarial" } = options;
  if (profile !== "replicas" && profile !== "slow-links") return new Simulation(options, profile).run();
  if (options.workload !== undefined) throw invalidArgument(`The profile "${profile}" has a workload of its own.`);
  if (profile === "slow-links") return simulateSlowLinks(options);
  return simulateReplicas(options, options.events ?? DEFAULT_EVENTS);
}

class Simulation {
  readonly #options: SimulationOptions;
  readonly #profile: Profile;
  readonly #prng: Prng;
  readonly #scheduler: Scheduler;
  readonly #raftChecker: RaftChecker;
  readonly #cluster: SimulatedCluster;
  readonly #workload: Workload;
  readonly #workers: Workers;
  readonly #faultSchedule: FaultSchedule;
  readonly #idle: IdlePeriods;
  readonly #liveness: LivenessChecker;
  readonly #recovery: ClusterRecovery;
  readonly #log: RunLog;
  /** See `WorkloadContext.isOrderly`. */
  #isOrderly = true;
  /**
   * True if the leader must never be replaced. That is so in the calm profile, unless `faultKinds` adds faults of other
   * profiles.
   */
  readonly #isCalm: boolean;
  /** The leader that must not be replaced in the calm profile. */
  #stableLeader: string | null = null;

  constructor(options: SimulationOptions, profile: FixedProfile) {
    const { seed } = options;
    const { workload: createWorkload = profile === "diverging" ? uncheckedWorkload : featuresWorkload } = options;
    this.#options = options;
    this.#profile = profile;
    const prng = new Prng(seed);
    this.#prng = prng;
    const picked = pickSettings(prng.fork());
    const fastestClock = picked.clockRates.max;
    const scheduler = new Scheduler((owner, kind) => this.#checkEvent(owner?.name ?? "", kind));
    this.#scheduler = scheduler;
    this.#log = new RunLog(options, scheduler);
    const { report, count } = this.#log;
    const network = new SimulatedNetwork(scheduler, prng.fork());
    const timeline = new Timeline(picked.clockRates, () => scheduler.nowMs, report);
    this.#raftChecker = new RaftChecker({
      report,
      count,
      isRegisteredByAll: (id) => this.#cluster.endState.isRegisteredByAll(id),
      timeline,
      onEntry: (leader, entry, raft) => {
        const process = this.#cluster.getProcess(leader);
        if (process !== null) timeline.entryCreated(raft, process, entry);
        this.#cluster.eventChecker.checkActivation(leader, entry);
      },
    });
    // An upgrade restarts the leader, which must not happen in the calm profile.
    const isUpgrade = prng.chance(UPGRADE_CHANCE) && profile !== "calm";
    const workload = createWorkload({
      nowMs: () => scheduler.nowMs,
      report,
      schedule: (delayMs, act) => void scheduler.schedule(delayMs, "workload", null, act),
      startProcess: (name, own) => new Process(scheduler, network, own, { name }),
      network,
      checkDamaged: (...args) => this.#cluster.payloadChecker.checkDamaged(...args),
      getZeroQuotaRejections: () => this.#cluster.payloadChecker.zeroQuotaRejections,
      fastestClock,
      timeline,
      isUpgrade,
      isOrderly: () => this.#isOrderly && !isUpgrade,
      profile,
      features: options.features ?? null,
      count,
      prng: prng.fork(),
    });
    this.#workload = workload;
    scheduler.microtaskTurns = workload.microtaskTurns ?? scheduler.microtaskTurns;
    const timed = workload.prefersSlowTiming === true ? withSlowTiming(picked) : picked;
    const settings = { ...timed, nodes: options.nodes ?? picked.nodes };
    const createOldMachine = workload.oldMachine?.bind(workload) ?? null;
    const hasSecrets = settings.hasSecrets || workload.needsSecrets === true;
    const limits = { ...settings.limits, ...workload.limits };
    const isLone = workload.prefersLoneNode && profile === "faulty" && !options.nodes && !options.faultKinds;
    if (isLone) settings.nodes = 1;
    const context = { ...settings, hasSecrets, limits, scheduler, network, report, prng: prng.fork() };
    const idle = new IdlePeriods(scheduler, settings.idleShare * DEFAULT_EVENTS);
    this.#idle = idle;
    const relays = pickRelays(options, hasSecrets);
    const isolatesRelay = relays?.chance(ISOLATED_RELAY_CHANCE) && ISOLATING_PROFILES.includes(profile);
    this.#cluster = new SimulatedCluster(context, {
      bootstrap: profile === "bootstrapped" ? prng.fork() : null,
      relays,
      raftChecker: this.#raftChecker,
      createMachine: () => workload.machine(),
      createOldMachine: isUpgrade ? createOldMachine : null,
      count,
      getQuota: (id) => workload.quotaOf?.(id),
      getDiskBytes: (id) => workload.diskBytesOf?.(id),
      onClientStart: (client) => this.#workers.nodeStarted(client),
      onClientStop: (client) => this.#workers.nodeStopped(client),
      onEvent: (process, event) => this.#handleEvent(process, event),
      onNodeDown: (id, hasFailedToStart) => {
        // A failed start does not restart the time limits of `LivenessChecker`. Otherwise the run would never end,
        // because a node whose disk stays full fails again and again.
        if (!hasFailedToStart) this.#liveness.disturb();
        this.#faultSchedule.scheduleRestart(id);
      },
      onNodeStart: options.onNodeStart,
    });
    const cluster = this.#cluster;
    this.#workers = new Workers({ scheduler, cluster, prng, workload, report, settings, idle });
    this.#liveness = new LivenessChecker({ context, cluster, idle, workload, count });
    this.#faultSchedule = new FaultSchedule({
      scheduler,
      network,
      cluster,
      workers: this.#workers,
      seed,
      profile,
      timing: settings.timing,
      timeScale: settings.timeScale,
      isLong: isLongRun(settings),
      idle,
      isPostponed: () => this.#liveness.isWaiting,
      onStep: () => this.#liveness.disturb(),
      kinds: isLone ? LONE_NODE_FAULTS : (options.faultKinds ?? null),
      addedKinds: [...(workload.faultKinds ?? []), ...(isolatesRelay ? (["isolated-relay"] as const) : [])],
      only: options.faults === undefined ? null : new Set(options.faults),
      onFault: (number, kind, detail) => this.#faultOccurred(number, kind, detail),
    });
    this.#isCalm = profile === "calm" && this.#faultSchedule.kinds.every((kind) => kind in FAULT_PROFILES.calm.weights);
    this.#recovery = new ClusterRecovery({
      scheduler,
      network,
      cluster,
      workers: this.#workers,
      faultSchedule: this.#faultSchedule,
      timeScale: settings.timeScale,
      profile,
      report,
      count,
      advance: (untilMs, isDone) => this.#log.advance(untilMs, isDone),
      hasViolation: () => this.#log.violation !== null,
    });
  }

  async run(): Promise<SimulationResult> {
    this.#cluster.startFirst();
    this.#workers.start();
    this.#faultSchedule.start();
    this.#scheduleComparison(this.#prng.fork());
    this.#liveness.start();
    const { events = DEFAULT_EVENTS } = this.#options;
    await this.#log.runUntil(() => this.#scheduler.events - this.#idle.events >= events && !this.#liveness.isWaiting);
    this.#liveness.stop();
    if (this.#log.violation === null) await this.#recovery.run();
    // In the diverging profile, clients might have read a wrong state before its node stopped.
    if (this.#log.violation === null && this.#profile !== "diverging") this.#checkWorkload();
    return this.#log.getResult(this.#workload.features ?? [], this.#faultSchedule.kinds);
  }

  #checkWorkload(): void {
    try {
      this.#workload.check?.();
    } catch (error) {
      this.#log.report("workload", String(error));
    }
  }

  /** Asks the leader to compare the states of all nodes, and schedules the next comparison. */
  #scheduleComparison(prng: Prng): void {
    const intervalMs = this.#workload.prefersSlowTiming === true ? SLOW_COMPARISON_INTERVAL_MS : COMPARISON_INTERVAL_MS;
    this.#scheduler.schedule(prng.between(0, 2 * intervalMs), "workload", null, () => {
      if (this.#workers.isStopped) return;
      this.#cluster.compareStates();
      this.#idle.afterPeriod(() => this.#scheduleComparison(prng));
    });
  }

  /** Called after each event of the scheduler. */
  #checkEvent(process: string, kind: EventKind): void {
    this.#options.onTrace?.({ atMs: this.#scheduler.nowMs, process, type: "event", kind });
    if (process === "") return;
    this.#raftChecker.check(process);
    this.#cluster.checkNode(process);
    if (this.#isCalm) this.#checkStableLeader();
  }

  /**
   * Checks that the leader is never replaced once all nodes know it. Until then, a node is allowed to start another
   * election.
   */
  #checkStableLeader(): void {
    const { rafts, leader } = this.#cluster;
    if (leader === this.#stableLeader) return;
    if (this.#stableLeader !== null)
      this.#log.report("stable-leader", `${this.#stableLeader} was replaced by ${leader}`);
    const isKnown = [...rafts.values()].every((raft) => getLeader(raft) === leader);
    if (leader !== null && isKnown) this.#stableLeader = leader;
  }

  #handleEvent(process: string, event: ClusterEvent): void {
    countEvent(this.#log.coverage, event, process === this.#cluster.leader);
    if (event.type === "states-agree") this.#recovery.stateConfirmed(process, event.index);
    this.#log.trace({ atMs: this.#scheduler.nowMs, process, type: "log", event });
  }

  #faultOccurred(number: number, kind: FaultKind, detail: string): void {
    this.#isOrderly &&= kind === "shutdown" || kind === "leadership-transfer";
    this.#liveness.disturb();
    this.#log.addFault(number, kind, detail);
  }
}
