/**
 * The client's actor for messages that are not stored in the log. It passes the leader's notifications to the services,
 * in the order of one mailbox. The leader keeps subscriptions only in memory, so the client repeats them at each new
 * leader.
 */

import type { Timer } from "../../../base/environment.ts";
import type { LeaderAccess } from "../../../client/client-core.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import { subscriberProtocol } from "../encoding.ts";
import { TOPICS_ACTOR, type TopicNotification } from "../protocol.ts";
import { ActorRouting } from "./actor-routing.ts";
import { Listeners } from "./listeners.ts";
import { MemberLists } from "./presence.ts";
import { PublishSubscribe } from "./publish-subscribe.ts";
import { TopicRequests } from "./requests.ts";

export class Topics {
  readonly publishSubscribe: PublishSubscribe;
  readonly presence: MemberLists;
  readonly routing: ActorRouting;
  readonly #options: LeaderAccess;
  readonly #requests: TopicRequests;
  readonly #listeners: Listeners;
  /** Cancels the requests that restore subscriptions at a leader. */
  #restoring = new AbortController();
  /** Runs while the client delays its connection to the next leader. */
  #restoreTimer: Timer | null = null;
  #hasLeader = false;

  constructor(options: LeaderAccess, maxValueBytes: number) {
    options.listeners.add(this);
    this.#options = options;
    this.#requests = new TopicRequests(options);
    this.#listeners = new Listeners(options.environment, this.#requests);
    this.publishSubscribe = new PublishSubscribe(options, this.#requests, this.#listeners, maxValueBytes);
    this.presence = new MemberLists(options.environment, this.#requests);
    this.routing = new ActorRouting(this.#requests, this.#listeners, maxValueBytes);
    options.system.spawn(TOPICS_ACTOR, subscriberProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message" || delivery.sender.peer === null) continue;
        this.#receive(delivery.message, delivery.sender.peer);
      }
      this.publishSubscribe.endBatch();
    });
  }

  /** Called when a leader is connected. It can be the same node as before, in a new term or over a new connection. */
  leaderFound(): void {
    if (this.#hasLeader) this.presence.leaderLost();
    if (this.#hasLeader || this.#restoreTimer !== null) this.#restore();
    this.#hasLeader = true;
  }

  /** Called when the leader is lost. Subscribes again after a random delay, so that not all clients connect at once. */
  leaderLost(): void {
    const { clock, random } = this.#options.environment;
    this.#hasLeader = false;
    this.presence.leaderLost();
    this.#restoreTimer?.cancel();
    if (this.#listeners.size + this.presence.size === 0) return;
    this.#restoreTimer = clock.setTimer(random.next() * this.#requests.connectingMs, () => this.#restore());
  }

  close(): void {
    this.#restoreTimer?.cancel();
    this.#restoring.abort();
    this.#listeners.close();
    this.presence.close();
  }

  /** Subscribes again at the current leader, or at the next one. */
  #restore(): void {
    this.#restoreTimer?.cancel();
    this.#restoreTimer = null;
    this.#restoring.abort();
    this.#restoring = new AbortController();
    const { signal } = this.#restoring;
    this.#listeners.restore(signal);
    this.presence.restore(signal);
  }

  #receive(notification: TopicNotification, peer: Peer): void {
    switch (notification.type) {
      case "message":
      case "subscribed":
      case "position":
        this.publishSubscribe.receive(notification, peer);
        return;
      case "joined":
      case "left":
        if (this.#isLeader(peer)) this.presence.receive(notification);
        return;
      case "call":
      case "signal":
      case "response":
      case "broadcast":
      case "volatile":
        if (this.#isLeader(peer)) this.routing.receive(notification);
        return;
      case "messages-dropped":
        this.publishSubscribe.handleDropped(peer);
        if (!this.#isLeader(peer)) return;
        this.routing.handleDropped();
        this.presence.reload(this.#restoring.signal);
        return;
      case "stepped-down": {
        this.publishSubscribe.handleStepDown(peer);
        const { leaderTracker } = this.#options;
        if (leaderTracker.leader?.url === peer.url) leaderTracker.suspect(leaderTracker.leader);
      }
    }
  }

  /** Returns false for a former leader, which might not know yet that this client has moved on. */
  #isLeader(peer: Peer): boolean {
    return this.#options.leaderTracker.leader?.url === peer.url;
  }
}
