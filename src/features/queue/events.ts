/** The events that workers publish for the subscribers of a queue. */

import * as v from "valibot";
import { readData } from "./data.ts";

/** An event of a job, for the subscribers of its queue. */
export type QueueEvent = {
  readonly id: string;
  readonly attempt: number;
} /** `hasResult` is false if the result exceeds 64 KiB or can't be stored. Use `Queue.result` then. */ & (
  | { readonly type: "completed"; readonly result: unknown; readonly hasResult: boolean }
  /** An attempt has failed. If `willRetry` is false, it was the final attempt, and the job has failed. */
  | { readonly type: "failed"; readonly failedReason: string; readonly willRetry: boolean }
  /** Published by `job.progress`. */
  | { readonly type: "progress"; readonly progress: unknown }
);

export const MAX_EVENT_RESULT_BYTES = 64 * 1024;

const OF_ATTEMPT = { id: v.string(), attempt: v.number() };
const DATA = v.optional(v.custom<Uint8Array>((value) => value instanceof Uint8Array));
const MESSAGE = v.variant("type", [
  v.object({ ...OF_ATTEMPT, type: v.literal("completed"), result: DATA, hasResult: v.boolean() }),
  v.object({ ...OF_ATTEMPT, type: v.literal("failed"), failedReason: v.string(), willRetry: v.boolean() }),
  v.object({ ...OF_ATTEMPT, type: v.literal("progress"), progress: DATA }),
]);

/** An event as it is sent, with its data still encoded. A message of the topic has one event, or an array of events. */
export type EventMessage = v.InferOutput<typeof MESSAGE>;

/** Returns the topic on which a queue's events are published. */
export const eventTopic = (queue: string): string => `${queue}:events`;

/** Decodes an event. Returns null for anything else, because clients can publish any message on the topic. */
export function toQueueEvent(message: unknown): QueueEvent | null {
  if (!v.is(MESSAGE, message)) return null;
  if (message.type === "completed") return { ...message, result: readData("result", message.result)[0] };
  return message.type === "failed" ? message : { ...message, progress: readData("progress", message.progress)[0] };
}
