/**
 * Changes of the members, on the leader: requests to join and to change the configuration, until they are complete or
 * have failed. Only one change is made at a time.
 */

import { busy, ConclaveError, type ErrorCode, invalidArgument } from "../../base/errors.ts";
import { checkClusterVersion } from "../../machine/index.ts";
import {
  type ChangeOutcome,
  type ChangeRejection,
  type ConfigurationChange,
  findMember,
  getConfiguration,
  getConfigurationAt,
  getConfigurationEntry,
  isJoint,
  logIndex,
  type Member,
  type ProposalRejection,
} from "../../raft/index.ts";
import { REJOIN_ADVICE } from "../../storage/index.ts";
import { normalizeUrl, type Peer, type Responder } from "../../transport/actor-system/index.ts";
import type { MembershipChange, NodeMessage, NodeResponse } from "../../transport/protocol/node.ts";
import { getLeaderView, type NodeContext } from "../context.ts";
import { type Admission, notLeader } from "../requests/admission.ts";

/** The maximum number of requests that wait for a response. */
const MAX_REQUESTS = 1_000;
/**
 * When a rejected caller should retry. A transfer of leadership, or recording an incarnation, takes about this long.
 */
const RETRY_MS = 100;

/** A change whose first entry is in the log. */
interface AppendedChange {
  readonly index: number;
  readonly term: number;
  readonly responder: Responder<NodeResponse> | null;
}

export type JoinRequest = Omit<Extract<NodeMessage, { type: "join" }>, "type">;

export class MembershipChanges {
  readonly #context: NodeContext;
  readonly #admission: Admission;
  /** The changes that the Raft core has not accepted or rejected yet, by their ticket. */
  readonly #submitted = new Map<number, Responder<NodeResponse> | null>();
  #appended: AppendedChange[] = [];
  #lastTicket = 0;

  constructor(context: NodeContext, admission: Admission) {
    this.#context = context;
    this.#admission = admission;
  }

  /**
   * Adds a node to the cluster, or records its new URL or incarnation.
   *
   * @throws ConclaveError `NOT_LEADER`, `FORBIDDEN`, `NAME_TAKEN`, `BUSY`, `DISK_FULL`; `DATA_TOO_NEW` if the node has
   * an older release, which can't read the log
   */
  join(request: JoinRequest, peer: Peer, responder: Responder<NodeResponse>): void {
    const { id, url, incarnation, wasMember, isInOwnLog } = request;
    const { raft, replicated, identity } = this.#context;
    this.#admission.checkLeadership();
    checkClusterVersion(replicated.version.active, peer.hello.versions.highest);
    const member = findMember(getConfiguration(raft), id);
    if (member === undefined) {
      if (wasMember) throw new ConclaveError("FORBIDDEN", `${id} was removed from the cluster.`);
      this.#change([{ type: "add", id, url, incarnation, votes: true, priority: 0 }], responder);
      return;
    }
    const known = member.incarnation ?? identity.incarnationOf(id);
    if (known !== null && known !== incarnation) this.#checkReplaceable(member, isInOwnLog);
    if (member.incarnation === incarnation && normalizeUrl(member.url) === normalizeUrl(url))
      responder.ok({ type: "done" });
    else this.#change([{ type: "update-instance", id, url, incarnation }], responder);
  }

  /** @throws ConclaveError `NOT_LEADER`, `BUSY`, `DISK_FULL` */
  change(changes: readonly MembershipChange[], responder: Responder<NodeResponse>): void {
    this.#admission.checkLeadership();
    this.#change(changes.map(toConfigurationChange), responder);
  }

  /**
   * Writes the incarnations of the members to the log, so that every node notices if one loses its disk, and corrects
   * the URL of this node. Called at every maintenance.
   */
  recordIncarnations(): void {
    const { raft, peers, identity, url: ownUrl } = this.#context;
    const { role, config, commitIndex } = raft;
    const { index, configuration } = getConfigurationEntry(raft);
    if (role.name !== "leader" || role.transfer !== null) return;
    if (commitIndex < role.noopIndex || index > commitIndex || isJoint(configuration)) return;
    const changes = configuration.members.flatMap(({ id, url: recordedUrl, incarnation: recorded }) => {
      const isSelf = id === config.id;
      const url = isSelf ? ownUrl : recordedUrl;
      // Falls back to the incarnation that the node sent when it connected, because the identity file lacks a node that
      // connected before it became a member.
      const registered = identity.incarnationOf(id) ?? peers.get(id)?.hello.incarnation ?? null;
      const incarnation = isSelf ? config.incarnation : registered;
      const isRecorded = normalizeUrl(recordedUrl) === normalizeUrl(url) && (recorded !== null || incarnation === null);
      return isRecorded ? [] : [{ type: "update-instance" as const, id, url, incarnation }];
    });
    if (changes.length > 0) this.submit(changes);
  }

