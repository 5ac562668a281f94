/**
 * The messages of publish/subscribe and presence, between clients and the leader. All have the same fields:
 *
 *     u8         type
 *     short text topic
 *     short text id: of a member; "" if the type has none
 *     the rest   value: a message, or the value of a member. The leader does not decode it
 */

import { ByteReader } from "../../platform/codec/bytes.ts";
import { type Rights, TOPICS } from "../../platform/security/rights.ts";
import { TrafficClass } from "../link/index.ts";
import { type Codec, NO_ANSWER, type Protocol } from "../mailbox/index.ts";

/** The name of the actor, both on nodes and on clients. */
export const TOPICS_ACTOR = "topics";

/** The longest name of a topic, in UTF-16 units. */
export const TOPIC_LENGTH_MAX = 512;
/** The largest value of a member. All values of a topic are sent to each client that requests its members. */
export const MEMBER_BYTES_MAX = 1024;

export interface TopicMessage<Type extends string> {
  readonly type: Type;
  readonly topic: string;
  readonly id: string;
  readonly value: Uint8Array;
}

/** The right that each message to the leader requires. */
export const TOPIC_RIGHTS: Rights<{ readonly type: TopicRequestType }> = {
  publish: "write",
  subscribe: "read",
  unsubscribe: "read",
  /** Requests the members of a topic, and all further changes. */
  "watch-members": "read",
  "unwatch-members": "read",
  /** Adds a member, or replaces the one with that id, until the link is lost. */
  join: "write",
  leave: "write",
};
const REQUEST_TYPES = [
  "publish",
  "subscribe",
  "unsubscribe",
  "watch-members",
  "unwatch-members",
  "join",
  "leave",
] as const;
export type TopicRequestType = (typeof REQUEST_TYPES)[number];
export type TopicRequest = TopicMessage<TopicRequestType>;

/**
 * `message`: was published. `joined`, `left`: a member. `messages-dropped`: some were not sent, because the client reads too slowly.
 * `stepped-down`: the sender no longer leads, and has no subscriptions.
 */
const NOTIFICATION_TYPES = ["message", "joined", "left", "messages-dropped", "stepped-down"] as const;
export type TopicNotification = TopicMessage<(typeof NOTIFICATION_TYPES)[number]>;

export const NO_VALUE: Uint8Array = new Uint8Array(0);

function codecOf<Type extends string>(types: readonly Type[]): Codec<TopicMessage<Type>> {
  return {
    write: (writer, { type, topic, id, value }) => {
      writer.u8(types.indexOf(type)).shortText(topic).shortText(id).raw(value);
    },
    decode: (bytes) => {
      const reader = new ByteReader(bytes);
      const kind = reader.u8();
      const type = types[kind];
      if (type === undefined) throw new RangeError(`unknown kind of message: ${kind}`);
      return { type, topic: reader.knownText(), id: reader.shortText(), value: reader.raw(reader.remaining) };
    },
  };
}

/** To how many clients a message was sent; after a subscription, how many clients have any; otherwise 0. */
const answer: Codec<number> = {
  write: (writer, count) => void writer.count(count),
  decode: (bytes) => new ByteReader(bytes).count(),
};

/** For the actor on nodes. Answers and notifications are of the same class, so that they arrive in their order. */
export const topicsProtocol: Protocol<TopicRequest, number> = {
  message: codecOf(REQUEST_TYPES),
  answer,
  answerTraffic: TrafficClass.bulk,
  rightOf: ({ type }) => TOPIC_RIGHTS[type],
  scopesOf: ({ topic }) => [{ machine: TOPICS, keys: [topic] }],
};

/** For the actor on clients. Broadcasts are bulk data, so that answers to calls do not wait for them. */
export const subscriberProtocol: Protocol<TopicNotification, never> = {
  message: codecOf(NOTIFICATION_TYPES),
  answer: NO_ANSWER,
  rightOf: () => "node",
  trafficOf: () => TrafficClass.bulk,
};
