/**
 * The messages of streams. The executor, which is the process that runs the actor, responds to the call of a streaming
 * method with `STREAM`, before the method's code runs. The caller then asks that executor for items, and the executor
 * sends them as they are produced. Both sides count the items. If the caller sees a gap, it starts a new *round*, in
 * which the executor sends the missing items again. It keeps each item until it is consumed, so that a browser can
 * continue a stream through another gateway, which starts with a higher round.
 */

import * as v from "valibot";
import { BYTES, COUNT, text } from "../shared/arguments.ts";
import type { Forwarded } from "../topics/protocol.ts";
import { type ActorResponse, RESPONSE, readBody } from "./messages.ts";

export const STREAM: ActorResponse = { type: "done", result: new Uint8Array(), isSaved: false, isStream: true };

/** The window: a method pauses while this many of its items, or bytes, are not yet consumed by the caller. */
export const WINDOW_ITEMS = 256;
export const WINDOW_BYTES = 128 * 1024;
/** A caller reports to the executor each time it has consumed this fraction of the window, so that the executor sends more. */
export const REPORTED_SHARE = 1 / 4;

/** The caller sends this request whenever it has consumed a part of the window, and as a `probe` once a second. */
export interface StreamRequest {
  /** The id of the call. */
  readonly stream: string;
  /** `probe` asks for the position of the next item, which shows whether the latest items are lost. */
  readonly action: "continue" | "probe" | "close";
  /** A new round asks for all items after `received` again. */
  readonly round: number;
  readonly received: number;
  readonly consumed: number;
  /** A viewer can continue only a stream that a viewer has opened. */
  readonly isViewer?: boolean | undefined;
}

export interface StreamItems {
  readonly stream: string;
  /** The actor. The id of the stream does not imply it, because a browser chooses that id. */
  readonly name: string;
  /** The round in which the executor has sent this message. */
  readonly round: number;
  /** The position of the first of these items in the stream, from 0. */
  readonly start: number;
  /** The encoded items. */
  readonly items: readonly Uint8Array[];
  /** The outcome of the method, after the final item; `MOVED` if the stream is lost. */
  readonly end: ActorResponse | null;
}

const requestSchema = v.object({
  stream: text(512),
  action: v.picklist(["continue", "probe", "close"]),
  round: COUNT,
  received: COUNT,
  consumed: COUNT,
  isViewer: v.optional(v.boolean()),
});

const itemsSchema = v.object({
  stream: v.string(),
  name: v.string(),
  round: COUNT,
  start: COUNT,
  items: v.array(BYTES),
  end: v.nullable(RESPONSE),
});

/** Returns null if the body is not a valid request. */
export const readStreamRequest = ({ body }: Forwarded): StreamRequest | null => readBody(requestSchema, body);

export const isStreamItems = (message: unknown): message is StreamItems => v.is(itemsSchema, message);