  handleOutcomes(outcomes: readonly ChangeOutcome[]): void {
    for (const outcome of outcomes) {
      const responder = this.#submitted.get(outcome.ticket) ?? null;
      this.#submitted.delete(outcome.ticket);
      if ("rejection" in outcome) responder?.fail(this.#toError(outcome.rejection));
      else if (outcome.index === null) responder?.ok({ type: "done" });
      else this.#appended.push({ index: outcome.index, term: outcome.term, responder });
    }
    this.settle();
  }

  /** Responds to the requests whose change is complete: committed, with no joint configuration left. */
  settle(): void {
    if (this.#appended.length === 0) return;
    const { commitIndex, role, log } = this.#context.raft;
    const isComplete = !isJoint(getConfigurationAt(this.#context.raft, commitIndex));
    const appended = this.#appended;
    this.#appended = [];
    for (const change of appended) {
      const { index, term, responder } = change;
      // Checks for success before the role, because a leader that removes itself no longer leads at that point.
      if (isComplete && index <= commitIndex && log.termAt(logIndex(index)) === term) responder?.ok({ type: "done" });
      else if (role.name === "leader") this.#appended.push(change);
      else responder?.fail(outcomeUnknown());
    }
  }

  /** Checks whether a new incarnation may take the place of this member. @throws ConclaveError `NAME_TAKEN`, `BUSY` */
  #checkReplaceable({ id, incarnation }: Member, isInOwnLog: boolean): void {
    if (isInOwnLog) {
      const reason = `${id} has the log of a member that was replaced`;
      throw new ConclaveError("NAME_TAKEN", `${reason}. To add it again, ${REJOIN_ADVICE}`);
    }
    if (this.#context.peers.isLinked(id)) {
      throw new ConclaveError("NAME_TAKEN", `${id} is a member and runs with other data. Choose another name.`);
    }
    // The log has to name the first incarnation before another one can replace it.
    if (incarnation === null) throw busy(`The first incarnation of ${id} is not in the log yet.`, RETRY_MS);
  }

  #change(changes: readonly ConfigurationChange[], responder: Responder<NodeResponse>): void {
    this.#admission.checkDisks();
    if (this.#submitted.size + this.#appended.length >= MAX_REQUESTS) {
      throw busy("Too many membership changes are waiting. Try again later.", RETRY_MS);
    }
    this.submit(changes, responder);
  }

  /**
   * Passes a change to the Raft core, without the checks for requests.
   * @param responder null if the node makes the change by itself, and no client waits
   */
  submit(changes: readonly ConfigurationChange[], responder: Responder<NodeResponse> | null = null): void {
    const ticket = ++this.#lastTicket;
    this.#submitted.set(ticket, responder);
    this.#context.submit({ type: "change", ticket, changes });
  }

  #toError(rejection: ProposalRejection | ChangeRejection): ConclaveError {
    if (rejection === "not-leader") return notLeader(getLeaderView(this.#context));
    if (rejection === "transferring") return busy("Leadership is being transferred.", RETRY_MS);
    if ("id" in rejection) {
      return invalidArgument(`${rejection.id} ${MEMBER_MESSAGES[rejection.reason]}.`);
    }
    const [code, message] = MESSAGES[rejection.reason];
    return new ConclaveError(code, message);
  }
}

const outcomeUnknown = (): ConclaveError =>
  new ConclaveError(
    "UNKNOWN_OUTCOME",
    "Leadership was lost before the membership change was complete. List the members to see the result.",
  );

/** Converts a client's request. A new member gets no incarnation, because that is unknown until the member connects. */
function toConfigurationChange(change: MembershipChange): ConfigurationChange {
  return change.type === "add" || change.type === "replace" ? { ...change, incarnation: null } : change;
}

const MESSAGES: Readonly<Record<Exclude<ChangeRejection, { id: string }>["reason"], [ErrorCode, string]>> = {
  "not-ready": ["BUSY", "The leader was just elected, and does not know yet which entries are committed."],
  "in-progress": ["BUSY", "Another membership change is in progress. Try again when it has ended."],
  "no-voters-left": ["INVALID_ARGUMENT", "The cluster would have no voter left."],
};

const MEMBER_MESSAGES: Readonly<Record<Extract<ChangeRejection, { id: string }>["reason"], string>> = {
  "unknown-member": "is not a member",
  "member-exists": "is already a member",
  "not-a-learner": "is not a learner",
  "not-a-voter": "is not a voter",
  "never-reached":
    "has never been reached at its URL: start it there, or remove it and add it with the right URL, and then promote it",
};
