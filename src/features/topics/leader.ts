/**
 * The leader's actor for messages that are not stored in the log: publish/subscribe, presence, and the calls of virtual
 * actors. It sends each message to the current subscribers of its topic. It sends each call to the executor, which is
 * the process that runs the virtual actor, and each response back to the caller.
 *
 * All of this is only in memory, and ends with the node's leadership. Clients then subscribe again at the next leader,
 * which sends them the published messages that they have missed (`replay.ts`).
 */

import { yieldToIo } from "../../base/async/wait.ts";
import { NO_BYTES } from "../../base/codec/bytes.ts";
import { counter, gauge, type Metric } from "../../base/codec/prometheus.ts";
import { encodeValue } from "../../base/codec/value-codec.ts";
import { SeededMap } from "../../base/collections/seeded-map.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../base/errors.ts";
import { checkValueSize, fitsWithSuffix, MAX_TOPIC_LENGTH } from "../../base/limits.ts";
import type { RevocationReader } from "../../machine/machine.ts";
import type { Revocation } from "../../security/rights.ts";
import type { SoftState, StartSoftState } from "../../server/soft-state.ts";
import type { Behaviour, MailboxContext, Peer, Responder } from "../../transport/actor-system/index.ts";
import {
  type Forwarded,
  formatPosition,
  isSending,
  MAX_MEMBER_BYTES,
  MAX_REPORT_BYTES,
  MAX_SIGNAL_BYTES,
  type MessageKind,
  parsePosition,
  parseStamp,
  RESPONSES,
  REVOCATIONS,
  TOPICS_ACTOR,
  type TopicPosition,
  type TopicRequest,
  topicsProtocol,
  USERS_PREFIX,
} from "./protocol.ts";
import { type ReplayHost, TopicReplay } from "./replay.ts";
import { encodeTopicNotification, type Receiver, type SenderHost, TopicSender, type TurnWork } from "./sender.ts";

/** One client can have this many subscriptions, and as many presence members. */
const MAX_CLIENT_ENTRIES = 10_000;
/** The maximum number of subscriptions plus presence members of all clients. */
const MAX_ENTRIES = 100_000;
/**
 * The limits of a presence topic. It has few members, because each join and leave is sent to all members. The reports of
 * users go only to the processes that run actors.
 */
const MEMBER_LIMITS = { count: 1_000, bytes: MAX_MEMBER_BYTES };
const REPORT_LIMITS = { count: 20_000, bytes: MAX_REPORT_BYTES };
/** A page of members ends after this size, so that a long list does not fill the buffer of a client's link. */
const MEMBER_PAGE_BYTES = 256 * 1024;
const MAX_ID_LENGTH = 64;
/** Matches `TYPE/ID`, the name of a virtual actor. */
const ACTOR_NAME = /^[A-Za-z][\w-]{0,62}\/./s;
const WITHOUT_RESPONSE: readonly TopicRequest["type"][] = ["unsubscribe", "unwatch-members", "leave"];

/** A client with subscriptions or presence members. */
interface Subscriber extends Receiver {
  /**
   * The address to which the processes that run virtual actors send the responses to this client's calls. No other link
   * ever gets the same address, even from a later leader.
   */
  readonly address: string;
  readonly topics: Set<Topic>;
  readonly members: Set<Member>;
}

/** Each kind has its own topics. Two topics with the same name and different kinds are unrelated. */
type Kind = MessageKind | "members";

/** A topic with its subscribers. A topic of the kind `members` also has the current members. */
interface Topic {
  readonly kind: Kind;
  readonly key: string;
  readonly subscribers: Set<Subscriber>;
  readonly members: Map<string, Member>;
}

interface Member {
  readonly id: string;
  readonly topic: Topic;
  readonly owner: Subscriber;
  /** Larger than the serial number of each member that has joined before. */
  readonly serial: number;
  /** The encoded notification that this member has joined, for clients that start to watch later. */
  readonly joined: Uint8Array;
}

interface Host extends SenderHost, ReplayHost {
  readonly replicated: { readonly quotaBytes: number; readonly revocations: Pick<RevocationReader, "has"> };
}

/** Leadership may have changed, subscribers need the current position, or a secret is revoked. */
type Internal =
  { readonly type: "role-changed" | "position-due" } | { readonly type: "revoked"; readonly revocation: Revocation };

const idOf = (kind: string, name: string): string => `${kind} ${name}`;

