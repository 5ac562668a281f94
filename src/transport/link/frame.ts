/**
 * Frames. A WebSocket message holds one or more of them, each a header of ten bytes and a body. Numbers are little-endian:
 *
 *     0   u32  length of the body
 *     4   u8   kind
 *     5   u8   traffic class
 *     6   u32  correlation: the same in a question and its answer; 0 where there is none
 *
 * This format is the same in every version of the protocol, because the handshake that chooses the version uses it.
 */

import { allocate, ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";

export const HEADER_BYTES = 10;
/**
 * The maximum number of frames in one message. The limit is needed because even an empty frame takes ten times its size
 * in memory, and can request an answer.
 */
export const MAX_FRAMES = 4_096;

/** Frames of the link itself. Kinds from `FIRST_FREE_KIND` on belong to the layer above. */
export const LinkKind = {
  hello: 1,
  proof: 2,
  accepted: 3,
  ping: 4,
  pong: 5,
  /**
   * These two kinds acknowledge bytes of a traffic class (`flow-control.ts`). Their correlation field holds the number
   * of bytes.
   */
  receivedCalls: 6,
  receivedBulk: 7,
  delegation: 8,
} as const;
export const FIRST_FREE_KIND = 16;

/**
 * The priority of a frame when the other side reads slowly. Frames stay in order within a class, but not between
 * classes.
 *
 * - `raft` never waits: Raft messages, renewals of leases with their answers, and the link's own frames.
 * - `call`: requests and small answers.
 * - `bulk`: snapshots, backups and large answers.
 * - `bulkPart`: a part of a bulk frame that continues in the next frame.
 */
export const TrafficClass = { raft: 0, call: 1, bulk: 2, bulkPart: 3 } as const;
export type TrafficClass = (typeof TrafficClass)[keyof typeof TrafficClass];

/** A received frame. */
export interface Frame {
  readonly kind: number;
  readonly correlation: number;
  /** A view of the message, not a copy. */
  readonly body: Uint8Array;
  readonly traffic: TrafficClass;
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
function complete(frame: Uint8Array, traffic: TrafficClass): Uint8Array {
  const bodyBytes = frame.byteLength - HEADER_BYTES;
  for (let i = 0; i < 4; i++) frame[i] = bodyBytes >>> (8 * i);
  frame[5] = traffic;
  return frame;
}

/** Divides a long bulk frame into several, each with a part of its body. */
export function splitFrame(frame: Uint8Array, maxPartBytes: number): Uint8Array[] {
  if (frame.byteLength <= HEADER_BYTES + maxPartBytes) return [frame];
  const header = frame.subarray(0, HEADER_BYTES);
  const parts: Uint8Array[] = [];
  for (let at = HEADER_BYTES; at < frame.byteLength; at += maxPartBytes) {
    const isLast = at + maxPartBytes >= frame.byteLength;
    const part = join([header, frame.subarray(at, at + maxPartBytes)]);
    parts.push(complete(part, isLast ? TrafficClass.bulk : TrafficClass.bulkPart));
  }
  return parts;
}

/** A frame of the link itself. */
export const linkFrame = (kind: number, correlation = 0, body: Uint8Array = new Uint8Array(0)): Uint8Array =>
  endFrame(beginFrame(kind, correlation).raw(body), TrafficClass.raft);

export const trafficOf = (frame: Uint8Array): number => frame[5] ?? TrafficClass.raft;

/** Divides a message into its frames. @throws MalformedFrame */
export function parseFrames(message: Uint8Array): Frame[] {
  const reader = new ByteReader(message);
  const frames: Frame[] = [];
  while (reader.remaining > 0) {
    if (frames.length === MAX_FRAMES) throw new MalformedFrame(`the message holds more than ${MAX_FRAMES} frames`);
    if (reader.remaining < HEADER_BYTES) throw new MalformedFrame("the message ends within a header");
    const bodyBytes = reader.u32();
    const kind = reader.u8();
    const traffic = reader.u8();
    if (!isTrafficClass(traffic)) throw new MalformedFrame(`traffic class ${traffic} is unknown`);
    const correlation = reader.u32();
    if (bodyBytes > reader.remaining) throw new MalformedFrame("a frame is longer than its message");
    frames.push({ kind, correlation, body: reader.raw(bodyBytes), traffic });
  }
  if (frames.length === 0) throw new MalformedFrame("the message is empty");
  return frames;
}

const isTrafficClass = (value: number): value is TrafficClass => value <= TrafficClass.bulkPart;

/** Joins byte arrays: frames to a message, or the parts of a body. */
export function join(parts: readonly Uint8Array[]): Uint8Array {
  const joined = allocate(parts.reduce((sum, { byteLength }) => sum + byteLength, 0));
  let at = 0;
  for (const part of parts) {
    joined.set(part, at);
    at += part.byteLength;
  }
  return joined;
}
