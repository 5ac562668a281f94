/**
 * Messages between Socket.IO servers. They are JSON with binary data, so that all servers and browsers get the same
 * values.
 */

import * as v from "valibot";
import { standardRandom } from "../../base/async/clock.ts";
import { isDateObject } from "../../base/codec/plain-value.ts";

export type Room = string;

/** The sockets of a namespace that a request applies to. */
export interface SocketTarget<Rooms = Set<Room>> {
  readonly rooms: Rooms;
  readonly except?: Rooms;
  readonly flags?: { readonly local?: boolean; readonly volatile?: boolean; readonly timeout?: number };
}

/** A client that has lost its connection. */
export interface SocketSession {
  readonly namespace: string;
  readonly sid: string;
  readonly pid: string;
  readonly rooms: readonly Room[];
  readonly data: unknown;
  readonly changes: RoomChanges<readonly (readonly [Room, string])[]>;
}

/** The offsets that the server of a socket had when the socket's rooms changed. See `EventHistory`. */
export interface RoomChanges<Joins = Map<Room, string>> {
  readonly connectedAt: string;
  /** For each room that the socket is in. */
  readonly joinedAt: Joins;
  /** The most recent time at which the socket left a room. */
  leftAt: string;
}

/** Sent to all other servers. */
export type AdapterRequest =
  | {
      readonly type: "broadcast" | "broadcast-with-ack";
      readonly target: SocketTarget<Room[]>;
      readonly data: unknown[];
      /** Set if clients can recover the event, see `EventHistory`. */
      readonly number?: number;
    }
  | { readonly type: "join" | "leave"; readonly target: SocketTarget<Room[]>; readonly rooms: Room[] }
  | { readonly type: "disconnect"; readonly target: SocketTarget<Room[]>; readonly close: boolean }
  | FetchRequest
  | { readonly type: "emit" | "emit-with-ack"; readonly args: unknown[] };

export interface FetchRequest {
  readonly type: "fetch";
  readonly target: SocketTarget<Room[]>;
  /** Each value of the response then needs only the field `rooms`. Servers of release 0.1.0 describe whole sockets. */
  readonly onlyRooms?: boolean;
}

/**
 * Sent to all other servers when a client has lost its connection, and without a session when it has connected again.
 */
interface SessionChange {
  readonly type: "session";
  readonly pid: string;
  readonly session?: SocketSession;
}

/** Sent to the server whose request has the same id. */
type Reply =
  /** A server's response, or a part of it. */
  | { readonly type: "response"; readonly values: readonly unknown[]; readonly isLast: boolean }
  /** A client's acknowledgement of a broadcast. */
  | { readonly type: "ack"; readonly value?: unknown };

export type AdapterMessage = (AdapterRequest | SessionChange | Reply) & {
  readonly namespace: string;
  readonly id: string;
  /** Set in a request whose response may be split, see `parts.ts`. Servers of release 0.1.0 do not set it. */
  readonly readsParts?: boolean;
};

/** The JSON, and the binary values. In place of each binary value, the JSON has a random mark and the value's index. */
export type Encoded = readonly [json: string, mark?: string, ...values: Uint8Array[]];

/** Far below the depth at which the stack of a sender or of a receiver overflows, which varies while a process runs. */
const MAX_DEPTH = 2_000;
/** Each level needs more of the stack in a message with binary data. Socket.IO's own parser accepts 100 such levels. */
const MAX_BINARY_DEPTH = 500;

/**
 * Treats values as the encoder of `socket.io-parser` does.
 *
 * @throws RangeError if a value is nested too deeply, or is circular; TypeError for a bigint
 */
export function encodeAdapterMessage(message: AdapterMessage, maxDepth = MAX_DEPTH): Encoded {
  if (!hasBinary(message, maxDepth)) return [JSON.stringify(message)];
  const binary: Uint8Array[] = [];
  const mark = standardRandom.id();
  const replace = (bytes: Uint8Array): string => `${mark}${binary.push(bytes) - 1}`;
  const json = JSON.stringify(withoutBinary(message, replace, Math.min(maxDepth, MAX_BINARY_DEPTH)));
  return [json, mark, ...binary];
}

export const countEncodedBytes = (encoded: Encoded): number =>
  encoded.reduce((bytes, value) => bytes + Buffer.byteLength(value ?? ""), 0);

