/** Publish and subscribe. The leader keeps the subscriptions, so the client repeats them at each new leader. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { OptionTypes } from "../../base/api/options.ts";
import { onAbort } from "../../base/async/abort.ts";
import { bindCallbacks } from "../../base/async/async-context.ts";
import { yieldToIo } from "../../base/async/wait.ts";
import { encodeProgramValue } from "../../base/codec/program-values.ts";
import { decodeUntrusted } from "../../base/codec/value-codec.ts";
import { SeededMap } from "../../base/collections/seeded-map.ts";
import type { Timer } from "../../base/environment.ts";
import { abortedError, invalidArgument } from "../../base/errors.ts";
import { checkValueSize, fitsWithSuffix, MAX_TOPIC_LENGTH } from "../../base/limits.ts";
import { warn } from "../../base/warning.ts";
import type { OpenOptions } from "../../client/call.ts";
import { callListener } from "../../client/call-listener.ts";
import type { LeaderAccess } from "../../client/client-core.ts";
import { CALL_OPTIONS, type CallOptions } from "../../client/options.ts";
import type { Request } from "../../client/request-queue.ts";
import type { Peer } from "../../transport/actor-system/index.ts";
import { isText } from "../shared/checks.ts";
import { Cursor } from "./cursor.ts";
import { MemberLists, type Presence, type PresenceOptions } from "./presence.ts";
import {
  MAX_MEMBER_BYTES,
  MAX_REPORT_BYTES,
  type MessageKind,
  parsePosition,
  SUBSCRIPTIONS,
  subscriberProtocol,
  TOPICS_ACTOR,
  type TopicNotification,
} from "./protocol.ts";
import { Publisher } from "./publisher.ts";
import { type RequestFields, TopicRequests } from "./requests.ts";

/** The options of `subscribe`. */
export interface SubscribeOptions extends CallOptions {
  /** Ends the subscription. If it is not active yet, `subscribe` fails with `ABORTED`. */
  readonly signal?: AbortSignal;
  /**
   * Called when messages might have been lost, because a process has crashed, the connection was lost for long, or this
   * client has read too slowly. An actor's subscriber also gets this call when the actor moves or the leader changes.
   * The subscription is already active again by then. If you read the current state now, you therefore miss nothing
   * that comes later. Without `onGap`, the subscriber of a topic or a queue gets a warning.
   */
  readonly onGap?: () => void;
}

export const SUBSCRIBE_OPTIONS: OptionTypes<SubscribeOptions> = { ...CALL_OPTIONS, onGap: "function?" };

/** A subscription, as returned by `subscribe`. */
export interface Subscription {
  readonly topic: string;
  /** Ends the subscription. The listener is not called any more. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** The options of `Topics.listen`. */
export interface TopicListenOptions extends SubscribeOptions {
  /** Gets the volatile messages that accompany the broadcasts of an actor. It must not throw. */
  readonly onVolatile?: ((user: string, value: Uint8Array) => void) | undefined;
}

interface Listener extends Pick<TopicListenOptions, "onVolatile"> {
  readonly onMessage: (message: never) => void;
  readonly onGap: () => void;
  /** True once `subscribe` has resolved. `onGap` is not called before that. */
  isActive: boolean;
}

/** The messages of one kind and topic. */
export interface TopicChannel {
  readonly kind: MessageKind;
  readonly topic: string;
}

interface Listeners extends TopicChannel {
  readonly all: Set<Listener>;
  /** Only published messages have positions. The other kinds have a gap at each change of the leader or the link. */
  readonly cursor: Cursor | undefined;
}

const idOf = ({ kind, topic }: TopicChannel): string => `${kind} ${topic}`;

const createListeners = ({ kind, topic }: TopicChannel): Listeners => ({
  kind,
  topic,
  all: new Set(),
  cursor: kind === "message" ? new Cursor() : undefined,
});

const MESSAGES_MISSED =
  "A subscriber of a topic might have missed messages, because a process has crashed, a connection was lost, or this " +
  "process was too slow. Pass `onGap` to `subscribe`, and read the current state there.";

/** The receiver of a message. */
export type TopicRoute = Omit<RequestFields, "value">;

export class Topics {
  readonly #options: LeaderAccess;
  readonly #maxValueBytes: number;
  readonly #requests: TopicRequests;
  /** In a gateway, users choose the topics. */
  readonly #listeners = new SeededMap<Listeners>();
  readonly #memberLists: MemberLists;
  readonly #publisher: Publisher;
  /** Cancels the requests that restore subscriptions at a leader. */
  #restoring = new AbortController();
  /** Runs while the client delays its connection to the next leader. */
  #restoreTimer: Timer | null = null;
  #hasLeader = false;
  /** The topics that have had a gap in the current batch of notifications. One call of `onGap` covers the whole batch. */
  readonly #reportedGaps = new Set<Listeners>();

