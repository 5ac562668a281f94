/** Sends requests about topics to the leader, in their order. While there is no leader, they wait. */

import { ConclaveError, hasCode, retryAfterMs } from "../platform/errors.ts";
import { CLIENT_WINDOW_BYTES_MAX, CLIENT_WINDOW_MAX } from "../platform/limits.ts";
import { List, type ListNode } from "../platform/runtime/collections.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";
import type { ActorContext, ActorRef } from "../transport/mailbox/index.ts";
import { NO_VALUE, TOPICS_ACTOR, type TopicRequest, topicsProtocol } from "../transport/protocol/topics.ts";
import { type CallStart, Calls, OpenCall } from "./call.ts";
import { toConclaveError } from "./errors.ts";
import type { ConnectedLeader, LeaderTracker } from "./leader-tracker.ts";
import { ASK_TIMEOUT_MS, type CallOptions } from "./options.ts";
import { SendScheduler } from "./send-scheduler.ts";
import { sleep } from "./sleep.ts";

export interface TopicRequestsOptions {
  readonly environment: ClientEnvironment;
  readonly context: ActorContext;
  readonly leaderTracker: LeaderTracker;
  readonly timeoutMs: number;
  readonly callsMax: number;
}

/** The delay after the leader has rejected a request, for example because there are too many subscriptions. */
const RESTORE_RETRY_MS = 5_000;
/** About the time that a leader needs to accept a connection. */
const CONNECT_MS = 1;

/** A request, without the fields that its type does not have. */
export type RequestFields = Partial<TopicRequest> & Pick<TopicRequest, "type" | "topic">;

class OpenRequest extends OpenCall<number> {
  readonly request: TopicRequest;
  /** The entry in the queue for the leader. */
  entry: ListNode<OpenRequest> | null = null;
  /** It was sent, and the leader may have carried it out. */
  isSent = false;
  /** Why the leader has rejected the request, if a retry may succeed. */
  rejection: ConclaveError | null = null;

  constructor(start: CallStart<number>, request: TopicRequest) {
    super(start);
    this.request = request;
  }
}

export class TopicRequests {
  readonly #options: TopicRequestsOptions;
  readonly #calls: Calls<OpenRequest>;
  readonly #sender: SendScheduler;
  readonly #queue = new List<OpenRequest>();
  /** The most clients with subscriptions that a leader has reported. */
  #clients = 0;
  #sentCount = 0;
  #sentBytes = 0;

