/** The messages between idle workers and the leader, see `leader.ts`. */

import * as v from "valibot";
import type { Rights } from "../../../security/rights.ts";
import { type Protocol, packed, variants } from "../../../transport/actor-system/index.ts";

const consumer = v.pipe(v.string(), v.minLength(1), v.maxLength(64));
const positive = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

const waitSchema = v.object({
  type: v.literal("wait"),
  queue: v.pipe(v.string(), v.maxLength(1_024)),
  /** The random id with which the worker will ask for its jobs. */
  consumer,
  /** The most jobs that the worker might want when it is notified. */
  count: positive,
});

/** `end-wait` cancels a wait, or declines its notification. */
const messageSchema = v.variant("type", [waitSchema, v.object({ type: v.literal("end-wait"), consumer })]);

export type JobWaitRequest = Omit<v.InferOutput<typeof waitSchema>, "type">;
export type WaitMessage = v.InferOutput<typeof messageSchema>;
/** The response to a wait: the most jobs that the worker should take, or null for no limit. */
export type JobShare = number | null;

export const WAIT_RIGHTS: Rights<WaitMessage> = { wait: "write", "end-wait": "write" };

const message = variants(messageSchema, WAIT_RIGHTS);

export const waitsProtocol: Protocol<WaitMessage, JobShare> = {
  message,
  rightOf: message.rightOf,
  response: packed(v.nullable(positive)),
};