const MAX_SMALL_BYTES = 64 * 1024;

/** Whether a value can be encoded, and leaves enough space in a message for a few more such values. */
export function isSmall(value: unknown): boolean {
  try {
    const encoded = encodeAdapterMessage({ type: "ack", value, namespace: "", id: "" }, MAX_BINARY_DEPTH / 2);
    return countEncodedBytes(encoded) <= MAX_SMALL_BYTES;
  } catch {
    return false;
  }
}

const tooDeep = (): RangeError =>
  new RangeError(`A value is circular, or has more than ${MAX_DEPTH} levels, or ${MAX_BINARY_DEPTH} with binary data.`);

const hasToJson = (value: object): value is { toJSON(): unknown } =>
  "toJSON" in value && typeof value.toJSON === "function" && !Array.isArray(value);

/** @param isConverted is true for the result of a `toJSON`, which is not converted again */
function hasBinary(value: unknown, maxDepth: number, isConverted = false): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (maxDepth === 0) throw tooDeep();
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return true;
  if (!isConverted && hasToJson(value)) return hasBinary(value.toJSON(), maxDepth, true);
  for (const member of Array.isArray(value) ? value : Object.values(value))
    if (hasBinary(member, maxDepth - 1)) return true;
  return false;
}

/** Returns a copy in which `replace` has replaced all binary values. */
function withoutBinary(
  value: unknown,
  replace: (bytes: Uint8Array) => string,
  maxDepth: number,
  isConverted = false,
): unknown {
  if (typeof value !== "object" || value === null || isDateObject(value)) return value;
  if (maxDepth === 0) throw tooDeep();
  if (value instanceof ArrayBuffer) return replace(new Uint8Array(value));
  if (ArrayBuffer.isView(value)) return replace(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  if (!isConverted && hasToJson(value)) return withoutBinary(value.toJSON(), replace, maxDepth, true);
  const copy = (member: unknown): unknown => withoutBinary(member, replace, maxDepth - 1);
  if (Array.isArray(value)) return Array.from(value, copy);
  return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, copy(member)]));
}

const LIST = v.custom(Array.isArray);
const TARGET = v.object({
  rooms: LIST,
  except: v.optional(LIST),
  flags: v.optional(v.object({ timeout: v.nullish(v.number()) })),
});
/** Socket.IO does not send these events to other servers. Their listeners expect its own objects. */
const RESERVED_EVENTS: readonly unknown[] = ["connect", "connection", "new_namespace"];
const EVENT = v.custom((args) => Array.isArray(args) && !RESERVED_EVENTS.includes(String(args[0])));
const CHANGES = v.object({
  connectedAt: v.string(),
  joinedAt: v.array(v.tuple([v.unknown(), v.string()])),
  leftAt: v.string(),
});
const SESSION = v.object({ namespace: v.string(), sid: v.string(), pid: v.string(), rooms: LIST, changes: CHANGES });

const messageOf = (types: readonly AdapterMessage["type"][], entries: v.ObjectEntries) =>
  v.object({ ...entries, type: v.picklist(types), namespace: v.string(), id: v.string() });

const MESSAGE = v.variant("type", [
  messageOf(["broadcast", "broadcast-with-ack"], { target: TARGET, data: LIST, number: v.optional(v.number()) }),
  messageOf(["join", "leave"], { target: TARGET, rooms: LIST }),
  messageOf(["disconnect", "fetch"], { target: TARGET }),
  messageOf(["emit", "emit-with-ack"], { args: EVENT }),
  messageOf(["session"], { pid: v.string(), session: v.optional(SESSION) }),
  messageOf(["response"], { values: LIST }),
  messageOf(["ack"], {}),
]);

/** @throws if it is not a message of a server: other clients can publish anything */
export function decode(encoded: Encoded): AdapterMessage {
  const message = parse(encoded);
  if (!v.is(MESSAGE, message)) throw new TypeError("a message is invalid");
  return message as AdapterMessage;
}

function parse([json, mark, ...binary]: Encoded): unknown {
  if (mark === undefined) return JSON.parse(json);
  return JSON.parse(json, (_key, value) => {
    if (typeof value !== "string" || !value.startsWith(mark)) return value;
    const bytes = binary[Number(value.slice(mark.length))];
    // Programs expect the class that Socket.IO uses for binary data.
    return bytes === undefined ? value : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  });
}
