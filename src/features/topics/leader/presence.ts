/** The leader's part of presence. It keeps the members of each topic, and tells the watchers who joins and leaves. */

import { SeededMap } from "../../../base/collections/seeded-map.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../../base/errors.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import { MAX_MEMBER_BYTES, MAX_REPORT_BYTES, type RequestOf, USERS_PREFIX } from "../protocol.ts";
import { encodeTopicNotification, type TopicSender, type TurnWork } from "./sender.ts";
import type { Subscriber, Subscriptions } from "./subscriptions.ts";

/**
 * The limits of a presence topic. It has few members, because each join and leave is sent to all members. The reports of
 * users go only to the processes that run actors.
 */
const MEMBER_LIMITS = { count: 1_000, bytes: MAX_MEMBER_BYTES };
const REPORT_LIMITS = { count: 20_000, bytes: MAX_REPORT_BYTES };
/** A page of members ends after this size, so that a long list does not fill the buffer of a client's link. */
const MEMBER_PAGE_BYTES = 256 * 1024;
const MAX_ID_LENGTH = 64;

interface Member {
  readonly id: string;
  readonly topic: string;
  readonly owner: Subscriber;
  /** Larger than the serial number of each member that has joined before. */
  readonly serial: number;
  /** The encoded notification that this member has joined, for clients that start to watch later. */
  readonly joined: Uint8Array;
}

export class LeaderPresence {
  readonly #subscriptions: Subscriptions;
  readonly #sender: TopicSender;
  /** The members of each topic by their ids, in the order of their serial numbers. */
  readonly #byTopic = new SeededMap<Map<string, Member>>();
  readonly #byOwner = new Map<Subscriber, Set<Member>>();
  #lastSerial = 0;

  constructor(subscriptions: Subscriptions, sender: TopicSender) {
    this.#subscriptions = subscriptions;
    this.#sender = sender;
  }

  /** Sends a page of the members. Returns the serial number after which the next page continues, or 0. */
  list({ topic, afterSerial }: RequestOf<"list-members">, peer: Peer): number {
    const client = this.#subscriptions.clientOf(peer);
    let bytes = 0;
    for (const { serial, joined } of this.#byTopic.get(topic)?.values() ?? []) {
      if (serial <= afterSerial) continue;
      this.#sender.send(client, joined);
      bytes += joined.length;
      if (bytes >= MEMBER_PAGE_BYTES) return serial;
    }
    return 0;
  }

  /** @throws ConclaveError `BUSY`, `TOO_LARGE`, `INVALID_ARGUMENT`, `FORBIDDEN` */
  *join({ topic, memberId: id, value }: RequestOf<"join">, peer: Peer): TurnWork {
    if (id === "" || id.length > MAX_ID_LENGTH) {
      throw invalidArgument(`The id of a member has 1 to ${MAX_ID_LENGTH} characters.`);
    }
    const isReport = topic.startsWith(USERS_PREFIX);
    if (isReport && peer.identity.caller !== null) {
      throw new ConclaveError("FORBIDDEN", "A secret with a subject can't report the users of actors.");
    }
    const max = isReport ? REPORT_LIMITS : MEMBER_LIMITS;
    checkSize("value", value.byteLength, max.bytes);
    const owner = this.#subscriptions.clientOf(peer);
    const members = this.#byTopic.get(topic) ?? new Map<string, Member>();
    const existing = members.get(id);
    // The same client is allowed to replace its member, because it can reconnect before this node notices the loss of
    // its old link.
    if (existing !== undefined && existing.owner.peer.hello.process !== peer.hello.process) {
      throw new ConclaveError("FORBIDDEN", "Another client has a member with this id.");
    }
    if (existing !== undefined) this.#remove(existing);
    else if (members.size >= max.count) {
      throw new ConclaveError("BUSY", `The topic has ${max.count} members, which is the limit.`);
    }
    const owned = this.#byOwner.get(owner) ?? new Set();
    this.#subscriptions.addEntry(owned.size, "presence members");
    const joined = encodeTopicNotification({ type: "joined", topic, memberId: id, value });
    const member: Member = { id, topic, owner, serial: ++this.#lastSerial, joined };
    this.#byTopic.set(topic, members.set(id, member));
    this.#byOwner.set(owner, owned.add(member));
    yield* this.#sender.broadcast(this.#subscriptions.subscribersOf("members", topic), joined);
  }

  *leave({ topic, memberId }: RequestOf<"leave">, peer: Peer): TurnWork {
    const member = this.#byTopic.get(topic)?.get(memberId);
    if (member?.owner.peer === peer) yield* this.#leave(member);
  }

  *removeClient(client: Subscriber): TurnWork {
    for (const member of this.#byOwner.get(client) ?? []) yield* this.#leave(member);
    this.#byOwner.delete(client);
  }

  reset(): void {
    this.#byTopic.clear();
    this.#byOwner.clear();
  }

  *#leave(member: Member): TurnWork {
    const { topic, id: memberId } = member;
    this.#remove(member);
    const left = encodeTopicNotification({ type: "left", topic, memberId });
    yield* this.#sender.broadcast(this.#subscriptions.subscribersOf("members", topic), left);
  }

  #remove(member: Member): void {
    const members = this.#byTopic.get(member.topic);
    members?.delete(member.id);
    if (members?.size === 0) this.#byTopic.delete(member.topic);
    this.#byOwner.get(member.owner)?.delete(member);
    this.#subscriptions.removeEntry();
  }
}
