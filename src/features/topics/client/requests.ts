/** Sends requests about topics to the leader, in their order. */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { NO_BYTES } from "../../../base/codec/bytes.ts";
import { hasCode, retryAfterMs } from "../../../base/errors.ts";
import { MAX_CLIENT_WINDOW } from "../../../base/limits.ts";
import { type CallStart, Calls, type OpenOptions } from "../../../client/call.ts";
import type { LeaderAccess } from "../../../client/client-core.ts";
import { unknownOutcome } from "../../../client/errors.ts";
import type { ConnectedLeader } from "../../../client/leader-tracker.ts";
import { type Attempt, Request, type RequestKind, type RequestQueue } from "../../../client/request-queue.ts";
import type { ActorRef } from "../../../transport/actor-system/index.ts";
import { topicsProtocol } from "../encoding.ts";
import { isSending, type RequestOf, TOPICS_ACTOR, type TopicRequest } from "../protocol.ts";
import type { Cursor } from "./cursor.ts";

/** Roughly the time that a leader needs to accept one connection. */
const CONNECT_MS = 1;
/**
 * The leader recognizes a published message by its `Stamp`. The response of a former leader is still worth waiting for,
 * because without that leader's history, the next leader has to drop the message.
 */
const PUBLISH: RequestKind = { isRepeatable: true, isWrite: true, waitsForNextLeader: true };
/** Other messages are not repeated, because their receivers could get them twice. */
const SEND: RequestKind = { isRepeatable: false, isWrite: true };
/** Subscribing does not count as a write, because after a failure the caller unsubscribes in any case. */
const SUBSCRIBE: RequestKind = { isRepeatable: true, isWrite: false };
/** A link to the leader with more unsent bytes than this is busy. */
const MAX_IDLE_BYTES = 64 * 1024;
const ASK_ONCE = { timeoutMs: 30_000 };

/** A request before it is sent. Each attempt gets the current stamp of a `publish`, or position of a `subscribe`. */
export type UnsentRequest =
  | Omit<RequestOf<"publish">, "stamp">
  | { readonly type: "subscribe"; readonly topic: string; readonly cursor: Cursor }
  | Exclude<TopicRequest, RequestOf<"publish" | "subscribe">>;

/** A receiver of release 0.1.0 would silently drop these requests if they have a value of Temporal. */
const MESSAGES: ReadonlySet<TopicRequest["type"]> = new Set(["publish", "join", "broadcast"]);

const valueOfRequest = (request: UnsentRequest): Uint8Array => ("value" in request ? request.value : NO_BYTES);

class OpenRequest extends Request<number> {
  readonly message: UnsentRequest;
  /** See `Stamp.serial`. It is 0 unless the request is a `publish`. */
  readonly serial: number;
  /** The first leader that might have got the request. */
  firstLeader: ConnectedLeader | null = null;

  constructor(start: CallStart<number>, message: UnsentRequest, serial: number) {
    super(start, serial > 0 ? PUBLISH : isSending(message.type) ? SEND : SUBSCRIBE, valueOfRequest(message).byteLength);
    this.message = message;
    this.serial = serial;
  }

  /** See `Stamp.previous`. */
  get #previousSerial(): number {
    for (let node = this.entry?.before; node; node = node.before) {
      if (node.item instanceof OpenRequest && node.item.serial > 0) return node.item.serial;
    }
    return 0;
  }

  /** Returns the message of an attempt. */
  messageFor({ leader }: Attempt): TopicRequest {
    const { message, serial, isUncertain } = this;
    if (message.type === "subscribe") {
      return { type: "subscribe", topic: message.topic, after: message.cursor.positionIn(leader?.clusterId) };
    }
    if (message.type !== "publish") return message;
    if (!isUncertain) this.firstLeader = leader;
    const sentInTerm = isUncertain ? (this.firstLeader?.term ?? 0) : 0;
    const stamp = { serial, previous: this.#previousSerial, term: leader?.term ?? 0, sentInTerm };
    return { type: "publish", topic: message.topic, stamp, value: message.value };
  }
}

