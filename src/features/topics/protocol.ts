/**
 * The messages that the leader passes on without storing them: those of publish/subscribe, of presence, and of virtual
 * actors. All have the same fields:
 *
 *     u8         type
 *     short text topic: or the name of an actor, the id of an executor, the address of a caller
 *     short text id: of a member or of the executor that is called, a `TopicPosition`, or a `Stamp`; "" if the type has none
 *     the rest   value: a message, or the value of a member. The leader does not decode it
 */

import { ByteReader } from "../../base/codec/bytes.ts";
import type { Principal, Right } from "../../security/rights.ts";
import { type Codec, NO_RESPONSE, type Protocol } from "../../transport/actor-system/index.ts";
import { TrafficClass } from "../../transport/link/index.ts";

/** The name of the actor, both on nodes and on clients. */
export const TOPICS_ACTOR = "topics";

/**
 * The maximum size of the value of a presence member. All values of a topic are sent to each client that requests its
 * members.
 */
export const MAX_MEMBER_BYTES = 1024;

/**
 * Gateways report the users of actors on the presence topics with this prefix, which the type of the actors follows.
 * Each member is a batch of users, so these topics have limits of their own.
 */
export const USERS_PREFIX = "conclave:users/";
export const MAX_REPORT_BYTES = 8 * 1024;

export const MAX_SIGNAL_BYTES = 1024;

interface TopicMessage<Type extends string> {
  readonly type: Type;
  readonly topic: string;
  readonly id: string;
  readonly value: Uint8Array;
}

/** The requests to the leader, each with the right that it requires. */
export const TOPIC_RIGHTS = {
  /** The `id` is a `Stamp`. An empty value tells the subscribers that a message might be lost. */
  publish: "write",
  /** The `id` is the `TopicPosition` of a returning subscriber, which first gets the later messages. */
  subscribe: "read",
  /** Ends a subscription of the kind that `id` names, see `SUBSCRIPTIONS`. */
  unsubscribe: "read",
  /** Requests all further changes of a topic's members. */
  "watch-members": "read",
  /**
   * Requests a page of a topic's members, which arrive as `joined`. The `id` is the response to the previous page, or
   * "0" for the first page. The response to the last page is 0.
   */
  "list-members": "read",
  "unwatch-members": "read",
  /** Adds a member, or replaces the one with that id, until the link is lost. */
  join: "write",
  leave: "write",
  /** Sends a call of an actor to an executor (a process that runs virtual actors), as a `Forwarded`. */
  call: "write",
  /** Like `call`, for a message of at most `MAX_SIGNAL_BYTES` that does not wait behind data, such as a keep-alive. */
  signal: "write",
  /** Asks the executor in `id` for the status of its actors. */
  "ask-executor": "read",
  /** Sends the response of an executor to `Forwarded.replyTo`. */
  response: "write",
  broadcast: "write",
  "subscribe-calls": "write",
  /**
   * A caller gets its responses even without this subscription. The subscription only notifies the caller when the
   * leader steps down.
   */
  "subscribe-responses": "read",
  "subscribe-broadcasts": "read",
  /** Sends a message of the user in `id` to those subscribers of an actor's broadcasts whose links are not busy. */
  volatile: "write",
  /** Passes the recent messages of a leader that has stepped down to another node, see `replay.ts`. */
  "hand-over": "node",
} as const satisfies Record<string, Right>;

export type TopicRequestType = keyof typeof TOPIC_RIGHTS;
export type TopicRequest = TopicMessage<TopicRequestType>;

const REQUEST_TYPES = Object.keys(TOPIC_RIGHTS) as TopicRequestType[];

/** The request that subscribes to each kind of messages. */
export const SUBSCRIPTIONS = {
  message: "subscribe",
  call: "subscribe-calls",
  response: "subscribe-responses",
  broadcast: "subscribe-broadcasts",
} as const satisfies Record<string, TopicRequestType>;

export type MessageKind = keyof typeof SUBSCRIPTIONS;

/** The topic on which the leader broadcasts each `Revocation`, before any message that is published after it. */
export const REVOCATIONS = "revocations";

/** The topic of the responses that a client gets. */
export const RESPONSES = "responses";

const SENDING_TYPES: readonly string[] = [
  "publish",
  "call",
  "signal",
  "ask-executor",
  "response",
  "broadcast",
  "volatile",
];

/** Whether a request sends a message. All other requests are idempotent, and so is a `publish` with a `Stamp`. */
export const isSending = (type: TopicRequestType): boolean => SENDING_TYPES.includes(type);

/** The place of a published message in the order of all topics. The `index` starts again in each term. */
export interface TopicPosition {
  readonly term: number;
  readonly index: number;
}

