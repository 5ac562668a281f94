/** Splits a message that is too large for a topic into parts, and joins them again. */

import { joinBytes } from "../../base/codec/bytes.ts";
import { encodeProgramValue } from "../../base/codec/program-values.ts";
import { decodeUntrusted } from "../../base/codec/value-codec.ts";
import type { Clock, Timer } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import { countEncodedBytes, type Encoded } from "./messages.ts";

export interface WholeMessage {
  /** The id of a server. */
  readonly from: string;
  readonly content: Encoded;
}

export interface MessagePart extends Pick<WholeMessage, "from"> {
  /** The same for all parts of a message. */
  readonly serial: number;
  readonly index: number;
  readonly count: number;
  /** A part of the encoded `WholeMessage`. */
  readonly bytes: Uint8Array;
}

/** The value that a server publishes. */
export type ServerEnvelope = WholeMessage | MessagePart;

const MiB = 1024 * 1024;
/** By default, Redis delivers less than 32 MiB. Its adapter sends MessagePack, which can be half as long as JSON. */
const MAX_MESSAGE_BYTES = 64 * MiB;
const PART_BYTES = MiB / 4;
/** An upper bound for the bytes that an envelope adds to each string or binary value in it. */
const OVERHEAD_BYTES = 128;
/** The limit for all incomplete messages of a topic together. */
const MAX_INCOMPLETE_BYTES = 4 * MAX_MESSAGE_BYTES;
/** The estimated memory of a received part, without its bytes. */
const PART_MEMORY_BYTES = 1024;
/** A message is dropped if its next part takes longer than this, because its sender has died. */
const MAX_PAUSE_MS = 60_000;

let lastSerial = 0;

/** Returns an upper bound for the encoded size of an envelope. */
export function measureEnvelope(envelope: ServerEnvelope): number {
  if ("bytes" in envelope) return envelope.bytes.byteLength + OVERHEAD_BYTES;
  return countEncodedBytes(envelope.content) + envelope.content.length * OVERHEAD_BYTES;
}

/**
 * Returns the parts of a message, or null if it fits into one message of a topic. Servers of release 0.1.0 can't read
 * parts, so the limit is exact.
 *
 * @throws ConclaveError `TOO_LARGE`, `INVALID_ARGUMENT`
 */
export function splitMessage(message: WholeMessage, maxValueBytes: number): MessagePart[] | null {
  const bytes = encodeProgramValue("message", message);
  if (bytes.byteLength <= maxValueBytes) return null;
  if (bytes.byteLength > MAX_MESSAGE_BYTES) {
    const problem = `A message for other Socket.IO servers has ${bytes.byteLength} bytes, and the limit is ${MAX_MESSAGE_BYTES}.`;
    throw new ConclaveError("TOO_LARGE", `${problem} Send several events, or let the clients download the content.`);
  }
  const size = Math.max(1, Math.min(PART_BYTES, maxValueBytes - OVERHEAD_BYTES));
  const [serial, count] = [++lastSerial, Math.ceil(bytes.byteLength / size)];
  return Array.from({ length: count }, (_, index) => {
    return { from: message.from, serial, index, count, bytes: bytes.subarray(index * size, (index + 1) * size) };
  });
}

interface Incomplete {
  readonly serial: number;
  readonly parts: Uint8Array[];
  memoryBytes: number;
  timer?: Timer;
}

/** Joins the parts that arrive on one topic. There, a server sends all parts of a message before its next message. */
export class PartJoiner {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #onLoss: () => void;
  /** By sender. */
  readonly #messages = new Map<string, Incomplete>();
  #memoryBytes = 0;

  /** @param onLoss called if a message is dropped, unless the cause is a gap in the topic or an error of the sender */
  constructor(clock: Pick<Clock, "setTimer">, onLoss: () => void) {
    this.#clock = clock;
    this.#onLoss = onLoss;
  }

  get memoryBytes(): number {
    return this.#memoryBytes;
  }

  /** Returns the content of the message after its last part, and null before. @throws if the parts are invalid */
  add({ from, serial, index, count, bytes }: MessagePart): Encoded | null {
    if (!(bytes instanceof Uint8Array)) throw new TypeError("a part has no bytes");
    const message = index === 0 ? { serial, parts: [], memoryBytes: 0 } : this.#messages.get(from);
    this.#remove(from);
    if (message === undefined || message.serial !== serial || message.parts.length !== index) return null;
    if (message.parts.push(bytes) === count) return (decodeUntrusted(joinBytes(message.parts)) as WholeMessage).content;
    message.memoryBytes += bytes.byteLength + PART_MEMORY_BYTES;
    if (this.#memoryBytes + message.memoryBytes > MAX_INCOMPLETE_BYTES) this.#onLoss();
    else this.#keep(from, message);
    return null;
  }

  clear(): void {
    for (const from of this.#messages.keys()) this.#remove(from);
  }

  #keep(from: string, message: Incomplete): void {
    this.#messages.set(from, message);
    this.#memoryBytes += message.memoryBytes;
    message.timer = this.#clock.setTimer(MAX_PAUSE_MS, () => {
      this.#remove(from);
      this.#onLoss();
    });
  }

  #remove(from: string): void {
    const message = this.#messages.get(from);
    this.#messages.delete(from);
    this.#memoryBytes -= message?.memoryBytes ?? 0;
    message?.timer?.cancel();
  }
}
