/** The client's part of publish/subscribe. Each `Cursor` decides which link counts for the messages of its topic. */

import { warn } from "../../../base/warning.ts";
import type { OpenOptions } from "../../../client/call.ts";
import type { LeaderAccess } from "../../../client/client-core.ts";
import type { Request } from "../../../client/request-queue.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import type { PublishSubscribeNotification } from "../protocol.ts";
import { checkTopic, encodeTopicValue } from "./checks.ts";
import { Cursor } from "./cursor.ts";
import {
  deliverMessage,
  hasActive,
  type ListenerGroup,
  type Listeners,
  reportGap,
  type SubscribeOptions,
  type Subscription,
} from "./listeners.ts";
import { Publisher } from "./publisher.ts";
import type { TopicRequests } from "./requests.ts";

const MESSAGES_MISSED =
  "A subscriber of a topic might have missed messages, because a process has crashed, a connection was lost, or this " +
  "process was too slow. Pass `onGap` to `subscribe`, and read the current state there.";

export class PublishSubscribe {
  readonly #options: LeaderAccess;
  readonly #listeners: Listeners;
  readonly #maxValueBytes: number;
  readonly #publisher: Publisher;
  /** The topics that have had a gap in the current batch of notifications. One call of `onGap` covers the whole batch. */
  readonly #reportedGaps = new Set<ListenerGroup>();

  constructor(options: LeaderAccess, requests: TopicRequests, listeners: Listeners, maxValueBytes: number) {
    this.#options = options;
    this.#listeners = listeners;
    this.#maxValueBytes = maxValueBytes;
    this.#publisher = new Publisher(options.environment, requests);
  }

  /** See `Client.publish`. */
  publish(topic: string, message: unknown, options: OpenOptions<Request> = {}): Promise<number> {
    try {
      checkTopic(topic);
      return this.#publisher.publish(topic, encodeTopicValue(message, this.#maxValueBytes), options);
    } catch (error) {
      return Promise.reject(error); // An async function would make each call slower.
    }
  }

  /** See `Publisher.reportDropped`. */
  reportDropped(topic: string, error: unknown): void {
    this.#publisher.reportDropped(topic, error);
  }

  /** See `Publisher.flush`. */
  flush(): Promise<void> | null {
    return this.#publisher.flush();
  }

  /** See `Client.subscribe`. */
  subscribe(topic: string, onMessage: (message: never) => void, options: SubscribeOptions = {}): Promise<Subscription> {
    const warnOfGap = (): void =>
      (this.#options.environment.warn ?? warn)("messages-missed", MESSAGES_MISSED, `Topic: ${topic}`);
    const cursor = new Cursor();
    const source = { kind: "message", name: topic, cursor, request: { type: "subscribe", topic, cursor } } as const;
    return this.#listeners.add(source, onMessage, { ...options, onGap: options.onGap ?? warnOfGap });
  }

  receive(notification: PublishSubscribeNotification, peer: Peer): void {
    const { topic, position } = notification;
    switch (notification.type) {
      case "message": {
        const group = this.#listeners.findOrUnsubscribe("message", topic);
        if (!group?.cursor?.advance(peer, position)) return;
        if (notification.value.byteLength === 0) this.#reportGapOnce(group);
        else deliverMessage(group.all, notification.value);
        return;
      }
      case "subscribed": {
        const group = this.#listeners.find("message", topic);
        if (group?.cursor === undefined) return;
        // A former leader counts only if `subscribe` has just resolved with its response.
        const isFirst = !group.cursor.hasStarted && hasActive(group.all);
        if (!isFirst && peer.url !== this.#options.leaderTracker.leader?.url) return;
        if (group.cursor.start(peer, position)) this.#reportGapOnce(group);
        return;
      }
      case "position":
        if (topic !== "") this.#listeners.find("message", topic)?.cursor?.advance(peer, position);
        else for (const { cursor } of this.#listeners.groups) cursor?.advance(peer, position);
    }
  }

  handleDropped(peer: Peer): void {
    for (const group of this.#listeners.groups) if (group.cursor?.source === peer) this.#reportGapOnce(group);
  }

  handleStepDown(peer: Peer): void {
    for (const { cursor } of this.#listeners.groups) if (cursor?.source === peer) cursor.source = null;
  }

  /** Called after each batch of notifications. */
  endBatch(): void {
    this.#reportedGaps.clear();
  }

  #reportGapOnce(group: ListenerGroup): void {
    if (this.#reportedGaps.has(group)) return;
    this.#reportedGaps.add(group);
    reportGap(group.all);
  }
}
