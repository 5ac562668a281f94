/** A replica that stops may never return. So it asks the leader to remove it first, and to give its vote to another one. */

import { hasCode } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { getConfiguration, getLeader, hasQuorum, isVoter } from "../../raft/index.ts";
import { leaderUrlIn } from "../../transport/protocol/leader.ts";
import { NODE_ACTOR, nodeProtocol } from "../../transport/protocol/node.ts";
import { getLeaderView, type NodeContext } from "../context.ts";
import type { Membership } from "../membership/membership.ts";
import type { Discovery } from "./discovery.ts";

/** Less than the 30 s for which Kubernetes and ECS wait for a process to end. */
const MAX_LEAVE_MS = 20_000;
/** Without a link to a majority, no leader can remove this replica. It waits only for links that are made again. */
const MAX_ISOLATED_MS = 1_000;
const RETRY_MS = 20;

type DepartureContext = Pick<NodeContext, "clock" | "raft" | "peers" | "url" | "actor" | "onEvent">;

export class Departure {
  readonly #context: DepartureContext;
  readonly #membership: Pick<Membership, "state" | "handle">;
  readonly #discovery: Pick<Discovery, "findsNewReplica" | "joinUrls">;
  readonly #stopped = new AbortController();
  #leaving: Promise<void> | null = null;

  constructor(
    context: DepartureContext,
    membership: Pick<Membership, "state" | "handle">,
    discovery: Pick<Discovery, "findsNewReplica" | "joinUrls">,
  ) {
    this.#discovery = discovery;
    this.#context = context;
    this.#membership = membership;
  }

  stop(): void {
    this.#stopped.abort();
  }

  /**
   * Resolves when this replica is no longer a member, when it is the last one, or when it gives up. In the last two
   * cases, another call tries again.
   */
  async leave(): Promise<void> {
    const { raft } = this.#context;
    this.#membership.handle("leave");
    if (getConfiguration(raft).members.length === 0) return;
    this.#leaving ??= this.#tryToLeave().then((hasLeft) => {
      if (hasLeft) this.#membership.handle("removed");
      else this.#leaving = null;
    });
    await this.#leaving;
  }

  async #tryToLeave(): Promise<boolean> {
    const { clock, raft, peers, actor, onEvent } = this.#context;
    const { id, electionTimeoutMinMs: timeoutMs } = raft.config;
    const { signal } = this.#stopped;
    const startMs = clock.nowMs();
    let connectedMs = startMs;
    let redirect: string | null = null;
    for (let attempt = 0; !signal.aborted; attempt++) {
      const isPresent = (voter: string): boolean => voter === id || peers.isLinked(voter);
      if (getLeader(raft) !== null || hasQuorum(getConfiguration(raft), isPresent)) connectedMs = clock.nowMs();
      if (clock.nowMs() - startMs > MAX_LEAVE_MS || clock.nowMs() - connectedMs > MAX_ISOLATED_MS) break;
      // A replica that was just removed hears from no leader, and all members that it knows may have left, too.
      const others = peers.all.length > 0 ? peers.all.map(({ url }) => url) : this.#discovery.joinUrls;
      const other = others[attempt % others.length];
      const url: string = redirect ?? getLeaderView(this.#context).leader?.url ?? other ?? this.#context.url;
      try {
        await actor
          .ref(`${url}/${NODE_ACTOR}`, nodeProtocol)
          .ask({ type: "leave", term: raft.term }, { timeoutMs, signal });
        if (url !== this.#context.url) return true;
        // This is the last voter. A new replica that has not found it yet may be the only one to keep the data.
        if (!(await this.#discovery.findsNewReplica())) return false;
        await sleep(clock, raft.config.heartbeatMs, signal);
      } catch (error) {
        redirect = hasCode(error, "NOT_LEADER") ? leaderUrlIn(error.details["view"]) : null;
        await sleep(clock, RETRY_MS, signal);
      }
    }
    if (!signal.aborted && isVoter(getConfiguration(raft), id)) onEvent({ type: "vote-kept" });
    return false;
  }
}
