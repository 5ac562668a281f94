/**
 * The messages that the leader passes on without storing them: those of publish/subscribe, of presence, and of virtual
 * actors. All have the same fields:
 *
 *     u8         type
 *     short text topic: or the name of an actor, the id of a host, the address of a caller
 *     short text id: of a member, or of the host that is called; "" if the type has none
 *     the rest   value: a message, or the value of a member. The leader does not decode it
 */

import { ByteReader } from "../../platform/codec/bytes.ts";
import {
  type Access,
  type Principal,
  type Right,
  scopeOf,
  TOPICS,
  WHOLE_CLUSTER,
} from "../../platform/security/rights.ts";
import { TrafficClass } from "../link/index.ts";
import { type Codec, NO_ANSWER, type Protocol } from "../mailbox/index.ts";

/** The name of the actor, both on nodes and on clients. */
export const TOPICS_ACTOR = "topics";

/**
 * The maximum size of the value of a presence member. All values of a topic are sent to each client that requests its
 * members.
 */
export const MAX_MEMBER_BYTES = 1024;

export interface TopicMessage<Type extends string> {
  readonly type: Type;
  readonly topic: string;
  readonly id: string;
  readonly value: Uint8Array;
}

/** The name of the machine for virtual actors. It is also the name of the feature in a secret's `allow`. */
export const ACTORS = "actors";
/** The right to run actors. It includes all actors, because actors can call each other. */
export const HOSTING: Access = { verb: "host", touches: "everything" };

interface Declaration {
  readonly right: Right;
  /** Missing if the request concerns only the sender's own subscriptions. */
  readonly scope?: readonly [machine: string, access: Access];
}

/** The requests to the leader, with what their senders must be allowed. The topic is the key of `Access`. */
export const TOPIC_REQUESTS = {
  publish: { right: "write", scope: [TOPICS, { verb: "write" }] },
  subscribe: { right: "read", scope: [TOPICS, { verb: "read" }] },
  /** Ends a subscription of the kind that `id` names, see `SUBSCRIPTIONS`. */
  unsubscribe: { right: "read" },
  /** Requests the members of a topic, and all further changes. */
  "watch-members": { right: "read", scope: [TOPICS, { verb: "read" }] },
  "unwatch-members": { right: "read" },
  /** Adds a member, or replaces the one with that id, until the link is lost. */
  join: { right: "write", scope: [TOPICS, { verb: "write" }] },
  leave: { right: "write" },
  /** Sends a call of an actor to a host (a process that runs virtual actors), as a `Forwarded`. */
  call: { right: "write", scope: [ACTORS, { verb: ["write", "host"] }] },
  /** Asks the host in `id` for the status of its actors. */
  "ask-host": { right: "read", scope: [ACTORS, HOSTING] },
  /** Sends the answer of a host to `Forwarded.replyTo`. */
  answer: { right: "write", scope: [ACTORS, HOSTING] },
  broadcast: { right: "write", scope: [ACTORS, HOSTING] },
  "subscribe-calls": { right: "write", scope: [ACTORS, HOSTING] },
  /**
   * A caller gets its answers even without this subscription. The subscription only notifies the caller when the leader
   * steps down.
   */
  "subscribe-answers": { right: "read" },
  "subscribe-broadcasts": { right: "read", scope: [ACTORS, { verb: ["read", "host"] }] },
} as const satisfies Record<string, Declaration>;

export type TopicRequestType = keyof typeof TOPIC_REQUESTS;
export type TopicRequest = TopicMessage<TopicRequestType>;

const REQUEST_TYPES = Object.keys(TOPIC_REQUESTS) as TopicRequestType[];

/** The request that subscribes to each kind of messages. */
export const SUBSCRIPTIONS = {
  message: "subscribe",
  call: "subscribe-calls",
  answer: "subscribe-answers",
  broadcast: "subscribe-broadcasts",
} as const satisfies Record<string, TopicRequestType>;

export type MessageKind = keyof typeof SUBSCRIPTIONS;

/** The topic of the answers that a client gets. */
export const ANSWERS = "answers";

/** Whether a request sends a message, and so must not be repeated. All other requests are safe to repeat. */
export const isSending = (type: TopicRequestType): boolean =>
  type === "publish" || type === "call" || type === "ask-host" || type === "answer" || type === "broadcast";

/**
 * The value of a `call` as its host gets it. The leader writes all fields except `body`, so the host can trust these
 * fields.
 */
export interface Forwarded extends Pick<Principal, "caller" | "secretIds"> {
  /** The name of the actor. The leader has checked that the sender is allowed to call it. Null for `ask-host`. */
  readonly name: string | null;
  /** The address of the sender's link, for the answer. */
  readonly replyTo: string;
  /** The account of the sender; null if its secret is not limited, or allows it to run actors itself. */
  readonly account: string | null;
  /** The value that the sender has sent. */
  readonly body: Uint8Array;
}

/**
 * The notifications to a client. Besides the kinds of messages, these are:
 *
 * - `joined`, `left`: a member of the topic has joined or left.
 * - `messages-dropped`: some messages were not sent, because the client reads too slowly.
 * - `stepped-down`: the sender is no longer the leader, and has dropped all subscriptions.
 */
const NOTIFICATION_TYPES = [
  ...(Object.keys(SUBSCRIPTIONS) as MessageKind[]),
  ...(["joined", "left", "messages-dropped", "stepped-down"] as const),
];
export type TopicNotification = TopicMessage<(typeof NOTIFICATION_TYPES)[number]>;

export const NO_VALUE: Uint8Array = new Uint8Array(0);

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
      return { type, topic: reader.knownText(), id: reader.shortText(), value: reader.raw(reader.remaining) };
    },
  };
}

/**
 * The answer to a request. For a message, it is the number of clients to which the message was sent. For a
 * subscription, it is the number of clients that have subscriptions. Otherwise it is 0.
 */
const answer: Codec<number> = {
  write: (writer, count) => void writer.count(count),
  decode: (bytes) => new ByteReader(bytes).count(),
};

/**
 * For the actor on nodes. Answers have the same traffic class as notifications, so that both arrive in the order in
 * which they were sent.
 */
export const topicsProtocol: Protocol<TopicRequest, number> = {
  message: codecOf(REQUEST_TYPES),
  answer,
  answerTraffic: TrafficClass.bulk,
  rightOf: ([kind = -1]) => TOPIC_REQUESTS[typeOf(REQUEST_TYPES, kind)].right,
  scopesOf: ({ type, topic }) => {
    const { scope }: Declaration = TOPIC_REQUESTS[type];
    return scope === undefined ? [] : [scopeOf(...scope, topic)];
  },
};

/**
 * For the actor on clients. All notifications are bulk data, so that the answers to commands and queries do not wait
 * for them.
 */
export const subscriberProtocol: Protocol<TopicNotification, never> = {
  message: codecOf(NOTIFICATION_TYPES),
  answer: NO_ANSWER,
  rightOf: () => "node",
  scopesOf: () => [WHOLE_CLUSTER],
  trafficOf: () => TrafficClass.bulk,
};
