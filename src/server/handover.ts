/** Passes leadership on before a node stops, so that the cluster needs no election timeout. */

import { sleep } from "../platform/runtime/async/abort.ts";
import { getConfiguration, getVoters, hasQuorum } from "../raft/index.ts";
import type { NodeContext } from "./context.ts";

const POLL_MS = 2;
const RETRY_MS = 100;

/** Waits until another node leads, an election timeout has passed, or no other node can be elected. */
export async function handOver(context: NodeContext): Promise<void> {
  const { clock, raft, submit } = context;
  const endMs = clock.nowMs() + raft.config.electionTimeoutMaxMs;
  for (let retryMs = 0; canHandOver(context) && clock.nowMs() < endMs; await sleep(clock, POLL_MS)) {
    if (clock.nowMs() < retryMs) continue;
    // The Raft core ignores this input during a transfer. The input is repeated because a transfer fails if its target
    // stops too.
    submit({ type: "transfer", to: null });
    retryMs = clock.nowMs() + RETRY_MS;
  }
}

/** Whether this node leads, and another voter and a quorum that could elect it are connected. */
function canHandOver({ raft, peers, state }: NodeContext): boolean {
  if (raft.role.name !== "leader" || !state.may("campaign")) return false;
  const configuration = getConfiguration(raft);
  const hasSuccessor = getVoters(configuration).some((id) => peers.isLinked(id));
  return hasSuccessor && hasQuorum(configuration, peers.isPresent);
}