export const startTopics: StartSoftState = (host) =>
  host.spawn(TOPICS_ACTOR, topicsProtocol, (actor: MailboxContext<Internal>) => new LeaderTopics(actor, host));

export class LeaderTopics implements SoftState {
  readonly #host: Host;
  readonly #actor: Pick<MailboxContext<Internal>, "watch" | "post">;
  readonly #sender: TopicSender;
  readonly #replay: TopicReplay;
  #subscribers = new Map<Peer, Subscriber>();
  #byAddress = new Map<string, Subscriber>();
  #lastAddress = 0;
  #lastSerial = 0;
  /** The topics with subscribers or members, by `idOf`. */
  #topics = new SeededMap<Topic>();
  /** The number of subscriptions and members of all clients. */
  #entries = 0;
  #term: number | null = null;
  /** The position of the most recent published message. */
  #position: TopicPosition = { term: 0, index: 0 };
  /** The clients that have subscribed to published messages. */
  readonly #positioned = new Set<Subscriber>();
  /** The batch that waits for its next turn. */
  #unfinished: TurnWork | null = null;

  constructor(actor: Pick<MailboxContext<Internal>, "watch" | "post">, host: Host) {
    this.#actor = actor;
    this.#host = host;
    this.#sender = new TopicSender(host);
    this.#replay = new TopicReplay(host, () => actor.post({ type: "position-due" }));
  }

  /** The number of subscriptions and present members, of all clients. */
  get size(): number {
    return this.#entries;
  }

  metrics(): readonly Metric[] {
    const { sent, dropped } = this.#sender.counts;
    return [
      gauge("topics_subscriptions", "Subscriptions and present members of topics, on the leader.", this.size),
      counter("topics_messages_sent_total", "Messages of topics that were sent to subscribers.", sent),
      counter("topics_messages_dropped_total", "Messages of topics that were dropped for a slow subscriber.", dropped),
    ];
  }

  run(): void {
    this.#replay.updateTerm();
  }

