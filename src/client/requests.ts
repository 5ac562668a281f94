/**
 * Sends single requests to the nodes, and creates the queues for requests that must stay in order or share messages.
 */

import { List } from "../base/collections/short-lived.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import type { ConclaveError } from "../base/errors.ts";
import type { NodeRequest, ResponseTo } from "../transport/protocol/node.ts";
import { type CallStart, Calls, type CallsOptions } from "./call.ts";
import type { ConnectedLeader, LeaderTracker } from "./leader-tracker.ts";
import {
  type Attempt,
  type QueueContext,
  Request,
  RequestQueue,
  type RequestQueueOptions,
  type RouteOptions,
} from "./request-queue.ts";

export interface RequestOptions extends RouteOptions {
  /** If true, the request is sent again when its response is lost. If false, it then fails with `UNKNOWN_OUTCOME`. */
  readonly repeatable: boolean;
  /** True for a repeatable request that changes something: if all its responses are lost, its outcome is unknown. */
  readonly isWrite?: boolean;
  /** Default: the `timeoutMs` of the client. Can be Infinity. */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** See `OpenOptions.onOpen`. */
  readonly onOpen?: (request: Pick<Request, "cancel">) => void;
}

export interface RequestsOptions extends CallsOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
}

export class Requests {
  readonly #context: QueueContext;
  readonly #calls: Calls;

  constructor(options: RequestsOptions) {
    this.#context = { ...options, active: new List() };
    // `maxCalls` does not apply here, because watches and lease renewals must continue when the program reaches it.
    this.#calls = new Calls({ ...options, maxCalls: Number.POSITIVE_INFINITY });
  }

  /**
   * Sends a message, with retries, until a node has responded. The message never waits behind other requests.
   *
   * @throws ConclaveError a permanent error of the node; `UNKNOWN_OUTCOME` if the request might have taken effect.
   * Otherwise `ABORTED` or `CLOSED`, and at the deadline `TIMEOUT`, `NO_LEADER` or the most recent rejection, such as
   * `BUSY`
   */
  request<Message extends NodeRequest>(message: Message, options: RequestOptions): Promise<ResponseTo<Message>> {
    return this.run(options, (attempt) => attempt.ask(message));
  }

  /** Like `request`, with a function that creates the message of each attempt, and reads its response. */
  run<T>(options: RequestOptions, send: (attempt: Attempt) => Promise<T>): Promise<T> {
    const { repeatable: isRepeatable, isWrite = !isRepeatable } = options;
    return this.#calls.open(options, (start: CallStart<T>) => {
      const request = new Request(start, { isRepeatable, isWrite });
      const queue = this.createQueue<Request<T>>({
        ...options,
        send: async (attempt) => {
          const result = await send(attempt);
          if (!attempt.hasEnded) request.resolve(result);
        },
      });
      return queue.add(request);
    });
  }

  createQueue<R extends Request>(options: RequestQueueOptions<R>): RequestQueue<R> {
    return new RequestQueue(this.#context, options);
  }

  /** The time at which the oldest request to the leader has started; infinite if there is none. */
  get openSinceMs(): number {
    let sinceMs = Number.POSITIVE_INFINITY;
    for (const { openSinceMs } of this.#context.active) sinceMs = Math.min(sinceMs, openSinceMs);
    return sinceMs;
  }

  cancelAll(error: ConclaveError): void {
    for (const queue of [...this.#context.active]) queue.cancelAll(error);
  }

  /** @param leader null if the client has lost its leader */
  handleLeaderChange(leader: ConnectedLeader | null): void {
    for (const queue of [...this.#context.active]) queue.handleLeaderChange(leader);
  }
}
