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

/** See `RunningNode.keepsVote`. The log of a replica that has left may lack its removal. */
export function keepsVote({ raft, state, discovery }: NodeContext): boolean {
  const configuration = getConfiguration(raft);
  if (discovery === null || state.member === "removed" || state.isStopped) return false;
  return isVoter(configuration, raft.config.id) && configuration.members.length > 1;
}

/**
 * Resolves when this replica is no longer a member, when it is the last one, or when it gives up. In the last two
 * cases, another call tries again.
 */
export async function leaveCluster(context: NodeContext, discovery: Discovery, addresses: Addresses): Promise<void> {
  const { clock, raft, peers, state, onEvent } = context;
  if (state.member === "removed") return;
  state.stepMember("leave");
  const { id, electionTimeoutMinMs: timeoutMs } = raft.config;
  const signal = state.stopSignal;
  const startMs = clock.nowMs();
  await discovery.endClaims();
  let connectedMs = clock.nowMs();
  while (!signal.aborted) {
    if (getLeader(raft) !== null || hasQuorum(getConfiguration(raft), peers.isPresent)) connectedMs = clock.nowMs();
    if (clock.nowMs() - startMs > MAX_LEAVE_MS || clock.nowMs() - connectedMs > MAX_ISOLATED_MS) break;
    // A replica with an empty log asks, too, because the leader may have its request to join.
    const asked = addresses.askLeader({ type: "leave", term: raft.term }, { timeoutMs, signal });
    if (asked === null && getConfiguration(raft).members.length === 0) return;
    const isAnswered = await asked?.answer.then(
      () => true,
      () => false,
    );
    if (isAnswered && asked?.url !== context.url) return state.stepMember("removed");
    // This is the last voter. A new replica that has not found it yet may be the only one to keep the data.
    if (isAnswered && !(await discovery.findsNewReplica())) {
      if (keepsVote(context)) break;
      return;
    }
    await sleep(clock, isAnswered ? raft.config.heartbeatMs : RETRY_MS, signal);
  }
  if (!signal.aborted && isVoter(getConfiguration(raft), id)) onEvent({ type: "vote-kept" });
}
