/** The node: one copy of the log and of the replicated state. */

export type { MemberAddress } from "../transport/protocol/node.ts";
export type { NodeEvent } from "./events.ts";
export { bootstrapNode, forceStoppedNode } from "./membership/bootstrap.ts";
export { resolveAddress } from "./membership/resolve-address.ts";
export type { NodeOptions, Timing } from "./options.ts";
export type { RunningNode } from "./run.ts";
export { type StartedNode, startNode } from "./start.ts";