  constructor(options: TopicRequestsOptions) {
    this.#options = options;
    this.#calls = new Calls<OpenRequest>({
      ...options,
      clock: options.environment.clock,
      cancel: (open, reason) => {
        if (open.entry !== null) this.#queue.remove(open.entry);
        const error = reason === "expired" ? this.#expiryError(open) : reason;
        open.reject(open.isSent && open.request.type === "publish" ? unknownOutcome(error) : error);
      },
    });
    this.#sender = new SendScheduler(options.environment, () => this.#sendAll());
  }

  get openSinceMs(): number {
    return this.#calls.openSinceMs;
  }

  /** The time over which all clients with subscriptions connect to a new leader. It is short if there are few. */
  get connectingMs(): number {
    return this.#clients * CONNECT_MS;
  }

  /** Returns the answer of the leader, see `topicsProtocol`. */
  ask(request: RequestFields, options: CallOptions): Promise<number> {
    this.#sender.schedule();
    return this.#calls.open(options, (start: CallStart<number>): OpenRequest => {
      const open = new OpenRequest(start, { id: "", value: NO_VALUE, ...request });
      open.entry = this.#queue.add(open);
      return open;
    });
  }

  /**
   * Repeats a request at the present leader, or at a later one, until one has carried it out: it restores what the last leader had.
   *
   * @throws ConclaveError `ABORTED`, `CLOSED`
   */
  async restore(request: RequestFields, signal: AbortSignal): Promise<number> {
    for (;;) {
      try {
        return await this.ask(request, { signal, timeoutMs: Number.POSITIVE_INFINITY });
      } catch (error) {
        if (signal.aborted || hasCode(error, "CLOSED")) throw error;
        await sleep(this.#options.environment, RESTORE_RETRY_MS, signal);
      }
    }
  }

  /** Sends a request that is needed only if the present leader still has what it ends. */
  tell(type: "unsubscribe" | "unwatch-members" | "leave", topic: string, id = ""): void {
    const { leader } = this.#options.leaderTracker;
    if (leader !== null) this.#refOf(leader).tell({ type, topic, id, value: NO_VALUE });
  }

  /** A leader is connected. */
  leaderFound(): void {
    this.#sender.reset();
  }

  close(): void {
    this.#sender.stop();
    this.#calls.close();
  }

  #refOf({ url }: ConnectedLeader): ActorRef<TopicRequest, number> {
    return this.#options.context.ref(`${url}/${TOPICS_ACTOR}`, topicsProtocol);
  }

  #sendAll(): void {
    const leader = this.#queue.size === 0 ? null : this.#options.leaderTracker.connect();
    if (leader === null) return;
    const topics = this.#refOf(leader);
    for (let open = this.#queue.first; open !== undefined; open = this.#queue.first) {
      if (this.#sentCount >= CLIENT_WINDOW_MAX || this.#sentBytes >= CLIENT_WINDOW_BYTES_MAX) return;
      if (open.entry !== null) this.#queue.remove(open.entry);
      void this.#send(open, topics, leader);
    }
  }

  async #send(open: OpenRequest, topics: ActorRef<TopicRequest, number>, leader: ConnectedLeader): Promise<void> {
    const { request } = open;
    const { byteLength } = request.value;
    open.isSent = true;
    this.#sentCount++;
    this.#sentBytes += byteLength;
    try {
      // A message could be published twice if it were sent to the next leader as well.
      const signal = request.type === "publish" ? undefined : leader.lost;
      const count = await topics.ask(request, { timeoutMs: ASK_TIMEOUT_MS, signal });
      if (request.type !== "publish") this.#clients = Math.max(this.#clients, count);
      open.resolve(count);
    } catch (error) {
      this.#handleError(open, toConclaveError(error), leader);
    } finally {
      this.#sentCount--;
      this.#sentBytes -= byteLength;
      if (this.#queue.size > 0) this.#sender.schedule();
    }
  }

  #handleError(open: OpenRequest, error: ConclaveError, leader: ConnectedLeader): void {
    if (open.hasEnded) return;
    const isLost = hasCode(error, "UNREACHABLE", "TIMEOUT", "ACTOR_FAILED", "ABORTED");
    const isUncertain = isLost && error.details["isSent"] !== false;
    const isBusy = retryAfterMs(error) !== null;
    if (hasCode(error, "UNKNOWN_ACTOR")) {
      const message = `The leader, ${leader.id}, runs an older release of Conclave, which has no topics. Update all nodes.`;
      open.reject(new ConclaveError("NOT_SUPPORTED", message, { cause: error }));
    } else if (isUncertain && open.request.type === "publish") open.reject(unknownOutcome(error));
    else if (isLost || isBusy || hasCode(error, "NOT_LEADER")) {
      open.isSent = false;
      open.rejection = isBusy ? error : null;
      open.entry = this.#queue.add(open);
      if (!isBusy) this.#options.leaderTracker.suspect(leader);
      this.#sender.retry(error);
    } else open.reject(error);
  }

  #expiryError({ rejection, timeoutMs }: OpenRequest): ConclaveError {
    return rejection ?? this.#options.leaderTracker.timeoutError(timeoutMs);
  }
}

const unknownOutcome = (cause: ConclaveError): ConclaveError =>
  new ConclaveError("UNKNOWN_OUTCOME", `The message may or may not have been sent to subscribers: ${cause.message}`, {
    cause,
  });
