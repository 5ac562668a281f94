/** Connects one Socket.IO server to the servers of other processes. */

import { isAborted, onAbort } from "../../base/async/abort.ts";
import { standardClock, standardRandom } from "../../base/async/clock.ts";
import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import { waitAtMost } from "../../base/async/wait.ts";
import type { Timer } from "../../base/environment.ts";
import { ConclaveError, hasCode, messageOf } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { Client, Presence } from "../../client.ts";
import { EventHistory, type HistoryOptions, type RestoredSession } from "./history.ts";
import {
  type AdapterMessage,
  type AdapterRequest,
  decode,
  encodeAdapterMessage,
  type Room,
  type SocketSession,
  type SocketTarget,
} from "./messages.ts";
import { PacedSender } from "./paced-sender.ts";
import { measureEnvelope, PartJoiner, type ServerEnvelope, splitMessage } from "./parts.ts";

/** No Socket.IO server has this namespace, so each of them responds to a request in it with an empty list. */
const NO_NAMESPACE = "";
/** See `paced-sender.ts`. */
const PROBE: AdapterRequest = { type: "fetch", target: { rooms: [] } };
/** A server that takes longer to respond to a probe no longer delays the messages for the other servers. */
const MAX_PROBE_MS = 5_000;

/** Sends the responses to one request. */
export interface Replies {
  /** @param shrink returns the replacement for a value that can't be sent */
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
  readonly #sender: PacedSender;
  readonly #maxValueBytes: number;
  /** The servers that have not responded to a probe in time, and have sent nothing since then. */
  readonly #silent = new Set<string>();
  readonly #partsOfRequests = new PartJoiner(standardClock, () => this.#onGap());
  /** A request whose response is lost ends with its timeout. */
  readonly #partsOfReplies = new PartJoiner(standardClock, () => {});
  #presence: Presence | null = null;
  #markTimer: Timer | null = null;
  readonly #backoff = new RetryBackoff({ clock: standardClock, random: standardRandom });

