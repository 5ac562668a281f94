/**
 * The leader's part of the routing of actor calls. It sends each call to the executor, which is the process that runs
 * the virtual actor, each response back to the caller, and each broadcast to the subscribers of its channel.
 *
 * Each method returns the response to its request, see `topicsProtocol`.
 */

import { NO_BYTES } from "../../../base/codec/bytes.ts";
import { encodeValue } from "../../../base/codec/value-codec.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../../base/errors.ts";
import type { Peer } from "../../../transport/actor-system/index.ts";
import { type Forwarded, MAX_SIGNAL_BYTES, RESPONSES, REVOCATIONS, type RequestOf } from "../protocol.ts";
import { encodeTopicNotification, type TopicSender, type TurnWork } from "./sender.ts";
import type { Subscriptions } from "./subscriptions.ts";

/** Matches `TYPE/ID`, the name of a virtual actor. */
const ACTOR_NAME = /^[A-Za-z][\w-]{0,62}\/./s;

export interface RoutingHost {
  readonly replicated: { readonly quotaBytes: number };
}

export class LeaderActorRouting {
  readonly #subscriptions: Subscriptions;
  readonly #sender: TopicSender;
  readonly #host: RoutingHost;

  constructor(subscriptions: Subscriptions, sender: TopicSender, host: RoutingHost) {
    this.#subscriptions = subscriptions;
    this.#sender = sender;
    this.#host = host;
  }

  /** @throws ConclaveError `TOO_LARGE`, `INVALID_ARGUMENT` */
  call({ type, actor, executor, value }: RequestOf<"call" | "signal">, peer: Peer): TurnWork<number> {
    if (type === "signal") checkSize("value", value.byteLength, MAX_SIGNAL_BYTES);
    if (!ACTOR_NAME.test(actor)) throw invalidArgument("The name of an actor is its type, a slash, and its id.");
    return this.#forward(type, executor, actor, value, peer);
  }

  askExecutor({ executor }: RequestOf<"ask-executor">, peer: Peer): TurnWork<number> {
    return this.#forward("call", executor, null, NO_BYTES, peer);
  }

  respond({ replyTo, value }: RequestOf<"response">): number {
    const caller = this.#subscriptions.findClient(replyTo);
    if (caller === undefined) return 0;
    return Number(this.#sender.send(caller, encodeTopicNotification({ type: "response", channel: RESPONSES, value })));
  }

  /** @throws ConclaveError `FORBIDDEN` */
  *broadcast(broadcast: RequestOf<"broadcast">): TurnWork<number> {
    if (broadcast.channel === REVOCATIONS)
      throw new ConclaveError("FORBIDDEN", "Only the leader announces revocations.");
    const subscribers = this.#subscriptions.subscribersOf("broadcast", broadcast.channel);
    return subscribers.size === 0 ? 0 : yield* this.#sender.broadcast(subscribers, encodeTopicNotification(broadcast));
  }

  /** @throws ConclaveError `FORBIDDEN` */
  *sendVolatile(volatile: RequestOf<"volatile">, peer: Peer): TurnWork<number> {
    const { actor, user } = volatile;
    if ((peer.identity.caller ?? user) !== user)
      throw new ConclaveError("FORBIDDEN", "The secret has another subject.");
    const subscribers = this.#subscriptions.subscribersOf("broadcast", actor);
    yield* this.#sender.broadcastVolatile(subscribers, encodeTopicNotification(volatile));
    return 0;
  }

  /** Adds the caller's identity and the address for the response, because the executor can't trust the caller. */
  *#forward(
    type: "call" | "signal",
    executor: string,
    name: string | null,
    body: Uint8Array,
    peer: Peer,
  ): TurnWork<number> {
    const { address: replyTo } = this.#subscriptions.clientOf(peer);
    const subscribers = this.#subscriptions.subscribersOf("call", executor);
    if (subscribers.size === 0) return 0;
    const { caller, secretIds } = peer.identity;
    const call: Forwarded = { name, replyTo, caller, secretIds, quotaBytes: this.#host.replicated.quotaBytes, body };
    const encoded = encodeTopicNotification({ type, executor, value: encodeValue(call) });
    return yield* this.#sender.broadcast(subscribers, encoded);
  }
}
