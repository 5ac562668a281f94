/**
 * The bytes of the messages in `protocol.ts`. Other releases read and write the same bytes, so they must not change.
 * Every message has the same four parts, and `LAYOUTS` says which field is in each part:
 *
 *     u8         type: the index of its row in `LAYOUTS`
 *     short text name
 *     short text detail
 *     the rest   value
 */

import { ByteReader, NO_BYTES } from "../../base/codec/bytes.ts";
import { fitsWithSuffix, MAX_TOPIC_LENGTH } from "../../base/limits.ts";
import { type Codec, NO_RESPONSE, type Protocol } from "../../transport/actor-system/index.ts";
import { TrafficClass } from "../../transport/link/index.ts";
import {
  RESPONSES,
  type Stamp,
  TOPIC_RIGHTS,
  type TopicNotification,
  type TopicPosition,
  type TopicRequest,
  type TopicRequestType,
} from "./protocol.ts";

/** The field in each part of a message. A part without a field is written empty, and ignored when it is read. */
interface Layout<Field extends PropertyKey = string> {
  readonly name?: Field;
  /** Written in place of a field. */
  readonly fixedName?: string;
  readonly detail?: Field;
  /** Required unless the field in `detail` is a string. */
  readonly format?: TextFormat<unknown>;
  readonly value?: Field;
}

type Layouts<M extends { readonly type: string }> = { readonly [One in M as One["type"]]: Layout<keyof One> };

interface TextFormat<T> {
  write(field: T): string;
  /** Never throws. */
  read(text: string): T;
}

const STAMP: TextFormat<Stamp> = {
  write: ({ serial, previous, term, sentInTerm }) => `${serial} ${previous} ${term} ${sentInTerm}`,
  read(text) {
    const [serial = 0, previous = 0, term = 0, sentInTerm = 0] = parseCounts(text);
    return { serial, previous, term, sentInTerm };
  },
};

const POSITION: TextFormat<TopicPosition> = {
  write: ({ term, index }) => `${term} ${index}`,
  read(text) {
    const [term = 0, index = 0] = parseCounts(text);
    return { term, index };
  },
};

const POSITION_OR_NULL: TextFormat<TopicPosition | null> = {
  write: (position) => (position === null ? "" : POSITION.write(position)),
  read: (text) => (text === "" ? null : POSITION.read(text)),
};

const NUMBER: TextFormat<number> = { write: String, read: Number };

/** Add a new type at the end of its list, because the order of the rows gives the types their numbers. */
const LAYOUTS: { readonly requests: Layouts<TopicRequest>; readonly notifications: Layouts<TopicNotification> } = {
  requests: {
    publish: { name: "topic", detail: "stamp", format: STAMP, value: "value" },
    subscribe: { name: "topic", detail: "after", format: POSITION_OR_NULL },
    unsubscribe: { name: "name", detail: "kind" },
    "watch-members": { name: "topic" },
    "list-members": { name: "topic", detail: "afterSerial", format: NUMBER },
    "unwatch-members": { name: "topic" },
    join: { name: "topic", detail: "memberId", value: "value" },
    leave: { name: "topic", detail: "memberId" },
    call: { name: "actor", detail: "executor", value: "value" },
    signal: { name: "actor", detail: "executor", value: "value" },
    // The reader takes the executor from `detail`.
    "ask-executor": { name: "executor", detail: "executor", value: "value" },
    response: { name: "replyTo", value: "value" },
    broadcast: { name: "channel", value: "value" },
    "subscribe-calls": { name: "executor" },
    "subscribe-responses": { fixedName: RESPONSES },
    "subscribe-broadcasts": { name: "channel" },
    volatile: { name: "actor", detail: "user", value: "value" },
    "hand-over": { value: "history" },
  },
  notifications: {
    message: { name: "topic", detail: "position", format: POSITION, value: "value" },
    call: { name: "executor", value: "value" },
    response: { name: "channel", value: "value" },
    broadcast: { name: "channel", value: "value" },
    signal: { name: "executor", value: "value" },
    joined: { name: "topic", detail: "memberId", value: "value" },
    left: { name: "topic", detail: "memberId" },
    "messages-dropped": {},
    "stepped-down": {},
    volatile: { name: "actor", detail: "user", value: "value" },
    subscribed: { name: "topic", detail: "position", format: POSITION },
    position: { name: "topic", detail: "position", format: POSITION },
  },
};

/** The types of requests, by their numbers. */
export const REQUEST_TYPES = Object.keys(LAYOUTS.requests) as readonly TopicRequestType[];

