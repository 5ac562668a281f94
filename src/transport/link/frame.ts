/**
 * Frames. A WebSocket message holds one or more of them, each a header of ten bytes and a body. Numbers are little-endian:
 *
 *     0   u32  length of the body
 *     4   u8   kind
 *     5   u8   traffic class, plus 128 in a part of a frame that the next frame of this class continues
 *     6   u32  correlation: the same in a request and its response; 0 where there is none. In a part that is
 *              continued, it is the length of the whole body
 *
 * This format is the same in every version of the protocol, because the handshake that chooses the version uses it.
 */

import { ByteReader, ByteWriter, joinBytes } from "../../base/codec/bytes.ts";

export const HEADER_BYTES = 10;
/**
 * The maximum number of frames in one message. The limit is needed because even an empty frame takes ten times its size
 * in memory, and can request a response.
 */
export const MAX_FRAMES = 4_096;

/** Frames of the link itself. Kinds from `FIRST_FREE_KIND` on belong to the layer above. */
export const LinkKind = {
  hello: 1,
  proof: 2,
  accepted: 3,
  ping: 4,
  pong: 5,
  /** Asks for an acknowledgement, see `flow-control.ts`. Its correlation says how urgent that is. */
  mark: 6,
  /** Its correlation is the number of marks that it acknowledges, and its body is the sender's clock as an f64. */
  acknowledgement: 7,
  delegation: 8,
} as const;
export const FIRST_FREE_KIND = 16;

/**
 * Control frames are small, and are sent at once. All other frames are data, which `flow-control.ts` splits and paces
 * with one window. Data waits in two queues, which take turns. Frames stay in order only within a class.
 *
 * - `control`: heartbeats, votes, renewals of leases, and the link's own frames.
 * - `call`: log entries, requests and small responses.
 * - `bulk`: snapshots, backups, the messages of topics, and large responses.
 */
export const TrafficClass = { control: 0, call: 1, bulk: 2 } as const;
export type TrafficClass = (typeof TrafficClass)[keyof typeof TrafficClass];

const HAS_MORE = 128;

/** A received frame. */
export interface Frame {
  readonly kind: number;
  readonly correlation: number;
  /** A view of the message, not a copy. */
  readonly body: Uint8Array;
  readonly traffic: TrafficClass;
  /** True for a part of a frame, except the last part. */
  readonly hasMore: boolean;
}

/** Thrown for a message that breaks the protocol. */
export class MalformedFrame extends Error {
  override readonly name = "MalformedFrame";
}

/** Whether a message is only a ping or a pong. */
export const isKeepAlive = (message: Uint8Array): boolean =>
  message.byteLength === HEADER_BYTES && (message[4] === LinkKind.ping || message[4] === LinkKind.pong);

/** Starts a frame. The caller appends the body to the writer, and passes it to `endFrame`. */
export const beginFrame = (kind: number, correlation: number): ByteWriter =>
  new ByteWriter().u32(0).u8(kind).u8(0).u32(correlation);

/** Returns the whole frame, ready to be sent. */
export function endFrame(writer: ByteWriter, traffic: TrafficClass): Uint8Array {
  return complete(writer.finish(), traffic);
}

/** Writes the length of the body and the traffic class into the frame's header. */
function complete(frame: Uint8Array, traffic: number): Uint8Array {
  const bodyBytes = frame.byteLength - HEADER_BYTES;
  for (let i = 0; i < 4; i++) frame[i] = bodyBytes >>> (8 * i);
  frame[5] = traffic;
  return frame;
}

/** Returns a frame with at most `maxBytes` of another frame's body, from `offset` on. */
export function partOf(frame: Uint8Array, offset: number, maxBytes: number): Uint8Array {
  const start = HEADER_BYTES + offset;
  const hasMore = start + maxBytes < frame.byteLength;
  if (offset === 0 && !hasMore) return frame;
  const header = hasMore ? beginFrame(frame[4] ?? 0, frame.byteLength - HEADER_BYTES).finish() : frame;
  const part = joinBytes([header.subarray(0, HEADER_BYTES), frame.subarray(start, start + maxBytes)]);
  return complete(part, trafficOf(frame) + (hasMore ? HAS_MORE : 0));
}

/** A frame of the link itself. */
export const linkFrame = (kind: number, correlation = 0, body: Uint8Array = new Uint8Array(0)): Uint8Array =>
  endFrame(beginFrame(kind, correlation).raw(body), TrafficClass.control);

export const trafficOf = (frame: Uint8Array): number => frame[5] ?? TrafficClass.control;

/** Divides a message into its frames. @throws MalformedFrame */
export function parseFrames(message: Uint8Array): Frame[] {
  const reader = new ByteReader(message);
  const frames: Frame[] = [];
  while (reader.remaining > 0) {
    if (frames.length === MAX_FRAMES) throw new MalformedFrame(`the message holds more than ${MAX_FRAMES} frames`);
    if (reader.remaining < HEADER_BYTES) throw new MalformedFrame("the message ends within a header");
    const bodyBytes = reader.u32();
    const kind = reader.u8();
    const flags = reader.u8();
    const hasMore = flags > HAS_MORE;
    const traffic = hasMore ? flags - HAS_MORE : flags;
    if (!isTrafficClass(traffic)) throw new MalformedFrame(`traffic class ${flags} is unknown`);
    const correlation = reader.u32();
    if (bodyBytes > reader.remaining) throw new MalformedFrame("a frame is longer than its message");
    frames.push({ kind, correlation, body: reader.raw(bodyBytes), traffic, hasMore });
  }
  if (frames.length === 0) throw new MalformedFrame("the message is empty");
  return frames;
}

const isTrafficClass = (value: number): value is TrafficClass => value <= TrafficClass.bulk;
