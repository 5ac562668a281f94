/**
 * Checks during a run that elections end, and that calls succeed, soon after a majority is reachable.
 *
 * Faults usually follow each other too closely to leave time for this. Therefore new faults are postponed if there is
 * no leader for a while, or if a call is late. A correct cluster soon makes progress, and the faults continue. A
 * cluster that is stuck exceeds the time limit.
 */

import type { SimulatedCluster } from "../cluster/cluster.ts";
import type { SimulatedClient } from "../cluster/external-clients.ts";
import { type ClusterContext, DIRECTORY } from "../cluster/settings.ts";
import type { Count } from "../coverage.ts";
import { isUnavailable } from "../expected-errors.ts";
import type { IdlePeriods } from "../faults/idle-periods.ts";
import type { Workload } from "../workload.ts";

export interface LivenessCheckerOptions {
  readonly context: ClusterContext;
  readonly cluster: SimulatedCluster;
  readonly idle: IdlePeriods;
  readonly workload: Workload;
  readonly count: Count;
}

/** Something that has to happen: an election has to end, or a call has to succeed. */
interface Wait {
  readonly startMs: number;
  /** The time from which no fault has prevented the election or the call. Null while a fault prevents it. */
  unhinderedSinceMs: number | null;
  /** The longest flush plus the longest round trip since `unhinderedSinceMs`. */
  stepMs: number;
  /** The error of the call's most recent attempt. */
  error?: unknown;
}

/** The intervals in multiples of the longest election timeout. */
const CHECK_INTERVAL = 0.25;
const LATE_AFTER = 4;
const PROBE_INTERVAL = 2;
/** In an idle period, the time between two checks is at least this share of the time that the period has lasted. */
const IDLE_CHECK_SHARE = 0.05;
/**
 * The time limits. Each is the sum of a fixed time, a number of election timeouts, and a number of steps. A step is one
 * flush plus one round trip.
 *
 * The limit of an election starts when the nodes are connected. The limit of a call also includes the time to start
 * nodes and to reconnect: a silent connection is closed after 8 s, and a new connection takes up to 3 s if the first
 * attempt gets no response.
 */
const ELECTION_LIMIT = { ms: 0, timeouts: 12, steps: 15 };
const CALL_LIMIT = { ms: 11_000, timeouts: 15, steps: 50 };
/** Longer than any time limit of this checker, so that a probe never ends by its own timeout. */
const PROBE_TIMEOUT_MS = 24 * 3_600_000;

export class LivenessChecker {
  readonly #options: LivenessCheckerOptions;
  /** Null while there is a leader. */
  #election: Wait | null = null;
  readonly #calls = new Map<SimulatedClient, Wait>();
  #disturbedMs = 0;
  #isWaiting = false;
  #isStopped = false;

  constructor(options: LivenessCheckerOptions) {
    this.#options = options;
  }

  /** True while faults and the end of the run have to wait, because an election or a call is late. */
  get isWaiting(): boolean {
    return this.#isWaiting;
  }

