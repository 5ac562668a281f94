/** The client's part of the routing of actor calls. It sends and receives calls, responses and broadcasts. */

import type { OpenOptions } from "../../../client/call.ts";
import type { Request } from "../../../client/request-queue.ts";
import {
  type ActorRoute,
  type ActorSubscription,
  RESPONSES,
  type RoutingNotification,
  type SubscriptionKind,
} from "../protocol.ts";
import { checkTopic, encodeTopicValue } from "./checks.ts";
import { deliverMessage, type Listeners, reportGap, type Subscription, type TopicListenOptions } from "./listeners.ts";
import type { TopicRequests } from "./requests.ts";

export class ActorRouting {
  readonly #requests: TopicRequests;
  readonly #listeners: Listeners;
  readonly #maxValueBytes: number;

  constructor(requests: TopicRequests, listeners: Listeners, maxValueBytes: number) {
    this.#requests = requests;
    this.#listeners = listeners;
    this.#maxValueBytes = maxValueBytes;
  }

  /** Sends a message about an actor. Unlike `publish`, it fails with `UNKNOWN_OUTCOME` if the link breaks. */
  async send(route: ActorRoute, message: unknown, options: OpenOptions<Request> = {}): Promise<number> {
    checkTopic(receiverOf(route));
    const value = encodeTopicValue(message, this.#maxValueBytes);
    return this.#requests.ask({ ...route, value }, options);
  }

  /** Sends a volatile message of a user. Resolves when the leader has it, or when it is lost. */
  sendVolatile(actor: string, user: string, value: Uint8Array): Promise<void> {
    return this.#requests.askOnce({ type: "volatile", actor, user, value });
  }

  /** Like `Client.subscribe`, for calls, responses or broadcasts. */
  listen(
    request: ActorSubscription,
    onMessage: (message: never) => void,
    options: TopicListenOptions = {},
  ): Promise<Subscription> {
    const add = (kind: SubscriptionKind, name: string) =>
      this.#listeners.add({ kind, name, request }, onMessage, options);
    switch (request.type) {
      case "subscribe-calls":
        return add("call", request.executor);
      case "subscribe-responses":
        return add("response", RESPONSES);
      case "subscribe-broadcasts":
        return add("broadcast", request.channel);
    }
  }

  receive(notification: RoutingNotification): void {
    switch (notification.type) {
      case "call":
      case "signal":
        this.#deliver("call", notification.executor, notification.value);
        return;
      case "response":
      case "broadcast":
        this.#deliver(notification.type, notification.channel, notification.value);
        return;
      case "volatile":
        for (const { onVolatile } of this.#listeners.find("broadcast", notification.actor)?.all ?? []) {
          onVolatile?.(notification.user, notification.value);
        }
    }
  }

  handleDropped(): void {
    for (const { kind, all } of this.#listeners.groups) if (kind !== "message") reportGap(all);
  }

  #deliver(kind: SubscriptionKind, name: string, value: Uint8Array): void {
    const group = this.#listeners.findOrUnsubscribe(kind, name);
    if (group !== undefined) deliverMessage(group.all, value);
  }
}

function receiverOf(route: ActorRoute): string {
  switch (route.type) {
    case "call":
    case "signal":
      return route.actor;
    case "ask-executor":
      return route.executor;
    case "response":
      return route.replyTo;
    case "broadcast":
      return route.channel;
  }
}