  constructor(client: Client, { name, timeoutMs, history }: ServerGroupOptions) {
    this.#client = client;
    this.#topic = name;
    this.#timeoutMs = timeoutMs;
    this.#history = history && new EventHistory({ ...history, clock: standardClock, server: this.#id });
    const { maxValueBytes, work, environment } = client["queueContext"];
    this.#maxValueBytes = maxValueBytes;
    this.#sender = new PacedSender({
      publish: (topic, envelope) => client.publish(topic, envelope),
      probe: async () => (this.isClosed || isAborted(environment.closed) ? undefined : this.#probe()),
      onWaiting: () => work.add("events for other Socket.IO servers"),
    });
    if (environment.closed)
      onAbort(
        this.#closing.signal,
        onAbort(environment.closed, () => this.#stopWaiting()),
      );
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

  /** Removes a namespace. After the last one, sends the waiting messages, and closes the connection to the other servers. */
  async removeNamespace(name: string): Promise<void> {
    this.#handlers.delete(name);
    if (this.#handlers.size > 0) return;
    for (const id of this.#pending.keys()) this.#sender.release(id);
    if (this.#sender.drained !== null) await this.#sender.drained;
    if (this.#handlers.size > 0) return;
    this.#closing.abort();
    this.#stopWaiting();
  }

  #stopWaiting(): void {
    for (const { end } of this.#pending.values()) end();
    this.#partsOfRequests.clear();
    this.#partsOfReplies.clear();
  }

  /** Returns the number of servers, including this one. */
  async count(): Promise<number> {
    await this.#ready.catch(() => {});
    return 1 + this.#others.length;
  }

  get #hasJoined(): boolean {
    return this.#presence !== null;
  }

  /** The ids of the other servers. */
  get #others(): string[] {
    const ids = this.#presence?.members.map(({ value }) => value) ?? [];
    return ids.filter((id): id is string => typeof id === "string" && id !== this.#id);
  }

  /** Sends a request that expects no response. @throws like `#prepare` */
  send(namespace: string, request: AdapterRequest): void {
    if (!isLocal(request)) this.#publish(this.#prepare(this.#topic, { ...request, namespace, id: "" }));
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
   * Sends a request in its order among the other messages, and resolves when all other servers have responded.
   *
   * @throws Error if some have not responded in time
   */
  ask(namespace: string, request: AdapterRequest, handlers: ResponseHandlers): Promise<void> {
    if (isLocal(request)) return Promise.resolve();
    const id = standardRandom.id();
    const send = this.#prepare(this.#topic, { ...request, namespace, id, readsParts: true });
    const isProbe = request === PROBE;
    return new Promise((resolve, reject) => {
      const asked = new Set<string>();
      const missing = new Set([this.#id]); // This server counts as missing until it has joined the group.
      const end = (): void => {
        timer.cancel();
        this.#pending.delete(id);
        this.#sender.release(id);
        if (isProbe) for (const server of missing) this.#silent.add(server);
        if (missing.size === 0) resolve();
        // Socket.IO's own adapters have the same message.
        else reject(new Error(`timeout reached: missing ${missing.size} responses`));
      };
      const timer = standardClock.setTimer(handlers.timeoutMs ?? this.#timeoutMs, end);
      this.#pending.set(id, { ...handlers, asked, missing, end });
      const start = (): void => {
        for (const other of this.#others) {
          asked.add(other);
          if (!isProbe || !this.#silent.has(other)) missing.add(other);
        }
        this.#sender.release(id);
        this.#endResponse(this.#id, id);
      };
      // Until this server has joined, it would miss the responses. So the request waits, and later messages wait behind it.
      if (!this.#hasJoined) this.#sender.hold(id);
      // An event is always sent, because a server that has just started can have clients before it is listed here.
      if (request.type !== "fetch" || !this.#hasJoined || this.#others.length > 0) this.#publish(send);
      if (this.#hasJoined) start();
      else {
        this.#ready.then(start, (error) => {
          reject(error);
          end();
        });
      }
    });
  }

  async #probe(): Promise<void> {
    if (!this.#hasJoined)
      await waitAtMost(
        standardClock,
        MAX_PROBE_MS,
        this.#ready.catch(() => {}),
      );
    if (!this.#hasJoined) return;
    await this.ask(NO_NAMESPACE, PROBE, { timeoutMs: MAX_PROBE_MS, onResponse: () => {} }).catch(() => {});
  }

  async #join(): Promise<void> {
    const { signal } = this.#closing;
    const receiveWith =
      (joiner: PartJoiner) =>
      (envelope: ServerEnvelope): void => {
        try {
          const { from } = envelope;
          if (typeof from !== "string") throw new TypeError("a message has no sender");
          // This server also receives its own messages, which only the history needs.
          if (from === this.#id && this.#history === null) return;
          this.#silent.delete(from);
          const content = "bytes" in envelope ? joiner.add(envelope) : envelope.content;
          if (content !== null) this.#onMessage(from, decode(content));
        } catch (error) {
          warn(
            "socket-message-failed",
            "A message from another Socket.IO server could not be handled.",
            messageOf(error),
          );
        }
      };
    const options = { signal, timeoutMs: Number.POSITIVE_INFINITY };
    await this.#client.subscribe(this.#topic, receiveWith(this.#partsOfRequests), {
      ...options,
      onGap: () => this.#onGap(),
    });
    this.#markPosition();
    await this.#client.subscribe(`${this.#topic}#${this.#id}`, receiveWith(this.#partsOfReplies), {
      ...options,
      onGap: () => {},
    });
    this.#presence = await this.#client.presence(this.#topic, {
      ...options,
      value: this.#id,
      onChange: ({ type, value: id }) => {
        if (type !== "left" || typeof id !== "string") return;
        this.#silent.delete(id);
        for (const request of this.#pending.keys()) this.#onResponse(id, request, [], true);
      },
    });
  }

  #onGap(): void {
    warn("socket-messages-missed", SOCKET_GAP);
    this.#history?.clear();
    this.#markPosition();
  }

  /** Sends an event to no client, so that this server has a position in the history. */
  #markPosition(): void {
    this.#markTimer = null;
    if (this.#history !== null) this.broadcast(NO_NAMESPACE, { rooms: [] }, []);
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
        const respond: Replies["respond"] = (values, shrink) => void this.#respond(topic, message, values, shrink);
        const ack = (value: unknown): void => void this.#trySend(topic, { type: "ack", value, namespace, id });
        if (handle !== undefined) handle(message, { respond, ack });
        else if (id !== "") respond([]);
      }
    }
  }

  /** Sends a response, in several messages if it is too large for one. */
  async #respond<Value>(
    topic: string,
    request: AdapterMessage,
    values: readonly Value[],
    shrink: ((value: Value) => Value) | undefined,
    isLast = true,
  ): Promise<void> {
    const { namespace, id, readsParts = false } = request;
    try {
      await this.#prepare(topic, { type: "response", values, isLast, namespace, id }, readsParts)();
    } catch (error) {
      if (error instanceof ConclaveError && !hasCode(error, "TOO_LARGE")) return this.#warn(error);
      if (values.length > 1) {
        const half = values.length >> 1;
        await this.#respond(topic, request, values.slice(0, half), shrink, false);
        return this.#respond(topic, request, values.slice(half), shrink, isLast);
      }
      if (shrink === undefined) return this.#warn(error);
      warn("socket-incomplete", SOCKET_INCOMPLETE, messageOf(error));
      await this.#respond(topic, request, values.map(shrink), undefined, isLast);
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

  #publish(send: () => Promise<unknown>): void {
    if (this.isClosed) return;
    send().catch((error) => {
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
      if (!this.isClosed) await this.#prepare(topic, message)();
    } catch (error) {
      this.#warn(error);
    }
  }

  /**
   * Encodes a message, and returns the function that sends it.
   *
   * @throws like `encodeAdapterMessage` and `splitMessage`
   */
  #prepare(topic: string, message: AdapterMessage, maySplit = true): () => Promise<unknown> {
    const whole = { from: this.#id, content: encodeAdapterMessage(message) };
    // Probes and their responses do not wait, because two servers would otherwise wait for each other.
    if (message.namespace === NO_NAMESPACE && message.id !== "") return () => this.#client.publish(topic, whole);
    const bytes = measureEnvelope(whole);
    const parts = maySplit && bytes > this.#maxValueBytes ? splitMessage(whole, this.#maxValueBytes) : null;
    if (parts === null) return () => this.#sender.send(topic, whole, bytes);
    return () => Promise.all(parts.map((part) => this.#sender.send(topic, part)));
  }

  #warn(error: unknown): void {
    if (this.isClosed) return;
    warn("socket-messages-missed", `Other Socket.IO servers may have missed messages: ${messageOf(error)}`);
  }
}

const SOCKET_GAP =
  "This Socket.IO server may have missed messages of other servers, because a process has crashed, a connection was " +
  "lost, or this process was too slow.";

const SOCKET_INCOMPLETE =
  "`fetchSockets` on other servers lists a socket without its `auth`, `data` or rooms, because they are circular, too " +
  "deeply nested or too large. Check the values of clients in a middleware.";

const isLocal = (request: AdapterRequest): boolean => "target" in request && request.target.flags?.local === true;
