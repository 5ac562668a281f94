/** The messages of nodes and directories to a client. */

import * as v from "valibot";
import type { Rights } from "../../security/rights.ts";
import { NO_RESPONSE, type Protocol, variants } from "../actor-system/index.ts";
import { TrafficClass } from "../link/index.ts";
import { count, leaderViewSchema } from "./leader.ts";

const messageSchema = v.variant("type", [
  v.object({ type: v.literal("leader"), view: leaderViewSchema }),
  /** The ids of open polls, each with a revision before which the poll has no changes. The polls stay open. */
  v.object({ type: v.literal("progress"), polls: v.array(v.tuple([count, count])) }),
  /** From the leader: requests of this client wait for entries that are still crossing slow links to the followers. */
  v.object({ type: v.literal("replicating") }),
]);

export type ClientMessage = v.InferOutput<typeof messageSchema>;

/**
 * The right that each message to a client requires. Only a node or a directory is allowed to name the leader, because
 * the client connects to the URL in that message.
 */
const CLIENT_RIGHTS: Rights<ClientMessage> = { leader: "node", progress: "node", replicating: "node" };

const message = variants(messageSchema, CLIENT_RIGHTS);

export const CLIENT_ACTOR = "client";
export const clientProtocol: Protocol<ClientMessage, never> = {
  message,
  rightOf: message.rightOf,
  response: NO_RESPONSE,
  // `progress` has to follow the responses to earlier polls.
  trafficOf: ({ type }) => (type === "progress" ? TrafficClass.call : TrafficClass.control),
};
