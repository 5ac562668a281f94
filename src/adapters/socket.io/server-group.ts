/** Connects one Socket.IO server to the servers of other processes. */

import { standardClock, standardRandom } from "../../base/async/clock.ts";
import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import type { Timer } from "../../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { Client, Presence } from "../../client.ts";
import { EventHistory, type HistoryOptions, type RestoredSession } from "./history.ts";
import {
  type AdapterMessage,
  type AdapterRequest,
  decode,
  type Encoded,
  encodeAdapterMessage,
  type Room,
  type SocketSession,
  type SocketTarget,
} from "./messages.ts";

interface Envelope {
  /** The id of a server. */
  readonly from: string;
  readonly content: Encoded;
}

/** Sends the responses to one request. */
export interface Replies {
  /** @param shrink returns the replacement for a value that fits into no message */
  respond<Value>(values: readonly Value[], shrink?: (value: Value) => Value): void;
  ack(value: unknown): void;
}

export interface ResponseHandlers {
  /** Called with each server's response, or with parts of it. The response of a failed server is empty. */
  onResponse(values: readonly unknown[]): void;
  onAck?(value: unknown): void;
  readonly timeoutMs?: number | undefined;
}

interface PendingRequest extends ResponseHandlers {
  /** The other servers that were in the group when the request was sent. */
  readonly asked: Set<string>;
  /** The servers that have not responded yet. */
  readonly missing: Set<string>;
  end(): void;
}

export interface ServerGroupOptions {
  readonly name: string;
  readonly timeoutMs: number;
  /** Set if clients can recover their sessions. */
  readonly history: Pick<HistoryOptions, "sessionMs" | "eventMs"> | null;
}

export class ServerGroup {
  readonly #client: Client;
  readonly #topic: string;
  readonly #timeoutMs: number;
  /** Identifies this server. */
  readonly #id = standardRandom.id();
  /** The handlers of requests, by namespace. */
  readonly #handlers = new Map<string, (request: AdapterRequest, replies: Replies) => void>();
  readonly #pending = new Map<string, PendingRequest>();
  readonly #closing = new AbortController();
  readonly #history: EventHistory | null;
  readonly #ready: Promise<void>;
  #presence: Presence | null = null;
  #markTimer: Timer | null = null;
  readonly #backoff = new RetryBackoff({ clock: standardClock, random: standardRandom });

  constructor(client: Client, { name, timeoutMs, history }: ServerGroupOptions) {
    this.#client = client;
    this.#topic = name;
    this.#timeoutMs = timeoutMs;
    this.#history = history && new EventHistory({ ...history, clock: standardClock, server: this.#id });
    this.#ready = this.#join();
    this.#ready.catch((error) => this.#warn(error));
  }

  get isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /** See `EventHistory.offset`. Null if clients can't recover their sessions. */
  get offset(): string | null {
    return this.#history?.offset ?? null;
  }

  addNamespace(name: string, handle: (request: AdapterRequest, replies: Replies) => void): void {
    this.#handlers.set(name, handle);
  }