/** Lets the leader recognize a message that arrives twice, or that has overtaken an earlier message of its client. */
export interface Stamp {
  /** Counts the messages of a client from 1. */
  readonly serial: number;
  /** The serial number of the client's previous message that has no response yet, or 0. */
  readonly previous: number;
  /** The term of the leader to which the client sends this attempt. */
  readonly term: number;
  /** The term of the first leader that might have got this message already, or 0. */
  readonly sentInTerm: number;
}

const ZERO = "0".charCodeAt(0);
const MAX_COUNTS_LENGTH = 80;

export const formatPosition = ({ term, index }: TopicPosition): string => `${term} ${index}`;
export const formatStamp = ({ serial, previous, term, sentInTerm }: Stamp): string =>
  `${serial} ${previous} ${term} ${sentInTerm}`;

export function parsePosition(id: string): TopicPosition {
  const [term = 0, index = 0] = parseCounts(id);
  return { term, index };
}

export function parseStamp(id: string): Stamp {
  const [serial = 0, previous = 0, term = 0, sentInTerm = 0] = parseCounts(id);
  return { serial, previous, term, sentInTerm };
}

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
 * The value of a `call` as its executor gets it. The leader writes all fields except `body`, so the executor can trust
 * these fields.
 */
export interface Forwarded extends Principal {
  /** The name of the actor. Null for `ask-executor`. */
  readonly name: string | null;
  /** The address of the sender's link, for the response. */
  readonly replyTo: string;
  /** The quota of the cluster, by which the executor limits the saved results of users' calls. */
  readonly quotaBytes: number;
  /** The value that the sender has sent. */
  readonly body: Uint8Array;
}

/**
 * The notifications to a client. The `id` of a `message` is its `TopicPosition`. Besides the kinds of messages, these
 * are:
 *
 * - `subscribed`: this link sends all messages of the topic after the `TopicPosition` in `id`.
 * - `position`: this link has sent all messages up to the `TopicPosition` in `id`, of the topic or else of all topics.
 * - `signal`: a message of the kind `call`, which the request `signal` has sent.
 * - `volatile`: a message for the subscribers of the kind `broadcast`. Its loss is not reported.
 * - `joined`, `left`: a member of the topic has joined or left.
 * - `messages-dropped`: some messages were not sent, because the client reads too slowly.
 * - `stepped-down`: the sender is no longer the leader, and has dropped all subscriptions.
 */
const NOTIFICATION_TYPES = [
  ...(Object.keys(SUBSCRIPTIONS) as MessageKind[]),
  ...(["signal", "joined", "left", "messages-dropped", "stepped-down", "volatile", "subscribed", "position"] as const),
];
export type TopicNotification = TopicMessage<(typeof NOTIFICATION_TYPES)[number]>;

function typeOf<Type>(types: readonly Type[], kind: number): Type {
  const type = types[kind];
  if (type === undefined) throw new RangeError(`unknown kind of message: ${kind}`);
  return type;
}

function codecOf<Type extends string>(types: readonly Type[]): Codec<TopicMessage<Type>> {
  return {
    write: (writer, { type, topic, id, value }) => {
      writer.u8(types.indexOf(type)).shortText(topic).shortText(id).raw(value);
    },
    decode: (bytes) => {
      const reader = new ByteReader(bytes);
      const type = typeOf(types, reader.u8());
      return { type, topic: reader.internedText(), id: reader.shortText(), value: reader.raw(reader.remaining) };
    },
  };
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
export const topicsProtocol: Protocol<TopicRequest, number> = {
  message: codecOf(REQUEST_TYPES),
  response,
  responseTrafficOf: ([kind = -1]) =>
    REQUEST_TYPES[kind] === "call" || REQUEST_TYPES[kind] === "signal" ? TrafficClass.call : TrafficClass.bulk,
  trafficOf: ({ type }) =>
    type === "signal" ? TrafficClass.control : type === "hand-over" ? TrafficClass.bulk : TrafficClass.call,
  rightOf: ([kind = -1]) => TOPIC_RIGHTS[typeOf(REQUEST_TYPES, kind)],
};

/**
 * For the actor on clients. Notifications are bulk data, so that the responses to commands and queries do not wait for
 * them. Signals overtake other notifications, but are paced too, because end users can send them.
 */
export const subscriberProtocol: Protocol<TopicNotification, never> = {
  message: codecOf(NOTIFICATION_TYPES),
  response: NO_RESPONSE,
  rightOf: () => "node",
  trafficOf: ({ type }) => (type === "signal" ? TrafficClass.call : TrafficClass.bulk),
};
