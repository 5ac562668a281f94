/** The messages of replicas: nodes that find each other with the option `discover`. See `server/discovery`. */

import * as v from "valibot";
import { address } from "./leader.ts";

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const text = v.pipe(v.string(), v.minLength(1), v.maxLength(255));

export const DISCOVERY_MESSAGES = [
  /** Returns a `ReplicaDescription`. `member` is the URL of the sender, if that is a replica with a cluster. */
  v.object({ type: v.literal("describe"), member: v.nullable(address) }),
  /** From an operator: the receiver founds a cluster, or with `isForced` continues alone with its data. */
  v.object({ type: v.literal("start-cluster"), isForced: v.boolean() }),
  /** From a replica that stops. Answered when it is no longer a member, or no other one can take its vote. */
  v.object({ type: v.literal("leave"), term: count }),
] as const;

export const descriptionSchema = v.object({
  type: v.literal("description"),
  id: text,
  url: address,
  /** Null until it has founded or found a cluster. */
  clusterId: v.nullable(text),
  hasLeader: v.boolean(),
  isDiverged: v.boolean(),
  /** The end of its log. */
  lastTerm: count,
  lastIndex: count,
});

export type ReplicaDescription = v.InferOutput<typeof descriptionSchema>;
