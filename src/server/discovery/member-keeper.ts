/**
 * Keeps the members of a cluster of replicas, on its leader: adds those that ask as learners, gives the votes to those
 * that `voters.ts` chooses, and removes those that leave or are gone. All that is due becomes one membership change.
 */

import { checkProtocolVersion } from "../../machine/index.ts";
import { ConclaveError } from "../../platform/errors.ts";
import {
  type ConfigurationChange,
  canChangeMembers,
  canKeepUp,
  findMember,
  getConfiguration,
  getConfigurationEntry,
  hasQuorum,
  isJoint,
  type Leader,
  type Member,
} from "../../raft/index.ts";
import { type Answer, normalUrl, type Peer } from "../../transport/mailbox/index.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import { getLeaderView, type NodeContext } from "../context.ts";
import type { MachineActivation } from "../machine-activation.ts";
import type { Membership } from "../membership/membership.ts";
import type { JoinRequest, MembershipChanges } from "../membership/membership-changes.ts";
import { type Admission, notLeader } from "../requests/admission.ts";
import { type Candidate, chooseVoters } from "./voters.ts";

/** Each member has the whole state, and a link to every other one. */
const MAX_MEMBERS = 64;
/** A replica with an open link is absent if it has not responded for this many election timeouts. */
const SILENT_TIMEOUTS = 2;
/** While a replica leaves, the others count only if they have responded since. The leader waits this long for that. */
const CONFIRM_MS = 1_000;
/** An absent learner is removed after this time. If it returns, it joins again. */
const ABSENT_MS = 10_000;
/** Of two voters each is needed. So a replica that crashes soon after its start does not become the second one. */
const SECOND_VOTE_MS = 10_000;
/** A voter that leaves waits this long for a learner that is catching up. After an election, all of them seem to be. */
const SUCCESSOR_MS = 2_000;

type KeeperContext = Pick<NodeContext, "raft" | "replica" | "peers" | "url" | "discovery" | "submit">;

interface Departure {
  readonly answer: Answer<NodeAnswer>;
  readonly sinceMs: number;
}

export class MemberKeeper {
  readonly #context: KeeperContext;
  readonly #admission: Admission;
  readonly #membership: Pick<Membership, "isLeaving">;
  readonly #changes: Pick<MembershipChanges, "submit">;
  readonly #machines: Pick<MachineActivation, "canRunActive" | "isReplaying">;
  /** The requests that the next change fulfils, by id. */
  readonly #joining = new Map<string, JoinRequest>();
  readonly #leaving = new Map<string, Departure>();
  /** The learner that is to become the second voter. */
  #second: { readonly peer: Peer | null; readonly sinceMs: number } | null = null;

  constructor(
    context: KeeperContext,
    admission: Admission,
    membership: Pick<Membership, "isLeaving">,
    changes: Pick<MembershipChanges, "submit">,
    machines: Pick<MachineActivation, "canRunActive" | "isReplaying">,
  ) {
    this.#context = context;
    this.#admission = admission;
    this.#membership = membership;
    this.#changes = changes;
    this.#machines = machines;
  }

