/**
 * Lets a replica leave its cluster before it stops. A replica that stops may never return, so it asks the leader to
 * remove it, and to give its vote to another replica.
 */

import { sleep } from "../../base/async/wait.ts";
import { getConfiguration, getLeader, hasQuorum, isVoter } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import type { Addresses } from "../membership/addresses.ts";
import type { Discovery } from "./discovery.ts";

/** The longest time for leaving. It is less than the 30 s that Kubernetes and ECS give a process to end. */
const MAX_LEAVE_MS = 20_000;
/**
 * How long the replica waits without a leader and without links to a majority. No leader can remove it then, so it
 * waits only long enough for lost links to reconnect.
 */
const MAX_ISOLATED_MS = 1_000;
const RETRY_MS = 20;

/**
 * See `RunningNode.keepsVote`. Also checks the member state, because the log of a replica that has left may lack its
 * removal.
 */
export function keepsVote({ raft, state, discovery }: NodeContext): boolean {
  const configuration = getConfiguration(raft);
  if (discovery === null || state.member === "removed" || state.isStopped) return false;
  return isVoter(configuration, raft.config.id) && configuration.members.length > 1;
}

/**
 * Asks the leader to remove this replica. Resolves when the replica is removed, when it is the only member left, or
 * when the time is up. In the last two cases, a later call tries again.
 */
export async function leaveCluster(context: NodeContext, discovery: Discovery, addresses: Addresses): Promise<void> {
  const { clock, raft, peers, state, onEvent } = context;
  if (state.member === "removed") return;
  const isRepeated = state.member === "leaving";
  state.stepMember("leave");
  const { id, electionTimeoutMinMs: timeoutMs } = raft.config;
  const signal = state.stopSignal;
  const startMs = clock.nowMs();
  await discovery.endClaims();
  // Only the first attempt waits for lost links. The second comes at the end of `close`, shortly before SIGKILL.
  let connectedMs = isRepeated ? Number.NEGATIVE_INFINITY : clock.nowMs();
  while (!signal.aborted) {
    if (getLeader(raft) !== null || hasQuorum(getConfiguration(raft), peers.isPresent)) connectedMs = clock.nowMs();
    if (clock.nowMs() - startMs > MAX_LEAVE_MS || clock.nowMs() - connectedMs > MAX_ISOLATED_MS) break;
    // A replica with an empty log asks too, because the leader may still have its request to join.
    const asked = addresses.askLeader({ type: "leave", term: raft.term }, { timeoutMs, signal });
    if (asked === null && getConfiguration(raft).members.length === 0) return;
    const hasResponse = await asked?.response.then(
      () => true,
      () => false,
    );
    if (hasResponse && asked?.url !== context.url) return state.stepMember("removed");
    // The response came from this replica itself, so it is the only voter left. It waits if a new replica is about to
    // join, because the new replica would be the only one to keep the data.
    if (hasResponse && !(await discovery.findsNewReplica())) {
      if (keepsVote(context)) break;
      return;
    }
    await sleep(clock, hasResponse ? raft.config.heartbeatMs : RETRY_MS, signal);
  }
  if (!signal.aborted && isVoter(getConfiguration(raft), id)) onEvent({ type: "vote-kept" });
}