  start(): void {
    const { context, idle } = this.#options;
    const delayMs = Math.max(CHECK_INTERVAL * this.#timeoutMs, IDLE_CHECK_SHARE * idle.elapsedMs);
    context.scheduler.schedule(delayMs, "workload", null, () => {
      if (this.#isStopped) return;
      this.#check();
      this.start();
    });
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Restarts the time limits. Called when a fault has started or ended, or when a node has stopped. */
  disturb(): void {
    this.#disturbedMs = this.#options.context.scheduler.nowMs;
    for (const wait of [this.#election, ...this.#calls.values()]) if (wait !== null) wait.unhinderedSinceMs = null;
  }

  get #timeoutMs(): number {
    return this.#options.context.timing.electionTimeoutMaxMs;
  }

  #check(): void {
    const { context, cluster, idle, count } = this.#options;
    const { nowMs } = context.scheduler;
    this.#election = cluster.leader !== null ? null : (this.#election ?? this.#createWait());
    const clients = cluster.allClients;
    for (const client of this.#calls.keys()) if (!clients.includes(client)) this.#calls.delete(client);
    for (const client of clients) {
      if (idle.elapsedMs === 0 && context.prng.chance(CHECK_INTERVAL / PROBE_INTERVAL)) this.#probe(client);
    }
    const lateMs = nowMs - LATE_AFTER * this.#timeoutMs;
    const late = [...this.#calls].filter(([, { startMs }]) => startMs < lateMs);
    const election = this.#election !== null && this.#election.startMs < lateMs ? this.#election : null;
    const waits = [...(election === null ? [] : [election]), ...late.map(([, wait]) => wait)];
    const majority = waits.length > 0 && cluster.isFounded ? cluster.availability.findMajority() : null;
    const isLinked = majority !== null && cluster.availability.areLinked(majority);
    if (election !== null && this.#isOverdue(election, isLinked, ELECTION_LIMIT)) {
      context.report("elections-end", `there was no leader ${this.#describe(election, majority)}`);
    }
    for (const [client, wait] of late) {
      // If a step takes longer than `maxProposalWaitMs`, the leader admits only one command of each client, and rejects
      // the rest with `BUSY`. The call then needs more steps.
      const steps = CALL_LIMIT.steps * Math.max(1, wait.stepMs / context.limits.maxProposalWaitMs);
      const canCall = majority !== null && this.#canCall(client, majority);
      if (!this.#isOverdue(wait, canCall, { ...CALL_LIMIT, steps })) continue;
      const outcome = wait.error === undefined ? "has not ended" : `has only failed (${String(wait.error)})`;
      context.report("calls-succeed", `a call of ${client.name} ${outcome} ${this.#describe(wait, majority)}`);
    }
    // If a fault still prevents progress long after the most recent call of `disturb`, it is a lasting fault.
    // Postponing the next faults would not help then.
    const canEnd = this.#disturbedMs > lateMs || waits.some(({ unhinderedSinceMs }) => unhinderedSinceMs !== null);
    const isWaiting = waits.length > 0 && canEnd;
    if (isWaiting && !this.#isWaiting) count("livenessWaits");
    this.#isWaiting = isWaiting;
  }

  #createWait(): Wait {
    return { startMs: this.#options.context.scheduler.nowMs, unhinderedSinceMs: null, stepMs: 0 };
  }

  /** Calls `Workload.probe`, and repeats it until it succeeds. */
  #probe(client: SimulatedClient): void {
    const { context, workload } = this.#options;
    // Starts no probe while faults are postponed. On slow disks some call is always late, so with new probes the faults
    // would never continue.
    if (workload.probe === undefined || this.#calls.has(client) || this.#isWaiting) return;
    const wait = this.#createWait();
    this.#calls.set(client, wait);
    const call = (): void => {
      if (this.#isStopped || this.#calls.get(client) !== wait) return;
      workload.probe?.(client.client, { timeoutMs: PROBE_TIMEOUT_MS }).then(
        () => this.#calls.delete(client),
        (error: unknown) => {
          wait.error = error;
          if (isUnavailable(error)) context.scheduler.schedule(this.#timeoutMs, "workload", client.process, call);
          else if (this.#options.cluster.allClients.includes(client)) context.report("workload", String(error));
        },
      );
    };
    context.scheduler.schedule(0, "workload", client.process, call);
  }

  /**
   * Returns true if the client is not paused, knows the address of a node of the majority, and can reach all nodes of
   * the majority and the leader. A client with an entrance needs a relay instead of an address: a node of the majority,
   * or the directory, that reaches the same nodes.
   */
  #canCall({ process, nodes, entrance }: SimulatedClient, majority: readonly string[]): boolean {
    const { cluster } = this.#options;
    const { availability, leader } = cluster;
    const reachesAll = (host: string): boolean =>
      [...majority, leader ?? host].every((id) => availability.canReach(host, id));
    const isRelay = (host: string): boolean =>
      (host === DIRECTORY ? cluster.directory.isRunning : majority.includes(host)) &&
      availability.canReach(process.name, host) &&
      reachesAll(host);
    const hasAddress = entrance?.listHosts().some(isRelay) ?? majority.some((id) => nodes.includes(cluster.getUrl(id)));
    return availability.isResponsive(process) && hasAddress && reachesAll(process.name);
  }

  #isOverdue(wait: Wait, isUnhindered: boolean, limit: typeof CALL_LIMIT): boolean {
    const { context, cluster } = this.#options;
    const { scheduler, network, clockRates } = context;
    if (!isUnhindered || wait.unhinderedSinceMs === null) wait.stepMs = 0;
    wait.unhinderedSinceMs = isUnhindered ? (wait.unhinderedSinceMs ?? scheduler.nowMs) : null;
    if (wait.unhinderedSinceMs === null) return false;
    wait.stepMs = Math.max(wait.stepMs, cluster.availability.flushMs + network.maxRoundTripMs);
    const limitMs = (limit.ms + limit.timeouts * this.#timeoutMs) / clockRates.min + limit.steps * wait.stepMs;
    return scheduler.nowMs - wait.unhinderedSinceMs > limitMs;
  }

  #describe({ unhinderedSinceMs, stepMs }: Wait, majority: readonly string[] | null): string {
    const seconds = ((this.#options.context.scheduler.nowMs - (unhinderedSinceMs ?? 0)) / 1_000).toFixed(1);
    const step = `a flush and a round trip took up to ${stepMs.toFixed(0)} ms`;
    return `for ${seconds} s, although ${majority?.join(" ")} were healthy and connected, and ${step}`;
  }
}