  /**
   * Adds a replica, also one that was removed, or records its new URL. It repeats the request until it sees the result.
   *
   * @throws ConclaveError `NOT_LEADER`, `NAME_TAKEN`, `CONFIG_INVALID`, `DATA_TOO_NEW`
   */
  join(request: JoinRequest, { hello }: Peer, answer: Answer<NodeAnswer>): void {
    const { raft, replica } = this.#context;
    const { id, incarnation } = request;
    this.#admission.checkLeadership();
    checkProtocolVersion(replica.protocolVersion, hello.versions.highest);
    const configuration = getConfiguration(raft);
    const member = findMember(configuration, id);
    if (member !== undefined && member.incarnation !== incarnation) {
      throw new ConclaveError("NAME_TAKEN", `${id} is a member with other data. Empty the data directory of this one.`);
    }
    const count = new Set([...configuration.members.map((one) => one.id), ...this.#joining.keys(), id]).size;
    if (member === undefined && count > MAX_MEMBERS) {
      const message = `The cluster has ${MAX_MEMBERS} replicas already. Let further processes use connect, not join.`;
      throw new ConclaveError("CONFIG_INVALID", message);
    }
    this.#joining.set(id, request);
    answer.ok({ type: "done" });
  }

  /** @param term that of the replica. A leader of an earlier one may not know that it votes */
  leave(id: string, term: number, answer: Answer<NodeAnswer>): void {
    const { raft } = this.#context;
    if (term > raft.term) throw notLeader({ term, leader: null });
    this.#admission.checkLeadership();
    this.#joining.delete(id);
    this.#leaving.set(id, { answer, sinceMs: this.#leaving.get(id)?.sinceMs ?? raft.nowMs });
  }

  /** Called at every maintenance, and so with every heartbeat. */
  maintain(): void {
    const { raft, peers, discovery } = this.#context;
    const { role, config } = raft;
    if (discovery === null) return;
    if (role.name !== "leader") {
      for (const { answer } of this.#leaving.values()) answer.fail(notLeader(getLeaderView(this.#context)));
      this.#leaving.clear();
      this.#joining.clear();
      return;
    }
    const configuration = getConfiguration(raft);
    if (!canChangeMembers(raft, role) || isJoint(configuration) || role.transfer !== null) return;
    for (const id of this.#leaving.keys()) if (findMember(configuration, id) === undefined) this.#release(id);
    // The last voter may stop at any time once it has its answer, so no other replica must depend on it.
    if (this.#membership.isLeaving && !this.#leaving.has(config.id)) return;
    if (this.#awaitsResponses(role)) return;
    const members = configuration.members.toSorted((a, b) => Number(b.id === config.id) - Number(a.id === config.id));
    const candidates = members.map((member) => this.#describe(member, role));
    if (this.#leaving.has(config.id) && this.#handOver(candidates)) return;
    // Without a majority, the change would wait in the log, and take effect when the absent voters return.
    if (!hasQuorum(configuration, (id) => !this.#isAbsent(id, role)) || !this.#admission.canCommit) return;
    const voters = this.#chooseVoters(candidates);
    const changes = [...this.#takeJoins(), ...candidates.flatMap((one) => this.#getChanges(one, voters, role))];
    if (changes.length > 0) this.#changes.submit(changes);
    else if (members.every(({ id }) => id === config.id || this.#leaving.has(id) || !peers.isLinked(id)))
      this.#release(config.id);
  }

  #release(id: string): void {
    this.#leaving.get(id)?.answer.ok({ type: "done" });
    this.#leaving.delete(id);
  }

  /** A leader that leaves lets its successor remove it. Returns false if no voter can take over. */
  #handOver(candidates: readonly Candidate[]): boolean {
    const successor = candidates.find(({ isVoter, state }) => isVoter && state === "ready");
    if (successor !== undefined) this.#context.submit({ type: "transfer", to: successor.id });
    return successor !== undefined;
  }

  #describe(member: Member, leader: Leader): Candidate {
    const { id, role } = member;
    const { raft, peers, discovery } = this.#context;
    const place = id === raft.config.id ? discovery?.place : peers.get(id)?.hello.place;
    const { zone = "", host = id } = place ?? {};
    return { id, isVoter: role !== "learner", state: this.#getState(member, leader), zone, host };
  }

  #getState({ id, role }: Member, leader: Leader): Candidate["state"] {
    const { raft } = this.#context;
    if (this.#leaving.has(id)) return "leaving";
    if (this.#isAbsent(id, leader)) return "absent";
    if (id !== raft.config.id && this.#admission.isDiskFull(id)) return "absent"; // It adds nothing to a majority.
    // It stores entries sooner than it applies them, so it seems to keep up until it stops.
    if (id !== raft.config.id && !this.#machines.canRunActive(id)) return "behind";
    if (role === "learner" && this.#machines.isReplaying(id)) return "behind";
    // It may have lost its vote because it was silent, and still seem to keep up.
    const matchIndex = leader.followers.get(id)?.matchIndex ?? 0;
    if (role === "learner" && matchIndex < getConfigurationEntry(raft).index) return "behind";
    const isReady = id === raft.config.id || canKeepUp(raft, leader, id);
    return isReady ? "ready" : "behind";
  }

  #isAbsent(id: string, leader: Leader): boolean {
    const { raft, peers } = this.#context;
    const maxSilentMs = SILENT_TIMEOUTS * raft.config.electionTimeoutMaxMs;
    if (id === raft.config.id) return false;
    const isDoubtful = this.#leaving.size > 0 && !hasRespondedSince(leader, id, raft.nowMs - CONFIRM_MS);
    return !peers.isLinked(id) || isDoubtful || this.#getSilentMs(id, leader) > maxSilentMs;
  }

  /** The link to a host that has just failed looks open. Fewer voters must not depend on such a one. */
  #awaitsResponses(leader: Leader): boolean {
    const { raft, peers } = this.#context;
    const sinceMs = Math.min(...[...this.#leaving.values()].map((departure) => departure.sinceMs));
    if (this.#leaving.size === 0 || raft.nowMs - sinceMs >= CONFIRM_MS) return false;
    return [...leader.followers.keys()].some((id) => peers.isLinked(id) && !hasRespondedSince(leader, id, sinceMs));
  }

  #getSilentMs(id: string, { followers }: Leader): number {
    const { nowMs } = this.#context.raft;
    return nowMs - (followers.get(id)?.lastContactMs ?? nowMs);
  }

  /** Returns the present voters while a better choice may be near. */
  #chooseVoters(candidates: readonly Candidate[]): readonly string[] {
    const { raft, peers } = this.#context;
    const before = candidates.flatMap(({ id, isVoter }) => (isVoter ? [id] : []));
    const chosen = chooseVoters(candidates);
    if (before.length > 1) this.#second = null;
    if (before.length === 1 && chosen.length === 2 && !this.#leaving.has(raft.config.id)) {
      const peer = peers.get(chosen[1] ?? "");
      if (this.#second?.peer !== peer) this.#second = { peer, sinceMs: raft.nowMs };
      return raft.nowMs - this.#second.sinceMs < SECOND_VOTE_MS ? before : chosen;
    }
    const isCatchingUp = candidates.some(({ isVoter, state }) => !isVoter && state === "behind");
    const canWait = [...this.#leaving.values()].every(({ sinceMs }) => raft.nowMs - sinceMs < SUCCESSOR_MS);
    return chosen.length < before.length && this.#leaving.size > 0 && isCatchingUp && canWait ? before : chosen;
  }

  #takeJoins(): ConfigurationChange[] {
    const configuration = getConfiguration(this.#context.raft);
    const requests = [...this.#joining.values()];
    this.#joining.clear();
    return requests.flatMap(({ id, url, incarnation }): ConfigurationChange[] => {
      const member = findMember(configuration, id);
      if (member === undefined) return [{ type: "add", id, url, incarnation, votes: false, priority: 0 }];
      return normalUrl(member.url) === normalUrl(url) ? [] : [{ type: "update-instance", id, url, incarnation }];
    });
  }

  #getChanges({ id, isVoter, state }: Candidate, voters: readonly string[], leader: Leader): ConfigurationChange[] {
    if (voters.includes(id)) return isVoter ? [] : [{ type: "give-vote", id }];
    if (state === "leaving") return [{ type: "remove", id }];
    if (isVoter) return [{ type: "demote", id }];
    return state === "absent" && this.#getSilentMs(id, leader) > ABSENT_MS ? [{ type: "remove", id }] : [];
  }
}

/** Before the first response of a term, `lastContactMs` is only a grace period. */
function hasRespondedSince({ followers }: Leader, id: string, sinceMs: number): boolean {
  const follower = followers.get(id);
  return follower !== undefined && follower.heartbeatRound > 0 && follower.lastContactMs >= sinceMs;
}
