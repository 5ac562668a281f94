/** The leader's part of publish/subscribe. It gives each message a position, and sends it to the subscribers. */

import { NO_BYTES } from "../../../base/codec/bytes.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import type { RequestOf, TopicPosition } from "../protocol.ts";
import type { TopicReplay } from "./replay.ts";
import { encodeTopicNotification, type TopicSender, type TurnWork } from "./sender.ts";
import type { Subscriber, Subscriptions } from "./subscriptions.ts";

export class LeaderPublishSubscribe {
  readonly #subscriptions: Subscriptions;
  readonly #sender: TopicSender;
  readonly #replay: TopicReplay;
  /** The position of the most recent published message. */
  #position: TopicPosition = { term: 0, index: 0 };
  /** The clients that have subscribed to published messages. */
  readonly #positioned = new Set<Subscriber>();

  constructor(subscriptions: Subscriptions, sender: TopicSender, replay: TopicReplay) {
    this.#subscriptions = subscriptions;
    this.#sender = sender;
    this.#replay = replay;
  }

  /**
   * Publishes a message once. If a crashed leader might have sent the message, publishes a gap in its place.
   * @throws ConclaveError `BUSY`
   */
  *publish({ topic, stamp, value: given }: RequestOf<"publish">, peer: Peer): TurnWork<number> {
    const verdict = this.#replay.admit(peer.hello.process, stamp);
    const subscribers = this.#subscriptions.subscribersOf("message", topic);
    if (verdict === "repeated") return subscribers.size;
    const value = verdict === "new" ? given : NO_BYTES;
    this.#position = this.#replay.add(topic, value);
    if (subscribers.size === 0) return 0;
    const encoded = encodeTopicNotification({ type: "message", topic, position: this.#position, value });
    const count = yield* this.#sender.broadcast(subscribers, encoded);
    return verdict === "new" ? count : 0;
  }

  /**
   * Subscribes a client, and sends it the messages after its position.
   * @throws ConclaveError `BUSY`
   */
  *subscribe({ topic, after }: RequestOf<"subscribe">, peer: Peer): TurnWork<number> {
    const missed = this.#replay.findMissed(topic, after);
    const count = this.#subscriptions.subscribe("message", topic, peer);
    const client = this.#subscriptions.clientOf(peer);
    this.#positioned.add(client);
    const position = (missed && after) ?? this.#position;
    this.#sender.sendNow(client, encodeTopicNotification({ type: "subscribed", topic, position }));
    if (missed === null) return count;
    for (const kept of missed) {
      const encoded = encodeTopicNotification({ type: "message", topic, position: kept, value: kept.value });
      if (!this.#sender.send(client, encoded)) break;
      if (this.#sender.isTurnOver) yield;
    }
    yield* this.announcePosition([client], topic);
    return count;
  }

  /** By default, tells all subscribers the position of all topics. */
  announcePosition(clients: Iterable<Subscriber> = this.#positioned, topic = ""): TurnWork {
    return this.#sender.notify(clients, encodeTopicNotification({ type: "position", topic, position: this.#position }));
  }

  removeClient(client: Subscriber): void {
    this.#positioned.delete(client);
  }

  reset(term: number | null): void {
    this.#position = { term: term ?? 0, index: 0 };
    this.#positioned.clear();
  }
}