/** A decoded message. The leader rejects a request with an invalid `name` part, even if no field keeps that part. */
export type Received<M> = M & { readonly hasValidName: boolean };

interface MessageCodec<M> extends Codec<M> {
  decode(bytes: Uint8Array): Received<M>;
}

interface RequestProtocol extends Protocol<TopicRequest, number> {
  readonly message: MessageCodec<TopicRequest>;
}

function codecOf<M extends { readonly type: string }>(layouts: Readonly<Record<string, Layout>>): MessageCodec<M> {
  const types = Object.keys(layouts);
  const rows = Object.entries(layouts).map(([type, layout]) => ({ type, ...layout }));
  return {
    write(writer, message) {
      const number = types.indexOf(message.type);
      const { name, fixedName = "", detail, format, value } = rowAt(rows, number);
      const fields: Readonly<Record<string, unknown>> = message;
      writer.u8(number).shortText(name === undefined ? fixedName : (fields[name] as string));
      writer.shortText(detail === undefined ? "" : (format?.write(fields[detail]) ?? (fields[detail] as string)));
      writer.raw(value === undefined ? NO_BYTES : (fields[value] as Uint8Array));
    },
    decode(bytes) {
      const reader = new ByteReader(bytes);
      const { type, name, detail, format, value } = rowAt(rows, reader.u8());
      const nameText = reader.internedText();
      const detailText = reader.shortText();
      const hasValidName = nameText !== "" && fitsWithSuffix(nameText, MAX_TOPIC_LENGTH);
      const fields: Record<string, unknown> = { type, hasValidName };
      if (name !== undefined) fields[name] = nameText;
      if (detail !== undefined) fields[detail] = format === undefined ? detailText : format.read(detailText);
      if (value !== undefined) fields[value] = reader.raw(reader.remaining);
      return fields as Received<M>;
    },
  };
}

function rowAt<Row>(rows: readonly Row[], number: number): Row {
  const row = rows[number];
  if (row === undefined) throw new RangeError(`unknown kind of message: ${number}`);
  return row;
}

const ZERO = "0".charCodeAt(0);
const MAX_COUNTS_LENGTH = 80;

/** Reads whole numbers with spaces between them, several times faster than `split`. Returns [] for any other text. */
function parseCounts(text: string): number[] {
  if (text.length > MAX_COUNTS_LENGTH) return [];
  const counts: number[] = [];
  let count = 0;
  for (let i = 0; i <= text.length; i++) {
    if (i === text.length || text[i] === " ") {
      counts.push(count);
      count = 0;
      continue;
    }
    const digit = text.charCodeAt(i) - ZERO;
    count = 10 * count + digit;
    if (digit < 0 || digit > 9 || count > Number.MAX_SAFE_INTEGER) return [];
  }
  return counts;
}

/**
 * The response to a request. For a message, it is the number of clients to which the message was sent. For a
 * subscription, it is the number of clients that have subscriptions. Otherwise it is 0, except for `list-members`.
 */
const response: Codec<number> = {
  write: (writer, count) => void writer.count(count),
  decode: (bytes) => new ByteReader(bytes).count(),
};

/**
 * For the actor on nodes. Responses have the same traffic class as notifications, so that both arrive in the order in
 * which they were sent. The responses to calls need no such order, and the caller's keep-alives wait for them.
 */
export const topicsProtocol: RequestProtocol = {
  message: codecOf<TopicRequest>(LAYOUTS.requests),
  response,
  responseTrafficOf: ([kind = -1]) =>
    REQUEST_TYPES[kind] === "call" || REQUEST_TYPES[kind] === "signal" ? TrafficClass.call : TrafficClass.bulk,
  trafficOf: ({ type }) =>
    type === "signal" ? TrafficClass.control : type === "hand-over" ? TrafficClass.bulk : TrafficClass.call,
  rightOf: ([kind = -1]) => TOPIC_RIGHTS[rowAt(REQUEST_TYPES, kind)],
};

/**
 * For the actor on clients. Notifications are bulk data, so that the responses to commands and queries do not wait for
 * them. Signals overtake other notifications, but are paced too, because end users can send them.
 */
export const subscriberProtocol: Protocol<TopicNotification, never> = {
  message: codecOf<TopicNotification>(LAYOUTS.notifications),
  response: NO_RESPONSE,
  rightOf: () => "node",
  trafficOf: ({ type }) => (type === "signal" ? TrafficClass.call : TrafficClass.bulk),
};
