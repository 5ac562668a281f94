/** The end of a run: all faults end, and the cluster has to recover, to finish all calls, and to agree on one state. */

import { getConfiguration } from "../../src/raft/index.ts";
import { formatConfiguration } from "./checkers/membership-checker.ts";
import type { SimulatedCluster } from "./cluster/cluster.ts";
import type { Count } from "./coverage.ts";
import type { SimulatedNetwork } from "./engine/network.ts";
import type { Scheduler } from "./engine/scheduler.ts";
import type { FaultSchedule } from "./faults/fault-schedule.ts";
import type { Profile } from "./faults/profiles.ts";
import type { Invariant, ReportViolation } from "./invariants.ts";
import type { Workers } from "./workloads/workers.ts";

export interface RecoveryOptions {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly cluster: SimulatedCluster;
  readonly workers: Workers;
  readonly faultSchedule: FaultSchedule;
  readonly profile: Profile;
  /** As in `ClusterSettings`. */
  readonly timeScale: number;
  readonly report: ReportViolation;
  readonly count: Count;
  /** Runs events until the given time, or until `isDone` returns true. */
  advance(untilMs: number, isDone: () => boolean): Promise<void>;
  hasViolation(): boolean;
}

/** The time limit for each step of the recovery, in virtual time. It is multiplied by `timeScale`. */
const MAX_STEP_MS = 30_000;
/** Ends a step in which the cluster is busy, but time hardly advances. */
const MAX_STEP_EVENTS = 1_000_000;
const COMPARISON_INTERVAL_MS = 500;
const FILE_CHECK_INTERVAL_MS = 200;
const LOST_CLIENTS_INTERVAL_MS = 5_000;

export class ClusterRecovery {
  readonly #options: RecoveryOptions;
  /** The newest index at which each node has found its state equal to that of a majority. */
  readonly #confirmedIndexes = new Map<string, number>();

  constructor(options: RecoveryOptions) {
    this.#options = options;
  }

  /** Called when a node has found that its state at `index` equals the state of a majority. */
  stateConfirmed(id: string, index: number): void {
    this.#confirmedIndexes.set(id, index);
  }

