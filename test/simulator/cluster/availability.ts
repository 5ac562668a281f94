/** Determines whether the cluster has to work now: whether a majority is running, and its nodes reach each other. */

import { findMember, getConfiguration, type Member } from "../../../src/raft/index.ts";
import { isQuorum } from "../checkers/quorums.ts";
import type { RaftChecker } from "../checkers/raft-checker.ts";
import type { ExpectedEndState } from "./expected-end-state.ts";
import { getSyncMs, type Host } from "./host.ts";
import { type ClusterContext, getUrl } from "./settings.ts";

/** A node whose event loop was blocked within this time might be blocked again soon. */
const RECENT_PAUSE_MS = 3_000;

export class Availability {
  readonly #context: ClusterContext;
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #raftChecker: RaftChecker;
  readonly #endState: ExpectedEndState;

  constructor(
    context: ClusterContext,
    hosts: ReadonlyMap<string, Host>,
    raftChecker: RaftChecker,
    endState: ExpectedEndState,
  ) {
    this.#context = context;
    this.#hosts = hosts;
    this.#raftChecker = raftChecker;
    this.#endState = endState;
  }

  /**
   * Returns healthy nodes that reach each other and are enough to elect a leader. Returns null if there are too few,
   * and also while the state of a node has diverged.
   */
  findMajority(): readonly string[] | null {
    if (this.#raftChecker.states.isAnyDiverged || !this.#endState.canContinueWithout(null)) return null;
    const { network, timing, clockRates } = this.#context;
    // With such slow round trips, each new leader steps down before its first heartbeat is acknowledged (paper, 5.6).
    if (network.maxRoundTripMs * clockRates.max >= timing.electionTimeoutMinMs) return null;
    const { nodes } = this.#endState;
    const healthy = [...this.#hosts.values()].filter((host) => nodes.includes(host.id) && this.#isHealthy(host));
    const connected = this.#selectConnected(healthy);
    return connected.length === nodes.length || this.#isSettledQuorum(connected) ? connected.map(({ id }) => id) : null;
  }

  /** The longest time that a flush can take on any node. */
  get flushMs(): number {
    return Math.max(...[...this.#hosts.values()].map((host) => getSyncMs(host)[1]));
  }

  /** Returns true if a process has not been blocked lately. */
  isResponsive({ lastPauseEndMs }: { readonly lastPauseEndMs: number }): boolean {
    return lastPauseEndMs < this.#context.scheduler.nowMs - RECENT_PAUSE_MS;
  }

  /** Returns true if the nodes have started, and each is connected to all the others. */
  areLinked(ids: readonly string[]): boolean {
    return ids.every((id) => {
      const links = this.#hosts.get(id)?.node?.status().links;
      return links !== undefined && ids.every((other) => other === id || links[other] === true);
    });
  }

  canReach(a: string, b: string): boolean {
    const { network } = this.#context;
    return a === b || (!network.isCut(a, b) && !network.isCut(b, a));
  }

  #isHealthy({ process, isShuttingDown, fillers, disk }: Host): boolean {
    const canWrite = fillers.size === 0 && disk.hasFreeDescriptors;
    return process !== null && !isShuttingDown && canWrite && this.isResponsive(process);
  }

  /** Removes the host with the most cut links, and repeats this until the remaining hosts all reach each other. */
  #selectConnected(hosts: readonly Host[]): readonly Host[] {
    const cuts = hosts.map((a) => hosts.filter((b) => !this.canReach(a.id, b.id)).length);
    const most = Math.max(0, ...cuts);
    return most === 0 ? hosts : this.#selectConnected(hosts.toSpliced(cuts.indexOf(most), 1));
  }

  /**
   * Returns true if the hosts are a quorum in every configuration that one of them uses. A plain majority can be too
   * few if a node is not admitted yet, or has missed a change of the members.
   */
  #isSettledQuorum(hosts: readonly Host[]): boolean {
    const { configuration } = this.#raftChecker;
    const isPresent = ({ id, url, incarnation }: Member): boolean =>
      hosts.some(
        ({ id: own, port, raft }) =>
          own === id &&
          raft !== null &&
          getUrl(id, port) === url &&
          raft.config.incarnation === incarnation &&
          findMember(getConfiguration(raft), id)?.role === "voter",
      );
    const configurations = hosts.flatMap(({ raft }) => (raft === null ? [] : [getConfiguration(raft)]));
    return configuration !== null && [configuration, ...configurations].every((one) => isQuorum(one, isPresent));
  }
}
