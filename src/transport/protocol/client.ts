/** The message of nodes and directories to a client: the current leader. */

import * as v from "valibot";
import type { Rights } from "../../platform/security/rights.ts";
import { NO_ANSWER, type Protocol, packed } from "../mailbox/index.ts";
import { leaderViewSchema } from "./leader.ts";

const messageSchema = v.object({ type: v.literal("leader"), view: leaderViewSchema });

export type ClientMessage = v.InferOutput<typeof messageSchema>;

/** The right that each message to a client requires. Only a node may name the leader, because the client connects to it. */
export const CLIENT_RIGHTS: Rights<ClientMessage> = { leader: "node" };

export const CLIENT_ACTOR = "client";
export const clientProtocol: Protocol<ClientMessage, never> = {
  message: packed(messageSchema),
  rightOf: ({ type }) => CLIENT_RIGHTS[type],
  answer: NO_ANSWER,
};
