/**
 * The remedy for a cluster in which no node with the right state can lead: an operator chooses a node, and the cluster
 * adopts the state of that node.
 *
 * The chosen node campaigns, and writes the decision to the log. Every other node that applies the entry counts as
 * diverged, and copies the chosen state. That includes a node that returns later with the old state, so such a node
 * can't split the cluster.
 */

import { busy, ConclaveError, invalidArgument, messageOf } from "../../platform/errors.ts";
import { Alarm } from "../../platform/runtime/alarm.ts";
import { countsAsVoter, type Entry, getLeader, type RaftEvent } from "../../raft/index.ts";
import type { Answer } from "../../transport/mailbox/index.ts";
import type { NodeAnswer } from "../../transport/protocol/node.ts";
import { isAlone, type NodeContext } from "../context.ts";
import type { Admission } from "../requests/admission.ts";
import type { Proposals } from "../requests/proposals.ts";
import type { Snapshots } from "../snapshots/snapshots.ts";
import type { StateRepair } from "./state-repair.ts";

/**
 * The operator's decision expires after this many election timeouts, because a node with the right state might return
 * later.
 */
const ELECTION_TIMEOUTS = 3;
const RETRY_MS = 250;

interface Parts {
  readonly admission: Admission;
  readonly proposals: Proposals;
  readonly snapshots: Snapshots;
  readonly stateRepair: StateRepair;
}

interface Attempt {
  readonly answer: Answer<NodeAnswer>;
  /** The term for which this node was elected; null until then. */
  term: number | null;
}

export class Adoption {
  readonly #context: NodeContext;
  readonly #parts: Parts;
  readonly #alarm: Alarm;
  /** The adoption in progress; null unless the replica is `adopting`. */
  #attempt: Attempt | null = null;

  constructor(context: NodeContext, parts: Parts) {
    this.#context = context;
    this.#parts = parts;
    this.#alarm = new Alarm(context.timers, () => this.#abort("No majority has elected the node."));
  }

  stop(): void {
    this.#alarm.cancel();
    this.#attempt = null;
  }

  /** Handles the request of an operator. @throws ConclaveError `INVALID_ARGUMENT`, `BUSY`, `DISK_FULL` */
  request(answer: Answer<NodeAnswer>): void {
    const { clock, raft, state } = this.#context;
    const { id, electionTimeoutMaxMs } = raft.config;
    const leader = getLeader(raft);
    if (this.#attempt !== null) throw busy("The state of this node is being adopted.", RETRY_MS);
    if (leader === id) {
      this.#parts.admission.checkCommand(null);
      this.#commit().then(
        () => answer.ok({ type: "done" }),
        (error: unknown) => answer.fail(adoptionFailed(messageOf(error))),
      );
      return;
    }
    if (leader !== null) throw invalidArgument(`${leader} leads, so only the state of ${leader} can be adopted.`);
    if (!countsAsVoter(raft)) throw invalidArgument(`${id} has no vote, so it can't lead. Choose a voter.`);
    if (state.replica !== "diverged") {
      const remedy = "If a majority runs and does not elect it, its log is too short: choose a node that has diverged";
      throw invalidArgument(`${id} has not diverged, so it campaigns by itself. ${remedy}.`);
    }
    this.#begin(answer);
    this.#alarm.setFor(clock.nowMs() + ELECTION_TIMEOUTS * electionTimeoutMaxMs);
  }

  /** Completes or aborts an adoption, depending on which node was elected. Called at every maintenance. */
  maintain(): void {
    const { raft, replica, state, fail } = this.#context;
    const attempt = this.#attempt;
    const leader = getLeader(raft);
    if (attempt === null) {
      // A node that is alone has no other state to choose from, so the option `acceptReplay` counts as the decision.
      const isAccepted = state.divergedAt !== null && state.divergedAt <= (replica.outcomes.options.acceptReplay ?? 0);
      if (isAccepted && isAlone(raft)) this.#begin({ ok: () => {}, fail });
    } else if (attempt.term !== null) {
      if (raft.term === attempt.term && leader !== null) return;
      this.#abort("The node has lost its leadership.");
    } else if (leader === raft.config.id) void this.#complete(attempt);
    else if (leader !== null) this.#abort(`${leader} was elected first, and repairs the other nodes.`);
  }

