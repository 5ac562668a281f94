/**
 * The messages of streams. The call of a method that streams is answered with `STREAM`, before its code runs. The caller
 * then reads from that host, which sends the items as they come. Both number them, so lost ones are sent again.
 */

import * as v from "valibot";
import { decodeFromUser } from "../../platform/codec/value-codec.ts";
import type { Forwarded } from "../../transport/protocol/topics.ts";
import { BYTES, COUNT, text } from "../shared/arguments.ts";
import { type ActorAnswer, ANSWER } from "./messages.ts";

export const STREAM: ActorAnswer = { type: "done", result: new Uint8Array(), isSaved: false, isStream: true };

/** A method waits while its caller has not consumed this many items, or bytes. */
export const WINDOW_ITEMS = 256;
export const WINDOW_BYTES = 128 * 1024;

/** From the caller: whenever it has consumed a part of the window, and every second. */
export interface StreamRequest {
  /** The id of the call. */
  readonly stream: string;
  /** `repeat` asks for all items after `received` again. `close` ends the stream. */
  readonly action: "continue" | "repeat" | "close";
  readonly received: number;
  readonly consumed: number;
}

export interface StreamItems {
  readonly stream: string;
  /** The number of items before these. */
  readonly start: number;
  /** Encoded. */
  readonly items: readonly Uint8Array[];
  /** The outcome of the method, after the last item; `MOVED` if the stream is lost. */
  readonly end: ActorAnswer | null;
}

export const requestSchema = v.object({
  stream: text(128),
  action: v.picklist(["continue", "repeat", "close"]),
  received: COUNT,
  consumed: COUNT,
});

const itemsSchema = v.object({ stream: v.string(), start: COUNT, items: v.array(BYTES), end: v.nullable(ANSWER) });

/** Returns null if the body is not a valid request. */
export function readStreamRequest({ body }: Forwarded): StreamRequest | null {
  try {
    return v.parse(requestSchema, decodeFromUser(body), { abortEarly: true });
  } catch {
    return null;
  }
}

export const isStreamItems = (message: unknown): message is StreamItems => v.is(itemsSchema, message);