export class TopicRequests {
  readonly #options: LeaderAccess;
  readonly #calls: Calls;
  readonly #queue: RequestQueue<OpenRequest>;
  /**
   * Signals and returning subscribers do not wait for the window of the other requests. A backlog of this client's own
   * messages would otherwise push the messages that its subscribers have missed out of the leader's history.
   */
  readonly #urgent: RequestQueue<OpenRequest>;
  #actor: { readonly url: string; readonly ref: ActorRef<TopicRequest, number> } | null = null;
  /** The highest number of subscribed clients that a leader has reported. */
  #clients = 0;
  #lastSerial = 0;

  constructor(options: LeaderAccess) {
    this.#options = options;
    this.#calls = new Calls(options);
    const createQueue = () =>
      options.requests.createQueue<OpenRequest>({
        to: "leader",
        maxWindow: MAX_CLIENT_WINDOW,
        send: (attempt, batch) => this.#send(attempt, batch),
      });
    this.#queue = createQueue();
    this.#urgent = createQueue();
  }

  /** The period over which subscribed clients spread their connections to a new leader. It grows with their number. */
  get connectingMs(): number {
    return this.#clients * CONNECT_MS;
  }

  /** Returns the response of the leader, see `topicsProtocol`. */
  ask(request: UnsentRequest, options: OpenOptions<Request>): Promise<number> {
    const isUrgent = request.type === "signal" || (request.type === "subscribe" && request.cursor.hasStarted);
    const queue = isUrgent ? this.#urgent : this.#queue;
    const serial = request.type === "publish" ? ++this.#lastSerial : 0;
    return this.#calls.open(options, (start: CallStart<number>) => {
      const open = new OpenRequest(start, request, serial);
      if (MESSAGES.has(request.type)) this.#options.version.guard(open, valueOfRequest(request));
      return queue.add(open);
    });
  }

  /** Sends a request at once or not at all, so that it neither waits nor delays other requests. Never rejects. */
  async askOnce(message: TopicRequest): Promise<void> {
    const { leader, bufferedBytes } = this.#options.leaderTracker;
    if (leader !== null && bufferedBytes <= MAX_IDLE_BYTES)
      await this.#actorAt(leader.url)
        .ask(message, ASK_ONCE)
        .catch(() => {});
  }

  /** Repeats a subscription or join at a new leader. Retries until a leader has accepted it. */
  restore(request: UnsentRequest, signal: AbortSignal): Promise<number> {
    const ask = (): Promise<number> => this.ask(request, { signal, timeoutMs: Number.POSITIVE_INFINITY });
    return retryUntilAvailable(this.#options.environment, ask, signal);
  }

  /**
   * Ends a subscription or membership at every connected node, not only at the leader. A former leader might lead again
   * when an earlier request reaches it, and would then keep the subscription. Nodes without a connection keep nothing
   * for this client.
   */
  tell(message: RequestOf<"unsubscribe" | "unwatch-members" | "leave">): void {
    for (const peer of this.#options.leaderTracker.linkedNodes) peer.ref(TOPICS_ACTOR, topicsProtocol).tell(message);
  }

  #actorAt(url: string): ActorRef<TopicRequest, number> {
    if (this.#actor?.url !== url) {
      this.#actor = { url, ref: this.#options.context.ref(`${url}/${TOPICS_ACTOR}`, topicsProtocol) };
    }
    return this.#actor.ref;
  }

  async #send(attempt: Attempt, [request]: readonly OpenRequest[]): Promise<void> {
    if (request === undefined) return;
    if (request.isUncertain && request.firstLeader?.clusterId !== attempt.leader?.clusterId) {
      return request.reject(unknownOutcome("the cluster was restored or forced"));
    }
    try {
      const count = await this.#actorAt(attempt.url).ask(request.messageFor(attempt), attempt);
      const isSubscription = request.kind === SUBSCRIBE && request.message.type !== "list-members";
      if (isSubscription) this.#clients = Math.max(this.#clients, count);
      request.resolve(count);
    } catch (error) {
      // A limit on subscriptions or members fails only this request. Throwing would make the whole queue back off.
      if (hasCode(error, "BUSY") && retryAfterMs(error) === null) request.reject(error);
      else throw error;
    }
  }
}