  /** Ends the attempt if a voter has a longer log, because Raft elects only a node that has all committed entries. */
  handleEvent(event: RaftEvent): void {
    if (event.type !== "vote-response-received" || event.rejection !== "outdated-log") return;
    if (this.#attempt?.term !== null || this.#context.raft.role.name === "leader") return;
    this.#abort(`${event.from} has a longer log: run ${commandFor(this.#context, event.from)}.`);
  }

  /**
   * Handles the entry with the decision. Every node counts as diverged, except for the leader that proposed the entry.
   * Even the chosen node may have another state after a restart.
   */
  handleApplied({ index, term }: Entry, node: string): void {
    const { raft, onEvent } = this.#context;
    onEvent({ type: "state-adopted", index, from: node });
    if (raft.role.name !== "leader" || raft.term !== term) this.#parts.stateRepair.diverge(index);
  }

  #begin(answer: Answer<NodeAnswer>): void {
    this.#attempt = { answer, term: null };
    this.#context.state.stepReplica({ type: "adoption-started" });
  }

  /**
   * Writes the decision to the log, and the state to a snapshot, because a replay of the log could give another state.
   */
  async #commit(): Promise<number> {
    const node = this.#context.raft.config.id;
    await new Promise((ok, fail) => this.#parts.proposals.propose({ type: "adopt-state", node }, { ok, fail }));
    return this.#parts.snapshots.take();
  }

  /** Commits the decision after this node was elected, and then ends the divergence of this node. */
  async #complete(attempt: Attempt): Promise<void> {
    const isCurrent = (): boolean => this.#attempt === attempt;
    attempt.term = this.#context.raft.term;
    this.#alarm.cancel();
    try {
      const index = await this.#commit();
      if (isCurrent()) await this.#parts.stateRepair.finish(index, isCurrent);
      if (!isCurrent()) return;
      this.#attempt = null;
      attempt.answer.ok({ type: "done" });
    } catch (error) {
      if (isCurrent()) this.#abort(messageOf(error));
    }
  }

  #abort(reason: string): void {
    const attempt = this.#attempt;
    this.stop();
    this.#context.state.stepReplica({ type: "adoption-failed" });
    attempt?.answer.fail(adoptionFailed(reason));
  }
}

/** Uses an error code after which clients do not retry, because each attempt would add an entry to the log. */
const adoptionFailed = (reason: string): ConclaveError =>
  new ConclaveError("TRANSFER_FAILED", `The adoption has failed, and can be repeated. ${reason}`);

/** Returns the command for an operator. It includes the URL, because a client can't look that up without a leader. */
const commandFor = ({ peers, url }: Pick<NodeContext, "peers" | "url">, id: string): string =>
  `"conclave client --url ${peers.get(id)?.url ?? url} adopt-state ${id}"`;

/**
 * Returns the explanation and the remedy for a cluster that has no leader because voters have diverged. Returns null if
 * no voter has diverged.
 */
export function explainDivergence(
  { raft, peers, state, url }: Pick<NodeContext, "raft" | "peers" | "state" | "url">,
  voters: readonly string[],
): string | null {
  const diverged = voters.filter((id) => (id === raft.config.id ? state.replica : peers.stateOf(id)) === "diverged");
  const [first] = diverged;
  if (first === undefined) return null;
  const remedy = isAlone(raft)
    ? `Start it with the option acceptReplay: ${Math.max(raft.log.lastIndex, state.divergedAt ?? 0)}`
    : `Start the last leader with its data and its code. If that does not help, run ${commandFor({ peers, url }, first)}`;
  return (
    `The state of ${diverged.join(" and ")} has diverged, and a diverged node never leads. ${remedy}. ` +
    "The cluster then continues with that state, and acknowledged outcomes can be lost."
  );
}
