/** The messages and responses of the directory, the service that tells clients which node is the leader. */

import * as v from "valibot";
import type { Rights } from "../../security/rights.ts";
import { type Protocol, packed, variants } from "../actor-system/index.ts";
import { address, leaderViewSchema } from "./leader.ts";

export const DIRECTORY_ACTOR = "directory";

const text = v.pipe(v.string(), v.minLength(1), v.maxLength(255));

const entrySchema = v.object({ name: text, url: address });

const responseSchema = v.variant("type", [
  v.object({ type: v.literal("done") }),
  v.object({ type: v.literal("members"), members: v.array(entrySchema) }),
  v.object({ type: v.literal("leader"), view: leaderViewSchema }),
]);

/** A registered process. The name of a node is its id. */
export type DirectoryEntry = v.InferOutput<typeof entrySchema>;
export type DirectoryResponse = v.InferOutput<typeof responseSchema>;

const term = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

const messageSchema = v.variant("type", [
  /** Registers a name and its address until the link is closed. */
  v.object({ type: v.literal("register"), name: text, url: address }),
  /** Returns all registered names. */
  v.object({ type: v.literal("list") }),
  /** Returns the current leader, and sends every change to the sender from then on. */
  v.object({ type: v.literal("subscribe") }),
  /**
   * From the leader of this term. Rejected with `STALE_CLAIM` if there is a newer term, or another leader in this one.
   */
  v.object({ type: v.literal("claim"), term, id: text, url: address }),
  /** From a node: the members of the cluster, as of the entry `index`. */
  v.object({ type: v.literal("members"), index: term, members: v.pipe(v.array(entrySchema), v.maxLength(1_000)) }),
  /** From the leader of this term, when it steps down. */
  v.object({ type: v.literal("resign"), term, id: text }),
]);

export type DirectoryMessage = v.InferOutput<typeof messageSchema>;

/** The right that each message to a directory requires. */
export const DIRECTORY_RIGHTS: Rights<DirectoryMessage> = {
  list: "none",
  subscribe: "none",
  register: "node",
  claim: "node",
  members: "node",
  resign: "node",
};

const message = variants(messageSchema, DIRECTORY_RIGHTS);

export const directoryProtocol: Protocol<DirectoryMessage, DirectoryResponse> = {
  message,
  rightOf: message.rightOf,
  response: packed(responseSchema),
};
