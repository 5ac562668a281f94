/**
 * Judges the health of each member, after the model of HashiCorp's raft-autopilot.
 *
 * A member is healthy while it is connected, has disk space, is in the state `serving`, responds and keeps up with the
 * log. It is proven once it has been healthy for the stable time (`STABLE_MS`). Any lapse, and any restart, begins that
 * time again.
 *
 * Only the leader sees whether a member responds and keeps up. Followers judge by the other conditions, so that a newly
 * elected leader already knows which members are proven. A node that has just started may be elected before it has
 * watched the members for the stable time, so it also adopts the judgement of the leader.
 */

import { type Configuration, canKeepUp, getConfiguration, getFailureTolerance, getVoters } from "../../raft/index.ts";
import type { Peer } from "../../transport/mailbox/index.ts";
import type { NodeStatus } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { MachineActivation } from "../machine-activation.ts";
import type { Admission } from "../requests/admission.ts";

const STABLE_MS = 10_000;
/** The shorter stable time while the first node of a cluster is the only voter, so that a new cluster is ready soon. */
const FIRST_STABLE_MS = 3_000;

export type Health = NodeStatus["health"][string];

/**
 * Whether one of at least three voters is healthy, but not proven yet. New learners are not ready while this is true,
 * so that a rolling deployment replaces at most one voter per stable time.
 */
export function hasUnprovenVoter(configuration: Configuration, health: NodeStatus["health"]): boolean {
  const voters = getVoters(configuration);
  return voters.length >= 3 && voters.some((id) => health[id] === "healthy");
}

export class MemberHealth {
  readonly #context: NodeContext;
  readonly #admission: Pick<Admission, "isDiskFull">;
  readonly #machines: Pick<MachineActivation, "canRunActive">;
  readonly #startMs: number;
  /**
   * The healthy members, by id. `link` is the connection to the member, or null for this node. If it changes, the
   * member might have restarted.
   */
  #healthy = new Map<string, { readonly link: unknown; readonly sinceMs: number; readonly stableMs: number }>();
  /**
   * The members that the leader has reported as proven. They skip the stable time once this node finds them healthy.
   */
  readonly #provenByLeader = new WeakSet<Peer>();

  constructor(
    context: NodeContext,
    admission: Pick<Admission, "isDiskFull">,
    machines: Pick<MachineActivation, "canRunActive">,
  ) {
    this.#context = context;
    this.#admission = admission;
    this.#machines = machines;
    this.#startMs = context.raft.nowMs;
  }

  get(id: string): Health {
    const record = this.#healthy.get(id);
    if (record === undefined) return "unhealthy";
    return this.#context.raft.nowMs - record.sinceMs >= record.stableMs ? "proven" : "healthy";
  }

  /** See `NodeStatus.failureTolerance`. */
  get failureTolerance(): number {
    return getFailureTolerance(getConfiguration(this.#context.raft), (id) => this.#healthy.has(id));
  }

  /** See `NodeStatus.health`. */
  get all(): NodeStatus["health"] {
    return Object.fromEntries(getConfiguration(this.#context.raft).members.map(({ id }) => [id, this.get(id)]));
  }

  handleLeaderStatus({ health }: NodeStatus): void {
    for (const peer of this.#context.peers.all)
      if (health[peer.hello.name] === "proven") this.#provenByLeader.add(peer);
    this.maintain();
  }

  /** Judges the health of all members again. Called at every maintenance. */
  maintain(): void {
    const { raft, peers } = this.#context;
    const configuration = getConfiguration(raft);
    const isFirstStart =
      raft.term <= 1 && getVoters(configuration).length === 1 && raft.nowMs - this.#startMs < STABLE_MS;
    const stableMs = isFirstStart ? FIRST_STABLE_MS : STABLE_MS;
    const unready = this.#getUnreadyLearners(configuration);
    const readyMs = this.#getReadyMs(configuration);
    const records = configuration.members.flatMap(({ id }) => {
      const link = peers.get(id);
      const before = this.#healthy.get(id);
      const record = before?.link === link ? before : { link, sinceMs: raft.nowMs, stableMs };
      if (!this.#canServe(id) || !this.#isKeepingUp(id, record === before)) return [];
      if (link !== null && this.#provenByLeader.delete(link))
        return [[id, { link, sinceMs: raft.nowMs, stableMs: 0 }] as const];
      const isWaiting = unready.includes(id) && this.get(id) !== "proven";
      return [[id, { ...record, sinceMs: isWaiting ? readyMs : Math.min(record.sinceMs, raft.nowMs) }] as const];
    });
    this.#healthy = new Map(records);
  }

  /**
   * Returns the learners that `Readiness` reports as not ready. Their stable time does not run, because their programs
   * get no requests yet, and so can't show that they would crash under load.
   */
  #getUnreadyLearners(configuration: Configuration): string[] {
    const isHealthy = (id: string): boolean => this.#healthy.has(id);
    const voters = getVoters(configuration);
    const learners = configuration.members.flatMap(({ id, role }) => (role === "learner" && isHealthy(id) ? id : []));
    if (voters.length === 1) return learners.slice(1);
    // Holds no learner back while a voter is unhealthy, because a learner has to be able to replace that voter.
    return learners.length > 0 && voters.every(isHealthy) && hasUnprovenVoter(configuration, this.all) ? learners : [];
  }

  /**
   * Returns when the learners that are not ready will be ready, unless the members or their health change. This time is
   * computed in advance, because maintenance is rare on a follower, which has to agree with its leader.
   */
  #getReadyMs(configuration: Configuration): number {
    const voters = getVoters(configuration).flatMap((id) => this.#healthy.get(id) ?? []);
    if (voters.length <= 1) return Number.POSITIVE_INFINITY;
    return Math.max(...voters.map(({ sinceMs, stableMs }) => sinceMs + stableMs));
  }

  #canServe(id: string): boolean {
    const { raft, peers, state } = this.#context;
    if (this.#admission.isDiskFull(id)) return false;
    if (id === raft.config.id) return state.service === "serving";
    return peers.isLinked(id) && this.#machines.canRunActive(id) && peers.stateOf(id) === "serving";
  }

  /**
   * On the leader, whether a member responds and keeps up. A member that was healthy gets an election timeout to do so
   * again, because after an election every member has to catch up with the new leader first.
   */
  #isKeepingUp(id: string, wasHealthy: boolean): boolean {
    const { raft } = this.#context;
    const { role, config, nowMs } = raft;
    if (role.name !== "leader" || id === config.id || canKeepUp(raft, role, id)) return true;
    const follower = role.followers.get(id);
    if (!wasHealthy || follower === undefined) return false;
    return (
      nowMs - (follower.canKeepUp ? follower.lastContactMs : follower.catchUpStartMs) < config.electionTimeoutMaxMs
    );
  }
}
