/**
 * Messages between Socket.IO servers. They are JSON with binary data, so that all servers and browsers get the same
 * values.
 */

import * as v from "valibot";
import { standardRandom } from "../../base/async/clock.ts";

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
  | { readonly type: "fetch"; readonly target: SocketTarget<Room[]> }
  | { readonly type: "emit" | "emit-with-ack"; readonly args: unknown[] };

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
};

/** The JSON, and the binary values. In place of each binary value, the JSON has a random mark and the value's index. */
export type Encoded = readonly [json: string, mark?: string, ...values: Uint8Array[]];

/** Far below the depth at which the stack of a sender or of a receiver overflows, which varies while a process runs. */
const MAX_DEPTH = 500;

/** @throws RangeError if a value is nested too deeply, or is circular */
export function encodeAdapterMessage(message: AdapterMessage, maxDepth = MAX_DEPTH): Encoded {
  if (isPlainJson(message, maxDepth)) return [JSON.stringify(message)];
  const binary: Uint8Array[] = [];
  let mark: string | undefined;
  const replace = (bytes: Uint8Array): string => {
    mark ??= standardRandom.id();
    return `${mark}${binary.push(bytes) - 1}`;
  };
  const json = JSON.stringify(withoutBinary(message, replace, maxDepth));
  return mark === undefined ? [json] : [json, mark, ...binary];
}

const MAX_SMALL_LENGTH = 64 * 1024;

/** Whether a value can be encoded, and leaves enough space in a message for a few more such values. */
export function isSmall(value: unknown): boolean {
  try {
    const parts = encodeAdapterMessage({ type: "ack", value, namespace: "", id: "" }, MAX_DEPTH / 2);
    return parts.reduce((length, part) => length + (part?.length ?? 0), 0) <= MAX_SMALL_LENGTH;
  } catch {
    return false;
  }
}

/** Returns true if a value certainly has no binary data. That is a fast path for most messages. */
function isPlainJson(value: unknown, maxDepth: number): boolean {
  if (typeof value !== "object" || value === null) return true;
  if (maxDepth === 0 || value instanceof ArrayBuffer || ArrayBuffer.isView(value) || "toJSON" in value) return false;
  return Object.values(value).every((member) => isPlainJson(member, maxDepth - 1));
}

/** Returns a copy in which `replace` has replaced all binary values. */
function withoutBinary(value: unknown, replace: (bytes: Uint8Array) => string, maxDepth: number): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (maxDepth === 0) throw new RangeError(`A value is circular, or has more than ${MAX_DEPTH} levels.`);
  if (value instanceof ArrayBuffer) return replace(new Uint8Array(value));
  if (ArrayBuffer.isView(value)) return replace(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));
  const copy = (member: unknown): unknown => withoutBinary(member, replace, maxDepth - 1);
  if ("toJSON" in value && typeof value.toJSON === "function") return copy(value.toJSON());
  if (Array.isArray(value)) return value.map(copy);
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