  async run(): Promise<void> {
    const { cluster, workers, faultSchedule, count, hasViolation } = this.#options;
    this.#endFaults();
    // The faults might have destroyed too many disks during a membership change.
    if (!cluster.endState.canContinueWithout(null)) {
      count("unrecoverable");
      return;
    }
    await this.#allCallsSettled();
    await this.#converged();
    if (!hasViolation() && faultSchedule.injectLast()) await this.#converged();
    if (hasViolation()) return;
    workers.finish();
    await this.#allCallsSettled();
    await this.#converged();
    if (cluster.hasLostCorrectMajority) {
      count("unrecoverable");
      return;
    }
    await this.#statesConfirmed();
    const findExcess = (): string | null => cluster.endState.findExcessiveDiskUse();
    await this.#waitUntil(
      () => findExcess() === null,
      "disk-bounded",
      () => findExcess() ?? "",
    );
    const findFiles = (): string[] =>
      cluster.endState.nodes.flatMap((id) => cluster.payloadChecker.findExcess(id) ?? []);
    await this.#waitUntil(
      this.#fromTimeToTime(() => findFiles().length === 0),
      "payloads-bounded",
      () => findFiles().join("; "),
    );
    await this.#converged();
    this.#checkStates();
  }

  #endFaults(): void {
    const { cluster, network, workers, faultSchedule } = this.#options;
    faultSchedule.stop();
    workers.stop();
    network.heal();
    for (const id of cluster.ids) cluster.disks.heal(id);
    cluster.completeFirstStart();
    cluster.upgrade.complete();
    cluster.startAll();
  }

  #allCallsSettled(): Promise<void> {
    const { workers } = this.#options;
    return this.#waitUntil(
      () => workers.busyClients.length === 0,
      "calls-answered",
      () => `calls of ${workers.busyClients.join(", ")} have not ended`,
    );
  }

  #converged(): Promise<void> {
    const { faultSchedule } = this.#options;
    return this.#waitUntil(
      () => faultSchedule.isIdle && this.#hasConverged(),
      "convergence",
      () => (faultSchedule.isIdle ? this.#describeCluster() : "the last fault of the profile has not ended"),
    );
  }

  /**
   * Waits until every node has compared its state with the other nodes at an index beyond the current end of the log,
   * and the nodes with a wrong state have been replaced.
   */
  async #statesConfirmed(): Promise<void> {
    const { scheduler, cluster, hasViolation } = this.#options;
    if (hasViolation()) return;
    const lastIndex = cluster.rafts.get(cluster.leader ?? "")?.log.lastIndex ?? 0;
    let isDone = false;
    const compare = (): void => {
      if (isDone) return;
      cluster.compareStates();
      scheduler.schedule(COMPARISON_INTERVAL_MS, "workload", null, compare);
    };
    compare();
    const findUnconfirmed = (): string[] =>
      cluster.endState.nodes.filter((id) => (this.#confirmedIndexes.get(id) ?? 0) <= lastIndex);
    await this.#waitUntil(
      () => findUnconfirmed().length === 0 && cluster.areStatesConfirmed,
      "divergence-detection",
      () => `${findUnconfirmed().join(" and ")} did not confirm their state after entry ${lastIndex}`,
    );
    isDone = true;
    await this.#converged();
  }

  /** Wraps a condition that is too expensive to test after each event. Once it has held, it stays true. */
  #fromTimeToTime(condition: () => boolean): () => boolean {
    const { scheduler } = this.#options;
    let [nextMs, hasHeld] = [0, false];
    return () => {
      if (hasHeld || scheduler.nowMs < nextMs) return hasHeld;
      nextMs = scheduler.nowMs + FILE_CHECK_INTERVAL_MS;
      hasHeld = condition();
      return hasHeld;
    };
  }

  #checkStates(): void {
    const { cluster, profile, report } = this.#options;
    const difference = cluster.endState.findDifferingStates();
    const invariant = profile === "diverging" ? "divergence-detection" : "state-machine-safety";
    if (difference !== null) report(invariant, difference);
  }

  /** Runs the cluster until a condition holds. Reports a violation if it takes too long. */
  async #waitUntil(condition: () => boolean, invariant: Invariant, describe: () => string): Promise<void> {
    const { scheduler, workers, report, advance, hasViolation } = this.#options;
    if (hasViolation() || condition()) return;
    const lastEvent = scheduler.events + MAX_STEP_EVENTS;
    const isDone = (): boolean => hasViolation() || condition() || scheduler.events >= lastEvent;
    const endMs = scheduler.nowMs + MAX_STEP_MS * this.#options.timeScale;
    const excusedBeforeMs = workers.excusedMs;
    const getEndMs = (): number => endMs + (workers.excusedMs - excusedBeforeMs);
    while (!isDone() && scheduler.nowMs < getEndMs()) {
      // Repeated while waiting, because a change of the members can still remove the nodes that a client knows.
      workers.replaceLostClients();
      await advance(Math.min(getEndMs(), scheduler.nowMs + LOST_CLIENTS_INTERVAL_MS), isDone);
    }
    if (!hasViolation() && !condition()) report(invariant, describe());
  }

  /** Returns true if one node leads, all have the same log and have applied it, and every client knows the leader. */
  #hasConverged(): boolean {
    const { cluster } = this.#options;
    const { rafts, leader } = cluster;
    const { nodes } = cluster.endState;
    const { announced, exists: hasDirectory } = cluster.directory;
    const leaderRaft = leader === null ? undefined : rafts.get(leader);
    if (leaderRaft === undefined || nodes.some((id) => !rafts.has(id))) return false;
    const { term, log } = leaderRaft;
    const { members } = getConfiguration(leaderRaft);
    const isChangeComplete =
      members.length === nodes.length &&
      members.every(
        ({ id, role, promotion, incarnation }) =>
          (role === "voter" || role === "learner") &&
          promotion === null &&
          incarnation === rafts.get(id)?.config.incarnation,
      );
    const haveSameLog = nodes.every((id) => {
      const raft = rafts.get(id);
      return (
        raft?.term === term &&
        raft.log.lastIndex === log.lastIndex &&
        raft.commitIndex === log.lastIndex &&
        raft.appliedIndex === log.lastIndex
      );
    });
    if (!isChangeComplete || !haveSameLog) return false;
    const isLeaderKnown = cluster.allClients.every(
      ({ client }) => client.leader?.id === leader && client.leader.term === term,
    );
    const isLeaderAnnounced = announced?.term === term && announced.leader?.id === leader;
    return isLeaderKnown && (isLeaderAnnounced || !hasDirectory);
  }

  #describeCluster(): string {
    const { cluster } = this.#options;
    const { rafts, leader } = cluster;
    const { announced, exists: hasDirectory } = cluster.directory;
    const nodes = [...rafts].map(
      ([id, { role, term, log, commitIndex, appliedIndex }]) =>
        `${id}: ${role.name} in term ${term}, last index ${log.lastIndex}, committed ${commitIndex}, applied ${appliedIndex}`,
    );
    const views = cluster.allClients.map(
      ({ name, client }) => `${name} knows ${client.leader?.id} of term ${client.leader?.term}`,
    );
    const leaderRaft = leader === null ? undefined : rafts.get(leader);
    return [
      `the leader is ${leader}, and the nodes are ${cluster.endState.nodes.join(" ")}`,
      ...(leaderRaft === undefined
        ? []
        : [`its configuration is ${formatConfiguration(getConfiguration(leaderRaft))}`]),
      ...nodes,
      ...views,
      ...(hasDirectory ? [`the directory announces ${announced?.leader?.id} of term ${announced?.term}`] : []),
    ].join("\n");
  }
}