  constructor(options: LeaderAccess, maxValueBytes: number) {
    this.#maxValueBytes = maxValueBytes;
    options.listeners.add(this);
    this.#options = options;
    this.#requests = new TopicRequests(options);
    this.#memberLists = new MemberLists(options.environment, this.#requests);
    this.#publisher = new Publisher(options.environment, this.#requests);
    options.system.spawn(TOPICS_ACTOR, subscriberProtocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message" || delivery.sender.peer === null) continue;
        this.#receivePublished(delivery.message, delivery.sender.peer);
        this.#receive(delivery.message, delivery.sender.peer);
      }
      this.#reportedGaps.clear();
    });
  }

  /** See `Peer.transferMs`, for the link to the leader. */
  get transferMs(): number {
    return this.#options.leaderTracker.getTransferMs();
  }

  /** See `Client.publish`. */
  publish(topic: string, message: unknown, options: OpenOptions<Request> = {}): Promise<number> {
    try {
      checkTopic(topic);
      return this.#publisher.publish(topic, encodeMessage(message, this.#maxValueBytes), options);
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
    return this.listen({ kind: "message", topic }, onMessage, { ...options, onGap: options.onGap ?? warnOfGap });
  }

  /** Sends a message about an actor. Unlike `publish`, it fails with `UNKNOWN_OUTCOME` if the link breaks. */
  async send(route: TopicRoute, message: unknown, options: OpenOptions<Request> = {}): Promise<number> {
    checkTopic(route.topic);
    const value = encodeMessage(message, this.#maxValueBytes);
    return this.#requests.ask({ ...route, value }, options);
  }

  /** Like `subscribe`, for any kind of message. */
  async listen(
    channel: TopicChannel,
    onMessage: (message: never) => void,
    options: TopicListenOptions = {},
  ): Promise<Subscription> {
    const { kind, topic } = channel;
    checkTopic(topic);
    const { signal, onGap = () => {}, onVolatile } = options;
    const listener: Listener = bindCallbacks({ onMessage, onGap, onVolatile, isActive: false });
    const listeners = this.#listeners.get(idOf(channel)) ?? createListeners(channel);
    const { all, cursor } = listeners;
    this.#listeners.set(idOf(channel), listeners);
    all.add(listener);
    const close = async (): Promise<void> => {
      removeListener?.();
      if (!all.delete(listener) || all.size > 0) return;
      this.#listeners.delete(idOf(channel));
      this.#requests.tell("unsubscribe", topic, kind);
    };
    let removeListener: (() => void) | undefined;
    try {
      await this.#requests.ask({ type: SUBSCRIPTIONS[kind], topic, cursor }, options);
      if (signal?.aborted === true) throw abortedError(signal);
    } catch (error) {
      await close();
      throw error;
    }
    listener.isActive = true;
    if (signal !== undefined) removeListener = onAbort(signal, () => void close());
    return { topic, close, [Symbol.asyncDispose]: close };
  }

  /** Sends a volatile message of a user. Resolves when the leader has it, or when it is lost. */
  sendVolatile(topic: string, user: string, value: Uint8Array): Promise<void> {
    return this.#requests.askOnce({ type: "volatile", topic, id: user, value });
  }

  /** See `Client.presence`. */
  async presence(topic: string, options: PresenceOptions): Promise<Presence> {
    checkTopic(topic);
    const { value } = options;
    return this.#memberLists.open(topic, value === undefined ? null : encodeMessage(value, MAX_MEMBER_BYTES), options);
  }

  /** Adds a member to a topic, without watching the other members. Returns a function that removes the member. */
  async announce(topic: string, value: unknown, options: CallOptions): Promise<() => void> {
    return this.#memberLists.announce(topic, encodeMessage(value, MAX_REPORT_BYTES), options);
  }

  /** Called when a leader is connected. It can be the same node as before, in a new term or over a new connection. */
  leaderFound(): void {
    if (this.#hasLeader) this.#memberLists.leaderLost();
    if (this.#hasLeader || this.#restoreTimer !== null) this.#restore();
    this.#hasLeader = true;
  }

  /** Called when the leader is lost. Subscribes again after a random delay, so that not all clients connect at once. */
  leaderLost(): void {
    const { clock, random } = this.#options.environment;
    this.#hasLeader = false;
    this.#memberLists.leaderLost();
    this.#restoreTimer?.cancel();
    if (this.#listeners.size + this.#memberLists.size === 0) return;
    this.#restoreTimer = clock.setTimer(random.next() * this.#requests.connectingMs, () => this.#restore());
  }

  close(): void {
    this.#restoreTimer?.cancel();
    this.#restoring.abort();
    this.#listeners.clear();
    this.#memberLists.close();
  }

  /** Subscribes again at the current leader, or at the next one. */
  #restore(): void {
    this.#restoreTimer?.cancel();
    this.#restoreTimer = null;
    this.#restoring.abort();
    this.#restoring = new AbortController();
    const { signal } = this.#restoring;
    for (const listeners of this.#listeners.values()) {
      // The client was closed, or the leader has changed again.
      this.#subscribeAgain(listeners, signal).catch(() => {});
    }
    this.#memberLists.restore(signal);
  }

  async #subscribeAgain({ kind, topic, all, cursor }: Listeners, signal: AbortSignal): Promise<void> {
    // The previous leader's `subscribed` arrives before its response, but is handled only at the end of the tick.
    if (cursor?.hasStarted === false) await yieldToIo(this.#options.environment.clock);
    const hasGap = cursor === undefined || (!cursor.hasStarted && hasActive(all));
    await this.#requests.restore({ type: SUBSCRIPTIONS[kind], topic, cursor }, signal);
    if (hasGap) reportGap(all);
  }

  /** Handles the notifications about published messages. Each `Cursor` decides which link counts. */
  #receivePublished({ type, topic, id, value }: TopicNotification, peer: Peer): void {
    switch (type) {
      case "message": {
        const listeners = this.#listeners.get(idOf({ kind: "message", topic }));
        if (listeners === undefined) this.#requests.tell("unsubscribe", topic, "message");
        if (!listeners?.cursor?.advance(peer, parsePosition(id))) return;
        if (value.byteLength === 0) this.#reportGapOnce(listeners);
        else deliver(listeners.all, value);
        return;
      }
      case "subscribed": {
        const listeners = this.#listeners.get(idOf({ kind: "message", topic }));
        if (listeners?.cursor === undefined) return;
        // A former leader counts only if `subscribe` has just resolved with its response.
        const isFirst = !listeners.cursor.hasStarted && hasActive(listeners.all);
        if (!isFirst && peer.url !== this.#options.leaderTracker.leader?.url) return;
        if (listeners.cursor.start(peer, parsePosition(id))) this.#reportGapOnce(listeners);
        return;
      }
      case "position": {
        const position = parsePosition(id);
        if (topic !== "") this.#listeners.get(idOf({ kind: "message", topic }))?.cursor?.advance(peer, position);
        else for (const { cursor } of this.#listeners.values()) cursor?.advance(peer, position);
        return;
      }
      case "messages-dropped":
        for (const listeners of this.#listeners.values()) {
          if (listeners.cursor?.source === peer) this.#reportGapOnce(listeners);
        }
        return;
      case "stepped-down":
        for (const { cursor } of this.#listeners.values()) if (cursor?.source === peer) cursor.source = null;
    }
  }

  #reportGapOnce(listeners: Listeners): void {
    if (this.#reportedGaps.has(listeners)) return;
    this.#reportedGaps.add(listeners);
    reportGap(listeners.all);
  }

  #receive(notification: TopicNotification, peer: Peer): void {
    const { type, topic, value } = notification;
    const { leader } = this.#options.leaderTracker;
    // Ignores a former leader, which might not know yet that this client has moved on.
    if (leader === null || peer.url !== leader.url) return;
    switch (type) {
      case "call":
      case "signal":
      case "response":
      case "broadcast": {
        const kind = type === "signal" ? "call" : type;
        const listeners = this.#listeners.get(idOf({ kind, topic }))?.all;
        if (listeners === undefined) this.#requests.tell("unsubscribe", topic, kind);
        else deliver(listeners, value);
        return;
      }
      case "volatile":
        for (const { onVolatile } of this.#listeners.get(idOf({ kind: "broadcast", topic }))?.all ?? []) {
          onVolatile?.(notification.id, value);
        }
        return;
      case "messages-dropped":
        for (const { all, cursor } of this.#listeners.values()) if (cursor === undefined) reportGap(all);
        this.#memberLists.reload(this.#restoring.signal);
        return;
      case "stepped-down":
        this.#options.leaderTracker.suspect(leader);
        return;
      case "joined":
      case "left":
        this.#memberLists.handle(notification);
    }
  }
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
function checkTopic(topic: unknown): void {
  if (isText(topic) && topic !== "" && fitsWithSuffix(topic, MAX_TOPIC_LENGTH)) return;
  throw invalidArgument(`A topic must be a string with 1 to ${MAX_TOPIC_LENGTH} characters, without a lone surrogate.`);
}

/** @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE` */
function encodeMessage(message: unknown, maxBytes: number): Uint8Array {
  const bytes = encodeProgramValue("message", message);
  checkValueSize("message", bytes.byteLength, maxBytes);
  return bytes;
}

const hasActive = (listeners: ReadonlySet<Listener>): boolean => [...listeners].some(({ isActive }) => isActive);

function reportGap(listeners: ReadonlySet<Listener>): void {
  for (const { isActive, onGap } of [...listeners]) if (isActive) callListener(onGap, undefined);
}

/** Decodes a message for each listener, so that each listener gets its own copy and may change it. */
function deliver(listeners: ReadonlySet<Listener>, value: Uint8Array): void {
  for (const { onMessage } of [...listeners]) {
    let message: unknown;
    try {
      message = decodeUntrusted(value);
    } catch {
      return; // Skips an invalid message. The leader passes messages on without checking them.
    }
    callListener(onMessage, message as never);
  }
}
