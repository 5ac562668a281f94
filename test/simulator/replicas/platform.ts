/**
 * The steps of a platform and its operator: deployments, scaling and faults. Each step checks what Conclave promises
 * for that step.
 */

import { hasCode } from "../../../src/base/errors.ts";
import { bootstrap } from "../../../src/join/index.ts";
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  getConfiguration,
  getConfigurationEntry,
} from "../../../src/raft/index.ts";
import { findVoter, getVoterSets } from "../checkers/quorums.ts";
import type { SimulatedNetwork, Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import type { FaultKind } from "../faults/profiles.ts";
import type { Invariant, ReportViolation } from "../invariants.ts";
import { type AvailabilityChecker, hasQuorum, SILENCE_MS } from "./availability.ts";
import { type Fleet, idOf, isReady, MAX_DNS_LAG_MS, OPTIONS, type Pod } from "./fleet.ts";
import type { Programs } from "./programs.ts";
import { whyNotSettled } from "./settled.ts";

const SIZES = [1, 1, 2, 3, 3, 3, 4, 5, 8];
const POLL_MS = 10;
/** Includes the time for which the leader keeps an absent learner. */
const MAX_SETTLE_MS = 60_000;
/** Longer than the leader keeps an absent learner. */
const OUTAGE_MS = 12_000;
const TRANSFER_MS = 200;
const DISTURBED_CHANCE = 0.4;
/**
 * The guide promises that a new replica counts as proven, and is preferred as a voter, after it has been healthy for
 * this time. `FIRST_STABLE_MS` applies instead at the first start of the cluster.
 */
const STABLE_MS = 10_000;
const FIRST_STABLE_MS = 3_000;
/** A crashing release lives for at most this share of `STABLE_MS` or `FIRST_STABLE_MS`, because clocks can run fast. */
const SHORTLY_BEFORE = 0.9;

const hasKeptVote = ({ events }: Pod): boolean => events.some(({ type }) => type === "vote-kept");

export interface PlatformOptions {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly fleet: Fleet;
  readonly programs: Programs;
  readonly availability: AvailabilityChecker;
  /** Chooses how and when programs stop. */
  readonly prng: Prng;
  readonly report: ReportViolation;
}

/** The description of a step, and the function that carries it out. */
type Step = readonly [detail: string, run: () => Promise<void>];

export class Platform {
  readonly #scheduler: Scheduler;
  readonly #network: SimulatedNetwork;
  readonly #fleet: Fleet;
  readonly #programs: Programs;
  readonly #availability: AvailabilityChecker;
  readonly #prng: Prng;
  readonly #report: ReportViolation;
  /** True while `#disturb` makes connections, disks or processes fail during a step. */
  #isDisturbed = false;

  constructor({ scheduler, network, fleet, programs, availability, prng, report }: PlatformOptions) {
    this.#scheduler = scheduler;
    this.#network = network;
    this.#fleet = fleet;
    this.#programs = programs;
    this.#availability = availability;
    this.#prng = prng;
    this.#report = report;
  }

  /**
   * Makes the first deployment. Without the option `claim`, the replicas have to become ready first. The operator then
   * bootstraps the cluster twice, and the second bootstrap has to be rejected.
   */
  async found(size: number, hasClaim: boolean): Promise<void> {
    const pods = this.#startSome(size);
    if (!hasClaim) {
      await this.#untilReady(pods);
      await this.#bootstrap();
      const isRejected = await this.#bootstrap().catch((error: unknown) => hasCode(error, "INVALID_ARGUMENT"));
      if (!isRejected) this.#report("one-cluster", "a second bootstrap was accepted");
    }
    if (size > 1 && this.#prng.chance(0.3)) {
      // The founder, or a replica that is about to join it, gets a stop signal.
      await this.#until("convergence", () => (this.#fleet.leader === undefined ? "there is no leader" : null));
      await this.#sleep(hasClaim ? MAX_DNS_LAG_MS : 0);
      await this.#sleep(this.#prng.skewed(0, FIRST_STABLE_MS));
      await this.#close(this.#prng.pick(pods));
      this.#startSome(1);
    }
    await this.settle();
  }

  /**
   * Returns a step for this kind of fault. Returns null if the kind does not apply, or if there are too few replicas.
   */
  plan(kind: FaultKind, prng: Prng): Step | null {
    const { pods, leader = prng.pick(pods) } = this.#fleet;
    const victim = prng.chance(0.5) ? leader : prng.pick(pods);
    const canLose = (pod: Pod): boolean =>
      hasQuorum(
        this.#configuration,
        pods.filter((other) => other !== pod),
      );
    switch (kind) {
      case "membership-change":
        return this.#planDeployment(prng);
      case "kill":
        if (pods.length < 3 || prng.chance(0.7)) return this.#planCrashingRelease(prng);
        return [
          "a rolling deployment that kills",
          () => this.#roll(prng.chance(0.5) && canLose(pods[0] ?? victim), true),
        ];
      case "disk-loss":
        return canLose(victim) ? [`${idOf(victim)} is lost`, () => this.#lose(victim, prng)] : null;
      case "crash":
        return [`${idOf(victim)} returns with its disk`, () => this.#restart([victim], prng)];
      case "power-loss":
        return ["all return with their disks, at other addresses", () => this.#restart(pods, prng)];
      case "shutdown":
        return prng.pick<Step>([
          ["all stop, and return with their disks", () => this.#stopAll(prng)],
          ["new replicas get stop signals at any moment", () => this.#callOff(prng)],
          ["a blue/green deployment whose old programs exit at once", () => this.#exitAll(prng)],
        ]);
      case "partition":
        if (prng.chance(0.3))
          return ["a blue/green deployment that sees no old replicas", () => this.#replaceAll(3, "blind")];
        return ["new replicas do not see the cluster", () => this.#hide(prng.chance(0.5))];
      case "isolation":
        return ["links, disks and processes fail for a while", () => this.#disturb(prng, this.#sleep(OUTAGE_MS))];
      default:
        return null;
    }
  }

  async settle(): Promise<void> {
    await this.#until("voters-kept", () => whyNotSettled(this.#fleet));
    this.#availability.minVoters = Math.min(3, getVoterSets(this.#configuration)[0]?.length ?? 0);
    const { acknowledged } = this.#programs;
    await this.#until("calls-succeed", () => (this.#programs.acknowledged > acknowledged ? null : "no call succeeds"));
    this.#programs.excusedUntilMs = Math.min(this.#programs.excusedUntilMs, this.#scheduler.nowMs);
  }

  /** Waits until the actors and the jobs of the programs have recovered from the earlier steps. */
  expectProgress(): Promise<void> {
    return this.#until("calls-succeed", this.#programs.expectProgress());
  }

  /**
   * Destroys a majority of the voters, and forces a new cluster. Does nothing if no replica with data would be left.
   */
  async loseMajority(): Promise<void> {
    const fleet = this.#fleet;
    const voters = fleet.pods.filter((pod) => findVoter(this.#configuration, idOf(pod)) !== undefined);
    const lost = voters.slice(0, Math.ceil(voters.length / 2));
    if (lost.length === fleet.pods.length) return;
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    for (const pod of lost) this.#destroy(pod);
    this.#startSome(lost.length);
    await this.#sleep(2 * OUTAGE_MS);
    // Every replica has to name the remedy in its log. The exception is a replica that has missed a change of the
    // members: it might believe that it reaches a majority, and refers to the other replicas.
    const changeOf = ({ raft }: Pod): number => (raft == null ? 0 : getConfigurationEntry(raft).index);
    const lastChange = Math.max(...fleet.pods.map(changeOf));
    const advice = fleet.pods.flatMap((pod) => {
      const reason = pod.events.findLast((event) => event.type === "no-leader")?.reason ?? "";
      return changeOf(pod) < lastChange && reason.includes("missed a change") ? [] : [reason];
    });
    const ids = advice.map((text) => /--force-new-cluster ([\w-]+)/.exec(text)?.[1]);
    if (fleet.leader !== undefined || fleet.pods.some(isReady) || ids.includes(undefined)) {
      this.#report("one-cluster", `without a majority, a replica leads, is ready, or names no remedy: ${advice}`);
    }
    fleet.isChecked = false;
    this.#programs.forget();
    const outdated = fleet.pods.filter((pod) => idOf(pod) !== ids[0] && pod.raft?.term !== 0);
    await this.#bootstrap(ids[0]);
    const running = (): Pod | undefined => outdated.find(({ node }) => node?.status().role !== "stopped");
    await this.#until("one-cluster", () => (running() === undefined ? null : "a replica of the old cluster runs"));
    for (const pod of outdated) this.#destroy(pod);
    this.#startSome(outdated.length);
    await this.settle();
  }

  #planDeployment(prng: Prng): Step {
    const size = prng.pick(SIZES);
    const [detail, deploy] = prng.pick<Step>([
      ["a rolling deployment", () => this.#roll(prng.chance(0.3) && this.#fleet.pods.length > 1, false)],
      [`a blue/green deployment of ${size}`, () => this.#replaceAll(size)],
      [`scaling to ${size}`, () => this.#scale(size, prng)],
    ]);
    return prng.chance(DISTURBED_CHANCE)
      ? [`${detail}, with faults`, () => this.#disturb(prng, deploy())]
      : [detail, deploy];
  }

  #planCrashingRelease(prng: Prng): Step {
    const [size, isRolling, needsRequest] = [prng.pick([1, 2, 3, 5]), prng.chance(0.3), prng.chance(0.5)];
    const deploy = async (): Promise<void> => {
      const isProven = isRolling || prng.chance(0.5);
      if (isProven) await this.#sleep(2 * STABLE_MS);
      const lifeMs = prng.next() * SHORTLY_BEFORE * (isProven ? STABLE_MS : FIRST_STABLE_MS);
      const old = this.#fleet.pods;
      this.#availability.healthy = old;
      const release: Pod[] = [];
      const crashes: Promise<void>[] = [];
      for (let i = 0; i < size; i++) {
        const pod = this.#fleet.start();
        release.push(pod);
        // Only a ready replica gets requests.
        crashes.push(this.#untilReady(needsRequest ? [pod] : []).then(() => this.#crashAfter(pod, lifeMs, prng)));
        const replaced = old[i + 1]; // One old replica stays.
        if (!isRolling || replaced === undefined) continue;
        while (pod.process.isAlive && !isReady(pod)) await this.#sleep(POLL_MS);
        if (pod.process.isAlive) await this.#close(replaced);
      }
      if (isProven && !isRolling) await this.#retireUnder(release, old.slice(1));
      await Promise.all(crashes);
      this.#availability.healthy = null;
    };
    const moment = needsRequest ? "they are ready" : "their start";
    return [`a ${isRolling ? "rolling" : "blue/green"} deployment of ${size} that crash soon after ${moment}`, deploy];
  }

  /**
   * Stops old replicas while a release runs. After each stop, transfers leadership to a voter of the new release, which
   * could also happen in an election.
   */
  async #retireUnder(release: readonly Pod[], old: readonly Pod[]): Promise<void> {
    const isRunning = (): boolean => release.every(({ process }) => process.isAlive);
    while (isRunning() && !release.every(isReady)) await this.#sleep(POLL_MS);
    for (const pod of old) {
      if (!isRunning()) return;
      await this.#close(pod);
      const voter = release.find((one) => findVoter(this.#configuration, idOf(one)) !== undefined);
      if (voter === undefined) continue;
      this.#fleet.leader?.node?.client.cluster.transferLeadership(idOf(voter)).catch(() => {});
      await this.#sleep(TRANSFER_MS);
    }
  }

  /** Crashes a pod after `lifeMs`. Sometimes the platform restarts the pod with its disk, and it crashes again. */
  async #crashAfter(pod: Pod, lifeMs: number, prng: Prng): Promise<void> {
    await this.#sleep(lifeMs);
    this.#fleet.kill(pod);
    if (prng.chance(0.3)) await this.#crashAfter(this.#fleet.start(pod.volume), lifeMs, prng);
    else this.#fleet.discard(pod);
  }

  /** Starts new replicas and stops them again: during `join`, a little later, or as soon as they become voters. */
  async #callOff(prng: Prng): Promise<void> {
    const stop = async (pod: Pod): Promise<void> => {
      const endMs = this.#scheduler.nowMs + prng.pick([prng.next() * 100, prng.skewed(0, 2_000), OUTAGE_MS]);
      while (this.#scheduler.nowMs < endMs && findVoter(this.#configuration, idOf(pod)) === undefined)
        await this.#sleep(POLL_MS);
      await this.#close(pod);
    };
    // In a cluster of two replicas, a new replica becomes the third voter before `join` resolves.
    if (prng.chance(0.5)) await this.#scale(2, prng);
    await Promise.all(this.#startSome(prng.pick([1, 2, 3])).map(stop));
  }

  /**
   * A blue/green deployment whose old programs exit at once. Simulated nodes have no thread that could hand over the
   * vote at the exit, so they are allowed to stay voters. The operator restarts only the nodes that have reported
   * `vote-kept`.
   */
  async #exitAll(prng: Prng): Promise<void> {
    const old = this.#fleet.pods;
    await this.#untilReady(this.#startSome(3));
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    this.#availability.minVoters = 0;
    const exit = async (pod: Pod): Promise<void> => {
      void pod.stopActions?.onHandled();
      await this.#sleep(prng.skewed(0, 200));
      pod.stopActions?.onExit();
      this.#fleet.kill(pod);
      if (!hasKeptVote(pod)) this.#fleet.discard(pod);
    };
    await Promise.all(old.map(exit));
    const restarted = old.filter(hasKeptVote).map(({ volume }) => this.#fleet.start(volume));
    await this.settle();
    await Promise.all(restarted.map((pod) => this.#close(pod)));
  }

  /**
   * Replaces the replicas one by one. Each replacement starts when the previous new replica is ready. Without faults,
   * three voters have to remain if each old replica stops only after its replacement is ready.
   */
  async #roll(stopsFirst: boolean, kills: boolean): Promise<void> {
    const { pods } = this.#fleet;
    const keepsVoters = (): boolean =>
      !stopsFirst && pods.length >= 3 && this.#scheduler.nowMs >= this.#availability.excusedUntilMs;
    for (const old of pods) {
      const stop = async (): Promise<void> => (kills ? this.#destroy(old) : this.#close(old, keepsVoters()));
      if (stopsFirst) await stop();
      await this.#untilReady(this.#startSome(1));
      if (!stopsFirst) await stop();
    }
  }

  async #replaceAll(size: number, view: Pod["view"] = "all"): Promise<void> {
    const old = this.#fleet.pods;
    const added = this.#startSome(size);
    for (const pod of added) pod.view = view;
    // A platform without a readiness probe stops the old replicas before they have found the new ones.
    if (view === "blind") await this.#sleep(MAX_DNS_LAG_MS);
    else await this.#untilReady(added);
    await Promise.all(old.map((pod) => this.#close(pod)));
    for (const pod of added) pod.view = "all";
  }

  async #scale(size: number, prng: Prng): Promise<void> {
    const { pods } = this.#fleet;
    const surplus = prng.chance(0.5) ? pods.slice(size) : pods.toReversed().slice(size);
    await this.#untilReady(this.#startSome(size - pods.length));
    await Promise.all(surplus.map((pod) => this.#sleep(prng.skewed(0, 200)).then(() => this.#close(pod))));
  }

  async #lose(pod: Pod, prng: Prng): Promise<void> {
    this.#crash(pod, prng);
    this.#fleet.discard(pod);
    await this.#sleep(prng.skewed(0, OUTAGE_MS));
    const next = prng.pick(["nothing", "replace", "scale in"]);
    if (next === "replace") this.#startSome(1);
    if (next === "scale in") await this.#scale(prng.pick([1, 2]), prng);
  }

  async #restart(pods: readonly Pod[], prng: Prng): Promise<void> {
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    for (const pod of pods) this.#crash(pod, prng);
    await this.#sleep(prng.pick([0, 500, OUTAGE_MS]));
    await this.#startAgain(pods, prng);
  }

  async #stopAll(prng: Prng): Promise<void> {
    const { pods } = this.#fleet;
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    this.#availability.minVoters = 0;
    await Promise.all(pods.map((pod) => this.#sleep(prng.skewed(0, 1_000)).then(() => this.#stop(pod))));
    await this.#startAgain(pods, prng);
  }

  async #startAgain(pods: readonly Pod[], prng: Prng): Promise<void> {
    await Promise.all(
      pods.map(({ volume }) => this.#sleep(prng.skewed(0, 2_000)).then(() => this.#fleet.start(volume))),
    );
  }

  /** Starts three replicas that see only each other. Either DNS hides the old replicas, or a partition does. */
  async #hide(isUnlisted: boolean): Promise<void> {
    const old = this.#fleet.pods;
    const added = this.#startSome(old.length > 8 ? 0 : 3);
    const [oldNames, newNames] = [old, added].map((pods) => pods.map(({ process }) => process.name));
    const heal = isUnlisted ? null : this.#network.partition(oldNames ?? [], newNames ?? []);
    for (const pod of added) pod.view = isUnlisted ? "hidden" : "all";
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    await this.#sleep(OUTAGE_MS);
    if (!isUnlisted && added.some(isReady))
      this.#report("ready-means-safe", "a replica is ready beside a hidden cluster");
    for (const pod of added) pod.view = "all";
    heal?.();
  }

  /** Injects short faults until the work has ended. */
  async #disturb(prng: Prng, work: Promise<void>): Promise<void> {
    this.#isDisturbed = true;
    this.#availability.excusedUntilMs = Number.POSITIVE_INFINITY;
    this.#programs.excusedUntilMs = Number.POSITIVE_INFINITY;
    const inject = async (): Promise<void> => {
      for (let count = 0; count < 8 && this.#isDisturbed; count++) {
        const undo = this.#injectFault(prng.pick(this.#fleet.pods), prng);
        await this.#sleep(prng.skewed(20, 6_000));
        undo();
      }
    };
    await Promise.all([work, inject()]);
    this.#isDisturbed = false;
    this.#availability.excusedUntilMs = this.#scheduler.nowMs + SILENCE_MS;
  }

  #injectFault(pod: Pod, prng: Prng): Undo {
    const { name } = pod.process;
    const others = this.#fleet.pods.flatMap((other) => (other === pod ? [] : [other.process.name]));
    const { syncMs } = pod;
    switch (prng.pick(["pause", "reset", "slow-disk", "isolation"])) {
      case "pause":
        pod.process.pause(prng.skewed(50, 5_000));
        return () => {};
      case "reset":
        for (const other of others) if (prng.chance(0.5)) this.#network.reset(name, other, prng.chance(0.5));
        return () => {};
      case "slow-disk":
        pod.syncMs = [50, 500];
        return () => void Object.assign(pod, { syncMs });
      default:
        return this.#network.partition([name], others, prng.pick(["both-ways", "one-way"]));
    }
  }

  /** Stops a replica permanently. If a fault kept it from handing over its vote, the operator starts it again. */
  async #close(pod: Pod, keepsVoters = false): Promise<void> {
    if (!keepsVoters) this.#availability.minVoters = 0;
    await this.#stop(pod);
    const configurations = this.#fleet.pods.flatMap(({ raft }) => (raft === null ? [] : [getConfiguration(raft)]));
    const mayVote = this.#isDisturbed ? configurations : [this.#configuration];
    if (!hasKeptVote(pod) && mayVote.every((one) => findVoter(one, idOf(pod)) === undefined)) this.#fleet.discard(pod);
    else if (this.#isDisturbed) this.#fleet.start(pod.volume);
    else this.#report("voters-kept", `${idOf(pod)} has shut down, but is still a voter`);
  }

  /** Stops a program in one of the ways in which its node hands over its vote. */
  async #stop(pod: Pod): Promise<void> {
    const way = this.#prng.pick(["close", "signal", "listener and signal", "listener and exit"] as const);
    if (pod.node === null) this.#programs.cancel(pod);
    if (way.startsWith("listener") && pod.stopActions !== null) {
      void pod.stopActions.onHandled();
      await this.#sleep(this.#prng.skewed(0, 1_000));
    }
    await this.#programs.drain(pod);
    if (way === "close" && pod.node !== null) await pod.node.close();
    // When a program exits, the thread of its node leaves the cluster as it does at a signal. `close` is not called.
    else if (way === "listener and exit") await pod.stopActions?.onHandled();
    else await pod.stopActions?.beforeEnd();
    this.#fleet.kill(pod);
  }

  /** Ends the process, or its host. */
  #crash(pod: Pod, prng: Prng): void {
    const isHostUp = prng.chance(0.5);
    if (!isHostUp) this.#availability.excusedUntilMs = this.#scheduler.nowMs + SILENCE_MS;
    this.#fleet.kill(pod, isHostUp);
  }

  #destroy(pod: Pod): void {
    this.#fleet.kill(pod);
    this.#fleet.discard(pod);
  }

  #startSome(count: number): Pod[] {
    return Array.from({ length: count }, () => this.#fleet.start());
  }

  #bootstrap(forceNewCluster?: string): Promise<void> {
    return bootstrap({ ...OPTIONS, environment: this.#fleet.createOperator(), forceNewCluster });
  }

  /** The members, as the leader knows them. */
  get #configuration(): Configuration {
    const raft = this.#fleet.leader?.raft;
    return raft == null ? EMPTY_CONFIGURATION : getConfiguration(raft);
  }

  #untilReady(pods: readonly Pod[]): Promise<void> {
    return this.#until("convergence", () => (pods.every(isReady) ? null : "a new replica is not ready"));
  }

  /** Reports a violation if there is still a problem after `MAX_SETTLE_MS`, or twice that during `#disturb`. */
  async #until(invariant: Invariant, findProblem: () => string | null): Promise<void> {
    const endMs = this.#scheduler.nowMs + MAX_SETTLE_MS * (this.#isDisturbed ? 2 : 1);
    for (let problem = findProblem(); problem !== null; problem = findProblem()) {
      if (this.#scheduler.nowMs > endMs) this.#report(invariant, `after ${MAX_SETTLE_MS} ms, ${problem}`);
      await this.#sleep(POLL_MS);
    }
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#scheduler.schedule(ms, "fault", null, resolve));
  }
}
