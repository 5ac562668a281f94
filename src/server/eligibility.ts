/**
 * Exchanges the `ServiceState` (such as replaying or serving) between the nodes, and tells the Raft core which nodes
 * are not ready to take over leadership.
 */

import type { Peer } from "../transport/actor-system/index.ts";
import type { NodeContext } from "./context.ts";
import { ALLOWED, type ServiceState } from "./node-state.ts";

/** Sends the service state of this node to other nodes. A message can be lost, so maintenance repeats it. */
export function announceState(context: NodeContext, to: readonly Peer[] = context.peers.all): void {
  for (const peer of to) context.peers.send(peer, { type: "service-state", state: context.state.service });
  submitIneligible(context);
}

export function handlePeerState(context: NodeContext, peer: Peer, state: ServiceState): void {
  // Responds to a peer's first report with this node's state. The peer may have dropped the earlier message, if it
  // still had a link to the previous process of this node.
  if (context.peers.setState(peer, state)) announceState(context, [peer]);
  else submitIneligible(context);
}

function submitIneligible({ peers, submit }: NodeContext): void {
  const isReady = (id: string): boolean => ALLOWED[peers.stateOf(id) ?? "serving"].includes("ready");
  submit({ type: "ineligible", ids: peers.all.map(({ hello }) => hello.name).filter((id) => !isReady(id)) });
}