  /** Notifies the subscribers at once, so that they find the next leader. */
  handleStepDown(): void {
    this.#replay.updateTerm();
    if (this.#subscribers.size > 0) this.#actor.post({ type: "role-changed" });
  }

  handlePeer(peer: Peer): void {
    this.#replay.sendTo([peer]);
  }

  /** Completes all work without yielding, because the links are about to close. */
  handleStop(): void {
    this.#replay.updateTerm();
    this.#replay.save();
    Array.from(this.#unfinished ?? []);
    Array.from(this.#reset(null));
  }

  /** Tells the gateways, which have the tokens of browsers. */
  handleRevocation({ id, expiresAt }: Revocation): void {
    if (this.#subscribers.size > 0) this.#actor.post({ type: "revoked", revocation: { id, expiresAt } });
  }

  /**
   * Handles the deliveries in order. A delivery with much work takes several turns, and later deliveries wait for it.
   */
  readonly behaviour: Behaviour<TopicRequest, number, Internal> = (batch) => {
    const work = this.#handleAll(batch);
    this.#sender.startTurn();
    return work.next().done === true ? undefined : this.#continue(work);
  };

  async #continue(work: TurnWork): Promise<void> {
    this.#unfinished = work;
    do {
      await yieldToIo(this.#host.clock);
      this.#sender.startTurn();
    } while (work.next().done !== true);
    this.#unfinished = null;
  }

  *#handleAll(batch: Parameters<LeaderTopics["behaviour"]>[0]): TurnWork {
    for (const delivery of batch) {
      while (this.#host.getTerm() !== this.#term) yield* this.#reset(this.#host.getTerm());
      this.#replay.updateTerm();
      if (delivery.type === "link" && !delivery.up) yield* this.#removeSubscriber(delivery.peer);
      if (delivery.type === "internal" && delivery.event.type === "revoked") {
        yield* this.#publish("broadcast", REVOCATIONS, encodeValue(delivery.event.revocation));
      }
      if (delivery.type === "internal" && delivery.event.type === "position-due") yield* this.#announcePosition();
      if (delivery.type !== "message" || delivery.sender.peer === null) continue;
      if (delivery.message.type === "hand-over") this.#replay.inherit(delivery.message.value);
      // Ignores most requests whose sender expects no response, because only the response can slow a sender down.
      if (delivery.responder === null && !WITHOUT_RESPONSE.includes(delivery.message.type)) continue;
      // A revocation closes the link, but requests of that link may still be waiting here from earlier turns.
      const { clock, replicated } = this.#host;
      if (delivery.sender.peer.identity.secretIds.some((id) => replicated.revocations.has(id, clock.timeMs())))
        continue;
      yield* this.#handle(delivery.message, delivery.sender.peer, delivery.responder);
    }
  }

  *#handle(request: TopicRequest, peer: Peer, responder: Responder<number> | null): TurnWork {
    try {
      if (this.#term === null) throw new ConclaveError("NOT_LEADER", "Only the leader has subscriptions.");
      const count = yield* this.#carryOut(request, peer);
      responder?.ok(count);
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      responder?.fail(error);
    }
  }

  /**
   * Carries out a request, and returns the number that is its response.
   * @throws ConclaveError `BUSY`, `TOO_LARGE`, `INVALID_ARGUMENT`, `FORBIDDEN`
   */
  *#carryOut({ type, topic: name, id, value }: TopicRequest, peer: Peer): TurnWork<number> {
    if (name === "" || !fitsWithSuffix(name, MAX_TOPIC_LENGTH)) {
      throw invalidArgument(`A topic has 1 to ${MAX_TOPIC_LENGTH} characters.`);
    }
    if (isSending(type)) checkValueSize("message", value.byteLength, this.#host.limits.maxValueBytes);
    switch (type) {
      case "publish":
        return yield* this.#publishInOrder(name, id, value, peer);
      case "broadcast":
        if (name === REVOCATIONS) throw new ConclaveError("FORBIDDEN", "Only the leader announces revocations.");
        return yield* this.#publish("broadcast", name, value);
      case "volatile":
        if ((peer.identity.caller ?? id) !== id)
          throw new ConclaveError("FORBIDDEN", "The secret has another subject.");
        return yield* this.#publishVolatile(name, id, value);
      case "call":
      case "signal":
        if (type === "signal") checkSize("value", value.byteLength, MAX_SIGNAL_BYTES);
        if (!ACTOR_NAME.test(name)) throw invalidArgument("The name of an actor is its type, a slash, and its id.");
        return yield* this.#forward(type, id, name, value, peer);
      case "ask-executor":
        return yield* this.#forward("call", id, null, NO_BYTES, peer);
      case "response": {
        const caller = this.#byAddress.get(name);
        return Number(
          caller !== undefined && this.#sender.send(caller, encodeTopicNotification("response", RESPONSES, "", value)),
        );
      }
      case "subscribe":
        return yield* this.#subscribeAfter(name, id === "" ? null : parsePosition(id), peer);
      case "subscribe-calls":
        return this.#subscribe("call", name, peer);
      case "subscribe-broadcasts":
        return this.#subscribe("broadcast", name, peer);
      case "subscribe-responses":
        this.#subscriberOf(peer);
        return this.#subscribers.size;
      case "unsubscribe":
        this.#unsubscribe(id, name, peer);
        return 0;
      case "hand-over":
        return 0;
      case "watch-members":
        return this.#subscribe("members", name, peer);
      case "list-members":
        return this.#listMembers(name, Number(id), peer);
      case "unwatch-members":
        this.#unsubscribe("members", name, peer);
        return 0;
      case "join":
        yield* this.#join(name, id, value, peer);
        return 0;
      case "leave": {
        const member = this.#topics.get(idOf("members", name))?.members.get(id);
        if (member?.owner.peer === peer) yield* this.#leave(member);
        return 0;
      }
    }
  }

  *#publish(kind: MessageKind, name: string, value: Uint8Array, id = ""): TurnWork<number> {
    const topic = this.#topics.get(idOf(kind, name));
    return topic === undefined
      ? 0
      : yield* this.#sender.broadcast(topic.subscribers, encodeTopicNotification(kind, name, id, value));
  }

  /** Publishes a message once. If a crashed leader might have sent the message, publishes a gap in its place. */
  *#publishInOrder(name: string, stamp: string, given: Uint8Array, peer: Peer): TurnWork<number> {
    const verdict = this.#replay.admit(peer.hello.process, parseStamp(stamp));
    if (verdict === "repeated") return this.#topics.get(idOf("message", name))?.subscribers.size ?? 0;
    const value = verdict === "new" ? given : NO_BYTES;
    this.#position = this.#replay.add(name, value);
    const count = yield* this.#publish("message", name, value, formatPosition(this.#position));
    return verdict === "new" ? count : 0;
  }

  /** Subscribes a client to published messages, and sends it those after its position. */
  *#subscribeAfter(name: string, after: TopicPosition | null, peer: Peer): TurnWork<number> {
    const missed = this.#replay.findMissed(name, after);
    const count = this.#subscribe("message", name, peer);
    const subscriber = this.#subscriberOf(peer);
    this.#positioned.add(subscriber);
    this.#sender.sendNow(
      subscriber,
      encodeTopicNotification("subscribed", name, formatPosition((missed && after) ?? this.#position)),
    );
    if (missed === null) return count;
    for (const message of missed) {
      if (
        !this.#sender.send(subscriber, encodeTopicNotification("message", name, formatPosition(message), message.value))
      )
        break;
      if (this.#sender.isTurnOver) yield;
    }
    yield* this.#announcePosition([subscriber], name);
    return count;
  }

  #announcePosition(subscribers: Iterable<Subscriber> = this.#positioned, topic = ""): TurnWork {
    return this.#sender.notify(subscribers, encodeTopicNotification("position", topic, formatPosition(this.#position)));
  }

  *#publishVolatile(name: string, user: string, value: Uint8Array): TurnWork<number> {
    const subscribers = this.#topics.get(idOf("broadcast", name))?.subscribers ?? [];
    yield* this.#sender.broadcastVolatile(subscribers, encodeTopicNotification("volatile", name, user, value));
    return 0;
  }

  /**
   * Sends a call to an executor, the process that runs the virtual actor. The leader adds the caller's identity and the
   * address for the response, because the executor can't trust the caller to state them.
   */
  *#forward(
    type: "call" | "signal",
    executor: string,
    name: string | null,
    body: Uint8Array,
    peer: Peer,
  ): TurnWork<number> {
    const { identity } = peer;
    const topic = this.#topics.get(idOf("call", executor));
    const { address: replyTo } = this.#subscriberOf(peer);
    const call: Forwarded = {
      name,
      replyTo,
      caller: identity.caller,
      secretIds: identity.secretIds,
      quotaBytes: this.#host.replicated.quotaBytes,
      body,
    };
    return topic === undefined
      ? 0
      : yield* this.#sender.broadcast(
          topic.subscribers,
          encodeTopicNotification(type, executor, "", encodeValue(call)),
        );
  }

  /** Subscribes a client. Returns the number of all clients with subscriptions, whatever their topics. */
  #subscribe(kind: Kind, name: string, peer: Peer): number {
    const subscriber = this.#subscriberOf(peer);
    if (this.#topics.get(idOf(kind, name))?.subscribers.has(subscriber) !== true) {
      this.#checkCapacity(subscriber.topics.size, "subscriptions");
      const topic = this.#getTopic(kind, name);
      topic.subscribers.add(subscriber);
      subscriber.topics.add(topic);
      this.#entries++;
    }
    return this.#subscribers.size;
  }

  #unsubscribe(kind: string, name: string, peer: Peer): void {
    const subscriber = this.#subscribers.get(peer);
    const topic = this.#topics.get(idOf(kind, name));
    if (subscriber !== undefined && topic?.subscribers.has(subscriber)) this.#removeSubscription(subscriber, topic);
  }

  #removeSubscription(subscriber: Subscriber, topic: Topic): void {
    topic.subscribers.delete(subscriber);
    subscriber.topics.delete(topic);
    this.#entries--;
    this.#removeIfEmpty(topic);
  }

  /** Sends a page of the members after a serial number. Returns the number at which the next page continues, or 0. */
  #listMembers(name: string, afterSerial: number, peer: Peer): number {
    const subscriber = this.#subscriberOf(peer);
    let bytes = 0;
    for (const { serial, joined } of this.#topics.get(idOf("members", name))?.members.values() ?? []) {
      if (serial <= afterSerial) continue;
      this.#sender.send(subscriber, joined);
      bytes += joined.length;
      if (bytes >= MEMBER_PAGE_BYTES) return serial;
    }
    return 0;
  }

  *#join(name: string, id: string, value: Uint8Array, peer: Peer): TurnWork {
    if (id === "" || id.length > MAX_ID_LENGTH) {
      throw invalidArgument(`The id of a member has 1 to ${MAX_ID_LENGTH} characters.`);
    }
    const isReport = name.startsWith(USERS_PREFIX);
    if (isReport && peer.identity.caller !== null) {
      throw new ConclaveError("FORBIDDEN", "A secret with a subject can't report the users of actors.");
    }
    const max = isReport ? REPORT_LIMITS : MEMBER_LIMITS;
    checkSize("value", value.byteLength, max.bytes);
    const owner = this.#subscriberOf(peer);
    const members = this.#topics.get(idOf("members", name))?.members;
    const existing = members?.get(id);
    // The same client is allowed to replace its member, because it can reconnect before this node notices the loss of
    // its old link.
    if (existing !== undefined && existing.owner.peer.hello.process !== peer.hello.process) {
      throw new ConclaveError("FORBIDDEN", "Another client has a member with this id.");
    }
    if (existing !== undefined) this.#removeMember(existing);
    else if (members !== undefined && members.size >= max.count) {
      throw new ConclaveError("BUSY", `The topic has ${max.count} members, which is the limit.`);
    }
    this.#checkCapacity(owner.members.size, "presence members");
    const topic = this.#getTopic("members", name);
    const member: Member = {
      id,
      topic,
      owner,
      serial: ++this.#lastSerial,
      joined: encodeTopicNotification("joined", name, id, value),
    };
    topic.members.set(id, member);
    owner.members.add(member);
    this.#entries++;
    yield* this.#sender.broadcast(topic.subscribers, member.joined);
  }

  *#leave(member: Member): TurnWork {
    this.#removeMember(member);
    yield* this.#sender.broadcast(
      member.topic.subscribers,
      encodeTopicNotification("left", member.topic.key, member.id),
    );
  }

  #removeMember(member: Member): void {
    const { id, topic, owner } = member;
    topic.members.delete(id);
    owner.members.delete(member);
    this.#entries--;
    this.#removeIfEmpty(topic);
  }

  #removeIfEmpty(topic: Topic): void {
    if (topic.subscribers.size + topic.members.size > 0) return;
    const id = idOf(topic.kind, topic.key);
    if (this.#topics.get(id) === topic) this.#topics.delete(id);
  }

  #getTopic(kind: Kind, key: string): Topic {
    const topic = this.#topics.get(idOf(kind, key)) ?? { kind, key, subscribers: new Set(), members: new Map() };
    this.#topics.set(idOf(kind, key), topic);
    return topic;
  }

  #subscriberOf(peer: Peer): Subscriber {
    const known = this.#subscribers.get(peer);
    if (known !== undefined) return known;
    const address = `${this.#term}.${++this.#lastAddress}`;
    const subscriber: Subscriber = { peer, address, topics: new Set(), members: new Set(), turn: 0 };
    this.#subscribers.set(peer, subscriber);
    this.#byAddress.set(address, subscriber);
    this.#actor.watch(peer);
    return subscriber;
  }

  /** @throws ConclaveError `BUSY` */
  #checkCapacity(ownCount: number, what: string): void {
    if (ownCount >= MAX_CLIENT_ENTRIES) {
      throw new ConclaveError("BUSY", `A client can have ${MAX_CLIENT_ENTRIES} ${what}.`);
    }
    if (this.#entries >= MAX_ENTRIES) {
      throw new ConclaveError("BUSY", `The cluster has ${MAX_ENTRIES} subscriptions, which is the limit.`);
    }
  }

  *#removeSubscriber(peer: Peer): TurnWork {
    const subscriber = this.#subscribers.get(peer);
    if (subscriber === undefined) return;
    this.#subscribers.delete(peer);
    this.#byAddress.delete(subscriber.address);
    this.#sender.slow.delete(subscriber);
    this.#positioned.delete(subscriber);
    for (const topic of subscriber.topics) this.#removeSubscription(subscriber, topic);
    for (const member of subscriber.members) yield* this.#leave(member);
  }

  /** Forgets all subscriptions of the previous term, and tells their clients that this node has stepped down. */
  *#reset(term: number | null): TurnWork {
    yield* this.#announcePosition();
    const subscribers = this.#subscribers;
    this.#term = term;
    this.#position = { term: term ?? 0, index: 0 };
    this.#positioned.clear();
    this.#subscribers = new Map();
    this.#byAddress = new Map();
    this.#topics = new SeededMap();
    this.#entries = 0;
    this.#sender.slow.clear();
    const steppedDown = encodeTopicNotification("stepped-down");
    for (const subscriber of subscribers.values()) {
      this.#sender.sendNow(subscriber, steppedDown);
      if (this.#sender.isTurnOver) yield;
    }
  }
}
