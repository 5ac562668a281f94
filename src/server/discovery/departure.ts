/** A replica that stops may never return. So it asks the leader to remove it first, and to give its vote to another one. */

import { sleep } from "../../platform/runtime/abort.ts";
import { getConfiguration, getLeader, hasQuorum, isVoter } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import type { Addresses } from "../membership/addresses.ts";
import type { Discovery } from "./discovery.ts";

/** Less than the 30 s for which Kubernetes and ECS wait for a process to end. */
const MAX_LEAVE_MS = 20_000;
/** Without a link to a majority, no leader can remove this replica. It waits only for links that are made again. */
const MAX_ISOLATED_MS = 1_000;
const RETRY_MS = 20;

export class Departure {
  readonly #context: NodeContext;
  readonly #discovery: Pick<Discovery, "findsNewReplica" | "endClaims">;
  readonly #addresses: Addresses;
  #leaving: Promise<void> | null = null;

  constructor(context: NodeContext, discovery: Pick<Discovery, "findsNewReplica" | "endClaims">, addresses: Addresses) {
    this.#addresses = addresses;
    this.#discovery = discovery;
    this.#context = context;
  }

  /** See `RunningNode.keepsVote`. The log of a replica that has left may lack its removal. */
  get keepsVote(): boolean {
    const { raft } = this.#context;
    const configuration = getConfiguration(raft);
    if (this.#context.state.member === "removed" || this.#context.state.isStopped) return false;
    return isVoter(configuration, raft.config.id) && configuration.members.length > 1;
  }

  /**
   * Resolves when this replica is no longer a member, when it is the last one, or when it gives up. In the last two
   * cases, another call tries again.
   */
  async leave(): Promise<void> {
    this.#context.state.stepMember("leave");
    this.#leaving ??= this.#tryToLeave().then((hasLeft) => {
      if (hasLeft) this.#context.state.stepMember("removed");
      else this.#leaving = null;
    });
    await this.#leaving;
  }

  async #tryToLeave(): Promise<boolean> {
    const { clock, raft, peers, onEvent } = this.#context;
    const { id, electionTimeoutMinMs: timeoutMs } = raft.config;
    const signal = this.#context.state.stopSignal;
    const startMs = clock.nowMs();
    await this.#discovery.endClaims();
    let connectedMs = clock.nowMs();
    while (!signal.aborted) {
      const isPresent = (voter: string): boolean => voter === id || peers.isLinked(voter);
      if (getLeader(raft) !== null || hasQuorum(getConfiguration(raft), isPresent)) connectedMs = clock.nowMs();
      if (clock.nowMs() - startMs > MAX_LEAVE_MS || clock.nowMs() - connectedMs > MAX_ISOLATED_MS) break;
      // A replica with an empty log asks, too, because the leader may have its request to join.
      const asked = this.#addresses.askLeader({ type: "leave", term: raft.term }, { timeoutMs, signal });
      if (asked === null && getConfiguration(raft).members.length === 0) return false;
      const isAnswered = await asked?.answer.then(
        () => true,
        () => false,
      );
      if (isAnswered && asked?.url !== this.#context.url) return true;
      // This is the last voter. A new replica that has not found it yet may be the only one to keep the data.
      if (isAnswered && !(await this.#discovery.findsNewReplica())) return false;
      await sleep(clock, isAnswered ? raft.config.heartbeatMs : RETRY_MS, signal);
    }
    if (!signal.aborted && isVoter(getConfiguration(raft), id)) onEvent({ type: "vote-kept" });
    return false;
  }
}
