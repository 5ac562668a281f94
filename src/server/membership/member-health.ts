/**
 * Judges the health of each member, after the model of HashiCorp's raft-autopilot.
 *
 * A member is healthy while it is connected, has disk space, is in the state `serving`, responds and keeps up with the
 * log. Only the leader sees whether a member responds and keeps up, so followers judge by the other conditions.
 *
 * A replica is proven once one leader has found it healthy for the stable time (`STABLE_MS`). Any lapse, and any
 * restart, begins that time again. Only the leader measures the time, and it tells the members which replicas are
 * proven. The next leader must not come to another result with its own clock, because a deployment relies on the
 * result when it stops the current leader.
 */

import {
  type Configuration,
  canKeepUp,
  getConfiguration,
  getFailureTolerance,
  getLeader,
  getVoters,
} from "../../raft/index.ts";
import type { Peer } from "../../transport/actor-system/index.ts";
import type { NodeStatus } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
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

interface HealthRecord {
  /** The connection to the member, or null for this node. If it changes, the member might have restarted. */
  readonly link: Peer | null;
  readonly stableMs: number;
  /** The start of the stable time. Null while this node does not measure that time. */
  sinceMs: number | null;
}

export class MemberHealth {
  readonly #context: NodeContext;
  readonly #admission: Pick<Admission, "isDiskFull">;
  readonly #startMs: number;
  /** The healthy members, by id. */
  #healthy = new Map<string, HealthRecord>();
  #proven = new Set<string>();
  /** The term and the health of all members when this node last sent `#proven`. */
  #announced = "";

  constructor(context: NodeContext, admission: Pick<Admission, "isDiskFull">) {
    this.#context = context;
    this.#admission = admission;
    this.#startMs = context.raft.nowMs;
  }

  get(id: string): Health {
    if (!this.#healthy.has(id)) return "unhealthy";
    return this.#proven.has(id) ? "proven" : "healthy";
  }

  /** See `NodeStatus.failureTolerance`. */
  get failureTolerance(): number {
    return getFailureTolerance(getConfiguration(this.#context.raft), (id) => this.#healthy.has(id));
  }

  /** See `NodeStatus.health`. */
  get all(): NodeStatus["health"] {
    return Object.fromEntries(getConfiguration(this.#context.raft).members.map(({ id }) => [id, this.get(id)]));
  }

  /** Adopts the list of the leader of `term`. */
  handleProven(term: number, ids: readonly string[]): void {
    if (term >= this.#context.raft.term) this.#proven = new Set(ids);
  }

  /** Judges the health of all members again. Called at every maintenance. */
  maintain(): void {
    const { raft, peers, discovery } = this.#context;
    const configuration = getConfiguration(raft);
    const isFirstStart =
      raft.term <= 1 && getVoters(configuration).length === 1 && raft.nowMs - this.#startMs < STABLE_MS;
    const stableMs = isFirstStart ? FIRST_STABLE_MS : STABLE_MS;
    const earlier = this.#healthy;
    this.#healthy = new Map();
    for (const { id } of configuration.members) {
      const link = peers.get(id);
      const before = earlier.get(id);
      const record = before?.link === link ? before : { link, stableMs, sinceMs: null };
      if (this.#canServe(id) && this.#isKeepingUp(id, record === before)) this.#healthy.set(id, record);
    }
    if (discovery === null) return;
    const isLeader = raft.role.name === "leader";
    // Without a leader, each node watches for lapses, because it might be the next leader.
    if (isLeader || getLeader(raft) === null) {
      const hasStayedHealthy = (id: string): boolean => earlier.has(id) && earlier.get(id) === this.#healthy.get(id);
      this.#proven = new Set([...this.#proven].filter(hasStayedHealthy));
    }
    const unready = this.#getUnreadyLearners(configuration);
    for (const [id, record] of this.#healthy) {
      record.sinceMs = isLeader && !unready.includes(id) ? (record.sinceMs ?? raft.nowMs) : null;
      if (record.sinceMs !== null && raft.nowMs - record.sinceMs >= record.stableMs) this.#proven.add(id);
    }
    if (isLeader) this.#announce();
  }

  /** Sends the proven replicas after any change of health, so that a member that returns gets them too. */
  #announce(): void {
    const { raft, peers } = this.#context;
    const summary = JSON.stringify([raft.term, this.all]);
    if (summary === this.#announced) return;
    this.#announced = summary;
    for (const peer of peers.all) peers.send(peer, { type: "proven", term: raft.term, ids: [...this.#proven] });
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

  #canServe(id: string): boolean {
    const { raft, peers, state } = this.#context;
    if (this.#admission.isDiskFull(id)) return false;
    if (id === raft.config.id) return state.service === "serving";
    return peers.isLinked(id) && peers.stateOf(id) === "serving";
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