  /** Removes a namespace. After the last namespace, closes the connection to the other servers. */
  removeNamespace(name: string): void {
    this.#handlers.delete(name);
    if (this.#handlers.size > 0) return;
    this.#closing.abort();
    for (const { end } of this.#pending.values()) end();
  }

  /** Returns the number of servers, including this one. */
  async count(): Promise<number> {
    await this.#ready.catch(() => {});
    return 1 + this.#others.length;
  }

  /** The ids of the other servers. */
  get #others(): string[] {
    const ids = this.#presence?.members.map(({ value }) => value) ?? [];
    return ids.filter((id): id is string => typeof id === "string" && id !== this.#id);
  }

  /** Sends a request that expects no response. */
  send(namespace: string, request: AdapterRequest): void {
    if (!isLocal(request)) this.#publish(this.#topic, encodeAdapterMessage({ ...request, namespace, id: "" }));
  }

  /** Sends an event to all other servers. Returns the data to send to this server's own clients. */
  broadcast(namespace: string, target: SocketTarget<Room[]>, data: unknown[]): unknown[] {
    const event = { type: "broadcast", target, data } as const;
    const history = target.flags?.local === true || target.flags?.volatile === true ? null : this.#history;
    if (history === null) {
      this.send(namespace, event);
      return data;
    }
    this.send(namespace, { ...event, number: history.nextNumber });
    history.send({ namespace, target, data });
    return [...data, history.offset];
  }

  saveSession(session: SocketSession): void {
    this.#history?.addSession(session);
    void this.#trySend(this.#topic, { type: "session", pid: session.pid, session, namespace: "", id: "" });
  }

  restoreSession(namespace: string, pid: string, offset: string): RestoredSession | null {
    const session = this.#history?.restore(namespace, pid, offset) ?? null;
    if (this.#history?.removeSession(pid))
      void this.#trySend(this.#topic, { type: "session", pid, namespace: "", id: "" });
    return session;
  }

  /**
   * Sends a request, and resolves when all other servers have responded.
   *
   * @throws Error if some have not responded in time
   */
  ask(namespace: string, request: AdapterRequest, handlers: ResponseHandlers): Promise<void> {
    if (isLocal(request)) return Promise.resolve();
    const id = standardRandom.id();
    const content = encodeAdapterMessage({ ...request, namespace, id });
    return new Promise((resolve, reject) => {
      const asked = new Set<string>();
      const missing = new Set([this.#id]); // This server counts as missing until it has joined the group.
      const end = (): void => {
        timer.cancel();
        this.#pending.delete(id);
        if (missing.size === 0) resolve();
        // Socket.IO's own adapters have the same message.
        else reject(new Error(`timeout reached: missing ${missing.size} responses`));
      };
      const timer = standardClock.setTimer(handlers.timeoutMs ?? this.#timeoutMs, end);
      this.#pending.set(id, { ...handlers, asked, missing, end });
      this.#ready.then(() => {
        if (!this.#pending.has(id)) return;
        for (const other of this.#others) for (const servers of [asked, missing]) servers.add(other);
        if (asked.size > 0) this.#publish(this.#topic, content);
        this.#endResponse(this.#id, id);
      }, reject);
    });
  }

  async #join(): Promise<void> {
    const { signal } = this.#closing;
    const onMessage = (envelope: Envelope): void => {
      try {
        const { from, content } = envelope;
        if (typeof from !== "string") throw new TypeError("a message has no sender");
        // This server also receives its own messages, which only the history needs.
        if (from !== this.#id || this.#history !== null) this.#onMessage(from, decode(content));
      } catch (error) {
        warn(
          "socket-message-failed",
          "A message from another Socket.IO server could not be handled.",
          messageOf(error),
        );
      }
    };
    const onGap = (): void => {
      warn("socket-messages-missed", SOCKET_GAP);
      this.#history?.clear();
      this.#markPosition();
    };
    const options = { signal, timeoutMs: Number.POSITIVE_INFINITY };
    await this.#client.subscribe(this.#topic, onMessage, { ...options, onGap });
    this.#markPosition();
    // A request whose response is lost ends with its timeout.
    await this.#client.subscribe(`${this.#topic}#${this.#id}`, onMessage, { ...options, onGap: () => {} });
    this.#presence = await this.#client.presence(this.#topic, {
      ...options,
      value: this.#id,
      onChange: ({ type, value: id }) => {
        if (type !== "left" || typeof id !== "string") return;
        for (const request of this.#pending.keys()) this.#onResponse(id, request, [], true);
      },
    });
  }

  /** Sends an event to no client, so that this server has a position in the history. */
  #markPosition(): void {
    this.#markTimer = null;
    if (this.#history !== null) this.broadcast("", { rooms: [] }, []);
  }

  #onMessage(from: string, message: AdapterMessage): void {
    const { namespace, id } = message;
    if (message.type === "broadcast" && message.number !== undefined && this.#history !== null) {
      this.#history.receive({ ...message, from, data: [...message.data], number: message.number });
      message.data.push(this.#history.offset);
    }
    if (from === this.#id) return;
    switch (message.type) {
      case "session":
        if (message.session === undefined) this.#history?.removeSession(message.pid);
        else this.#history?.addSession(message.session);
        break;
      case "response":
        this.#onResponse(from, id, message.values, message.isLast);
        break;
      case "ack":
        if (this.#pending.get(id)?.asked.has(from)) this.#pending.get(id)?.onAck?.(message.value);
        break;
      default: {
        const handle = this.#handlers.get(namespace);
        const topic = `${this.#topic}#${from}`;
        const respond: Replies["respond"] = (values, shrink) =>
          void this.#respond({ topic, namespace, id }, values, shrink);
        const ack = (value: unknown): void => void this.#trySend(topic, { type: "ack", value, namespace, id });
        if (handle !== undefined) handle(message, { respond, ack });
        else if (id !== "") respond([]);
      }
    }
  }

  /** Sends a response, in several parts if it is too large for one message. */
  async #respond<Value>(
    request: Pick<AdapterMessage, "namespace" | "id"> & { readonly topic: string },
    values: readonly Value[],
    shrink: ((value: Value) => Value) | undefined,
    isLast = true,
  ): Promise<void> {
    const { topic, namespace, id } = request;
    try {
      await this.#send(topic, encodeAdapterMessage({ type: "response", values, isLast, namespace, id }));
    } catch (error) {
      if (error instanceof ConclaveError && !hasCode(error, "TOO_LARGE")) return this.#warn(error);
      if (values.length > 1) {
        const half = values.length >> 1;
        await this.#respond(request, values.slice(0, half), shrink, false);
        return this.#respond(request, values.slice(half), shrink, isLast);
      }
      if (shrink === undefined) return this.#warn(error);
      warn("socket-too-large", SOCKET_TOO_LARGE, messageOf(error));
      await this.#respond(request, values.map(shrink), undefined, isLast);
    }
  }

  #onResponse(from: string, id: string, values: readonly unknown[], isLast: boolean): void {
    const request = this.#pending.get(id);
    if (request === undefined || !request.missing.has(from)) return;
    request.onResponse(values);
    if (isLast) this.#endResponse(from, id);
  }

  #endResponse(from: string, id: string): void {
    const request = this.#pending.get(id);
    request?.missing.delete(from);
    // A request with `onAck` stays open until its timeout, because clients might still acknowledge.
    if (request?.missing.size === 0 && request.onAck === undefined) request.end();
  }

  #publish(topic: string, content: Encoded): void {
    if (this.isClosed) return;
    this.#send(topic, content).catch((error) => {
      this.#history?.clear();
      this.#warn(error);
      if (!isRetryable(error)) return;
      // Sends an empty event soon. Its number shows the other servers that they have missed an event.
      this.#backoff.fail(error);
      this.#markTimer ??= standardClock.setTimer(this.#backoff.remainingMs, () => this.#markPosition());
    });
  }

  /**
   * Sends a message whose content a client might have chosen. Its failure neither throws nor clears the history, because
   * it is not an event.
   */
  async #trySend(topic: string, message: AdapterMessage): Promise<void> {
    try {
      if (!this.isClosed) await this.#send(topic, encodeAdapterMessage(message));
    } catch (error) {
      this.#warn(error);
    }
  }

  #send(topic: string, content: Encoded): Promise<number> {
    const envelope: Envelope = { from: this.#id, content };
    return this.#client.publish(topic, envelope);
  }

  #warn(error: unknown): void {
    if (this.isClosed) return;
    warn("socket-messages-missed", `Other Socket.IO servers may have missed messages: ${messageOf(error)}`);
  }
}

const SOCKET_GAP =
  "This Socket.IO server may have missed messages of other servers, because a process has crashed, a connection was " +
  "lost, or this process was too slow.";

const SOCKET_TOO_LARGE =
  "`fetchSockets` on other servers lists a socket without its `auth`, `data` or rooms, because they are too large or too " +
  "deeply nested for a message. Check the values of clients in a middleware.";

const isLocal = (request: AdapterRequest): boolean => "target" in request && request.target.flags?.local === true;
