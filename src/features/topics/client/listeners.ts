/** The subscriptions of a client, with their listeners. The client repeats the subscriptions at each new leader. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { OptionTypes } from "../../../base/api/options.ts";
import { onAbort } from "../../../base/async/abort.ts";
import { bindCallbacks } from "../../../base/async/async-context.ts";
import { yieldToIo } from "../../../base/async/wait.ts";
import { decodeUntrusted } from "../../../base/codec/value-codec.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { abortedError } from "../../../base/errors.ts";
import { callListener } from "../../../client/call-listener.ts";
import { CALL_OPTIONS, type CallOptions } from "../../../client/options.ts";
import type { SubscriptionKind } from "../protocol.ts";
import { checkTopic } from "./checks.ts";
import type { Cursor } from "./cursor.ts";
import type { TopicRequests, UnsentRequest } from "./requests.ts";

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

/** The options of `ActorRouting.listen`. */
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

/** One subscription at the leader. */
interface Source {
  readonly kind: SubscriptionKind;
  /** The topic, the executor or the channel. */
  readonly name: string;
  /** The request that subscribes. */
  readonly request: UnsentRequest;
  /** Only published messages have positions. The other kinds have a gap at each change of the leader or the link. */
  readonly cursor?: Cursor;
}

/** The listeners that share one subscription at the leader. */
export interface ListenerGroup extends Source {
  readonly all: Set<Listener>;
}

const idOf = (kind: SubscriptionKind, name: string): string => `${kind} ${name}`;

export class Listeners {
  readonly #environment: ClientEnvironment;
  readonly #requests: TopicRequests;
  /** In a gateway, users choose the topics. */
  readonly #groups = new SeededMap<ListenerGroup>();

  constructor(environment: ClientEnvironment, requests: TopicRequests) {
    this.#environment = environment;
    this.#requests = requests;
  }

  get size(): number {
    return this.#groups.size;
  }

  get groups(): Iterable<ListenerGroup> {
    return this.#groups.values();
  }

  find(kind: SubscriptionKind, name: string): ListenerGroup | undefined {
    return this.#groups.get(idOf(kind, name));
  }

  /** Like `find`, for a message that has arrived. Unsubscribes at the leader if the message has no listeners. */
  findOrUnsubscribe(kind: SubscriptionKind, name: string): ListenerGroup | undefined {
    const group = this.find(kind, name);
    if (group === undefined) this.#requests.tell({ type: "unsubscribe", kind, name });
    return group;
  }

  /** Adds a listener, and resolves when the leader has the subscription. An existing group keeps its own cursor. */
  async add(source: Source, onMessage: (message: never) => void, options: TopicListenOptions): Promise<Subscription> {
    const { kind, name } = source;
    checkTopic(name);
    const { signal, onGap = () => {}, onVolatile } = options;
    const listener: Listener = bindCallbacks({ onMessage, onGap, onVolatile, isActive: false });
    const group = this.find(kind, name) ?? { ...source, all: new Set() };
    const { all, request } = group;
    this.#groups.set(idOf(kind, name), group);
    all.add(listener);
    const close = async (): Promise<void> => {
      removeListener?.();
      if (!all.delete(listener) || all.size > 0) return;
      this.#groups.delete(idOf(kind, name));
      this.#requests.tell({ type: "unsubscribe", kind, name });
    };
    let removeListener: (() => void) | undefined;
    try {
      await this.#requests.ask(request, options);
      if (signal?.aborted === true) throw abortedError(signal);
    } catch (error) {
      await close();
      throw error;
    }
    listener.isActive = true;
    if (signal !== undefined) removeListener = onAbort(signal, () => void close());
    return { topic: name, close, [Symbol.asyncDispose]: close };
  }

  /** Subscribes again at the current leader, or at the next one. */
  restore(signal: AbortSignal): void {
    for (const group of this.groups) {
      // The client was closed, or the leader has changed again.
      this.#subscribeAgain(group, signal).catch(() => {});
    }
  }

  close(): void {
    this.#groups.clear();
  }

  async #subscribeAgain({ request, all, cursor }: ListenerGroup, signal: AbortSignal): Promise<void> {
    // The previous leader's `subscribed` arrives before its response, but is handled only at the end of the tick.
    if (cursor?.hasStarted === false) await yieldToIo(this.#environment.clock);
    const hasGap = cursor === undefined || (!cursor.hasStarted && hasActive(all));
    await this.#requests.restore(request, signal);
    if (hasGap) reportGap(all);
  }
}

export const hasActive = (listeners: ReadonlySet<Listener>): boolean => [...listeners].some(({ isActive }) => isActive);

export function reportGap(listeners: ReadonlySet<Listener>): void {
  for (const { isActive, onGap } of [...listeners]) if (isActive) callListener(onGap, undefined);
}

/** Decodes a message for each listener, so that each listener gets its own copy and may change it. */
export function deliverMessage(listeners: ReadonlySet<Listener>, value: Uint8Array): void {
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
