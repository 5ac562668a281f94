/**
 * The connection of one browser at its gateway: its socket, its token and its heartbeats. Messages only change its
 * queues. The gateway calls `work` in turns, which starts the requests that the user's limits allow, and sends what the
 * socket takes. So no browser can keep the process from its other work.
 */

import type { AcceptedSocket } from "../base/environment.ts";
import { ConclaveError, hasCode, messageOf, shorten } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import type { TokenRate } from "../security/token-rates.ts";
import type { TokenVerifier, User } from "../security/tokens.ts";
import type { ActorEvent } from "../transport/actor-system/index.ts";
import { BrowserOutput, SOCKET_BYTES_PER_MS } from "./browser-output.ts";
import {
  ChunkReader,
  CLOSE_CODES,
  FROM_BROWSER_CODEC,
  type FromBrowser,
  MAX_OPENING_BYTES,
  MAX_REQUEST_BYTES,
  MIN_WINDOW_BYTES,
  PROTOCOL_VERSION,
  REQUEST_WINDOW,
  type ToBrowser,
} from "./protocol.ts";
import { REQUEST_MS, type RequestOwner, RequestScheduler, type RequestServices } from "./request-scheduler.ts";
import { encodeFailure } from "./requests.ts";
import { tabOf, type VolatileMessages, type VolatileRequest } from "./volatile.ts";

/** The browser sends a message about once in each interval of heartbeats. */
const MAX_SILENT_BEATS = 2;
/** Estimates of the time for a connection, a WebSocket message, and each message in it. */
const COST_MS = { connection: 5, chunk: 0.02, message: 0.002 };
/** A user loses a connection if the user keeps sending until the rate is exceeded for longer than this. */
const FLOODING_MS = 1_000;
/** A connection can send this many chunks and messages before its token is accepted, and after it was closed. */
const MAX_UNCOUNTED_MESSAGES = 2 * REQUEST_WINDOW;

const EXPIRED = "The token has expired.";
const REVOKED = "The token was revoked.";
const OUTDATED = "The page and the server are from different releases. Reload the page.";
const FLOODING = "This user has sent too much. The page connects again soon.";

/** The parts of a gateway that all its browsers use. */
export interface Shared extends RequestServices {
  readonly verifier: TokenVerifier;
  readonly volatile: VolatileMessages;
  /** The rate of output, which one request can multiply through subscriptions. Above it, the outbox fills. */
  readonly sending: TokenRate;
  /** Calls `work` of the browser soon. */
  wake(browser: BrowserSession): void;
  /** Records `bufferedBytes` of the browser. */
  updateBuffers(browser: BrowserSession): void;
  /** Emits an event, unless browsers have caused too many, so that they can't fill the log. */
  report(event: ActorEvent): void;
  handleClosed(browser: BrowserSession): void;
}

export class BrowserSession implements RequestOwner {
  readonly shared: Shared;
  readonly output: BrowserOutput;
  /** The time of the next heartbeat. */
  beatAtMs = 0;
  tab: string | null = null;
  readonly #socket: AcceptedSocket;
  readonly #inbox = new ChunkReader(FROM_BROWSER_CODEC, MAX_REQUEST_BYTES);
  readonly #requests: RequestScheduler;
  /** Null until the gateway has accepted a token. */
  #user: User | null = null;
  /** The input for which no user is charged. */
  readonly #uncounted = { bytes: 0, chunks: 0, messages: 0 };
  #hasHello = false;
  #silentBeats = 0;
  #isClosed = false;

  constructor(shared: Shared, socket: AcceptedSocket) {
    this.shared = shared;
    this.#socket = socket;
    this.output = new BrowserOutput(socket, shared.context.environment.clock, {
      add: (workMs) => shared.sending.add(this.subject ?? "", workMs),
      isExceeded: () => shared.sending.waitMs(this.subject ?? "") > 0,
    });
    this.#requests = new RequestScheduler(this);
    socket.handle({
      onMessage: (chunk) => this.#guard(() => this.#receiveChunk(chunk)),
      onText: () => this.close("BAD_MESSAGE", "This path is for the client of conclave/browser."),
      onClose: () => this.#end(),
    });
  }

  get user(): User | null {
    return this.#user;
  }

  /** Null until the gateway has accepted a token. */
  get subject(): string | null {
    return this.#user?.subject ?? null;
  }

  /** The estimated memory that this connection buffers outside of its socket. */
  get bufferedBytes(): number {
    return this.#inbox.bufferedBytes + this.#requests.heldBytes + this.output.bufferedBytes;
  }

  send(message: ToBrowser): void {
    if (this.#isClosed) return;
    this.output.add(message);
    if (message.type === "result" && message.value.length > MIN_WINDOW_BYTES) this.#requests.tolerate(message);
    this.wake();
  }

  wake(): void {
    this.shared.wake(this);
  }

  /** Starts and sends what it can. Returns true if something is left that no message will announce. Never throws. */
  work(): boolean {
    this.#guard(() => {
      if (this.#isClosed || !this.#checkToken()) return;
      this.#requests.work();
      if (this.output.flush() && !this.output.isEmpty) this.shared.wake(this);
    });
    if (this.#isClosed) return false;
    this.shared.updateBuffers(this);
    return !this.output.isEmpty || this.output.hasHeldItems || this.#requests.hasWork;
  }

  /** Closes the connection, and returns false, if its token has expired or is revoked. */
  #checkToken(): boolean {
    const problem = this.#user && this.#findEnd(this.#user);
    if (problem !== null) this.close("SECRET_EXPIRED", problem);
    return problem === null;
  }

  /** Sends a heartbeat, or breaks the connection of a browser that is silent, or has not sent a valid token in time. */
  beat(): void {
    if (this.#user === null || ++this.#silentBeats > MAX_SILENT_BEATS) this.terminate();
    else this.#sendHeartbeat(false);
  }

  /** The browser gets the reason, which must have at most 120 bytes. */
  close(code: keyof typeof CLOSE_CODES, reason: string): void {
    if (this.#isClosed) return;
    const { address } = this.#socket.channel;
    const event = { peer: address === null ? "a page" : `a page at ${address}`, code: CLOSE_CODES[code], reason };
    if (code === "BAD_MESSAGE") this.shared.report({ type: "protocol-error", ...event });
    else if (this.#user === null && code !== "UNREACHABLE") this.shared.report({ type: "link-rejected", ...event });
    this.#end();
    this.#socket.close(event.code, reason);
  }

  /**
   * Keeps the browser connected while the gateway may send it nothing. A browser waits 8 s for the response to a probe.
   * Unlike a heartbeat, an empty chunk needs no place in the output, which might have stopped in the middle of a
   * message.
   */
  keepAlive(): void {
    if (this.#checkToken()) this.#socket.send(new Uint8Array());
  }

  /** Closes the connection, because the gateway has lost the cluster. */
  sendAway(): void {
    const { warn: ownWarn = warn } = this.shared.context.environment;
    ownWarn("pages-sent-away", "This process sends its pages to other servers, because it can't reach the cluster.");
    this.close("UNREACHABLE", "The server can't reach its data now.");
  }

  terminate(): void {
    this.#end();
    this.#socket.terminate();
  }

  /** Nothing that a browser sends may throw into the program. */
  #guard(run: () => void): void {
    try {
      run();
    } catch (error) {
      this.close("BAD_MESSAGE", `The server can't read a message of the page: ${shorten(messageOf(error), 60)}.`);
    }
  }

  #receiveChunk(chunk: Uint8Array): void {
    if (this.#user === null || this.#isClosed) {
      const uncounted = this.#uncounted;
      uncounted.bytes += chunk.length;
      // Breaking the connection at the first late message could discard the reason of the close.
      if (uncounted.bytes > MAX_OPENING_BYTES || ++uncounted.chunks > MAX_UNCOUNTED_MESSAGES) this.terminate();
      if (this.#isClosed) return;
    }
    if (!this.#requests.isChecking) this.#silentBeats = 0;
    const messages = this.#inbox.add(chunk);
    if (this.#user === null) {
      this.#uncounted.messages += messages.length;
      if (this.#uncounted.messages > MAX_UNCOUNTED_MESSAGES) this.terminate();
    } else {
      const { receiving } = this.shared;
      const messagesMs = messages.reduce((sum, message) => sum + this.#costMsOf(message), 0);
      receiving.add(this.#user.subject, COST_MS.chunk + messagesMs + chunk.length / SOCKET_BYTES_PER_MS);
      if (receiving.waitMs(this.#user.subject) > FLOODING_MS) this.close("BUSY", FLOODING);
      this.output.isReceiving = this.#inbox.isReceiving;
      if (this.#inbox.isReceiving) this.#sendHeartbeat(true);
    }
    for (const message of messages) if (!this.#isClosed) this.#receive(message);
    if (!this.#isClosed) this.shared.updateBuffers(this);
  }

  /** A `consumed` goes to the executor at once, and an `end` might have to search the waiting requests. */
  #costMsOf(message: FromBrowser): number {
    const isCostly =
      message.type === "consumed" ||
      message.type === "mark" ||
      (message.type === "end" && !this.#requests.isOpen(message.id));
    return isCostly ? REQUEST_MS : COST_MS.message;
  }

  /** @throws RangeError if the browser breaks the protocol */
  #receive(message: FromBrowser): void {
    if ((message.type === "hello") === this.#hasHello) throw new RangeError("one hello has to come first");
    this.#hasHello = true;
    switch (message.type) {
      case "hello":
        if (message.version !== PROTOCOL_VERSION) this.close("NOT_SUPPORTED", OUTDATED);
        else if (this.shared.cluster.isLost) this.sendAway();
        else void this.#requests.waitFor(this.#acceptToken(message.token));
        break;
      case "heartbeat":
        if (message.needsResponse) this.#sendHeartbeat(false);
        break;
      case "consumed":
        this.#requests.setConsumed(message.id, message.consumed);
        break;
      case "end":
        this.#requests.end(message.id);
        break;
      case "volatile":
        this.#sendVolatile(message);
        break;
      case "mark":
        if (this.#user !== null) this.send({ type: "confirm", bytes: message.bytes });
        break;
      case "confirm":
        this.output.confirm(message.bytes);
        this.wake();
        break;
      default:
        this.#requests.add(message);
    }
  }

  #sendVolatile(request: VolatileRequest): void {
    const { volatile } = this.shared;
    const user = this.#user;
    if (user === null || !this.#checkToken() || !volatile.admit(user.subject)) return;
    this.tab ??= tabOf(user.subject, request.tabId);
    void volatile.send(user, this.tab, request).then((reason) => reason !== null && this.forbid(0, reason));
  }

  /** No heartbeat is needed while other messages wait, because any message shows that the gateway is alive. */
  #sendHeartbeat(isReceiving: boolean): void {
    if (this.#user === null || !this.output.isEmpty) return;
    this.send({ type: "heartbeat", sinceMs: this.shared.cluster.sinceMs, isReceiving });
  }

  forbid(id: number, reason: string): void {
    const who = { peer: "page", caller: this.subject ?? "", remoteAddress: this.#socket.channel.address };
    this.shared.report({ type: "access-denied", actor: "gateway", ...who, reason, count: 1 });
    this.send({ type: "forbidden", id, reason });
  }

  /**
   * A new token is checked against all open requests, and might call `authenticate`. It does not count as `work`,
   * because all browsers renew at about the same time after a restart, and the requests of all users would wait.
   */
  renewToken(user: User, token: string): Promise<void> {
    this.shared.receiving.add(user.subject, COST_MS.connection + this.#requests.openCount * REQUEST_MS);
    return this.#acceptToken(token);
  }

  /** Never rejects. */
  async #acceptToken(token: string): Promise<void> {
    const { verifier, cluster, limits, receiving, context } = this.shared;
    try {
      const user = await verifier.verify(token);
      await cluster.refreshIfOld();
      if (this.#isClosed) return;
      const { subject } = user;
      const problem = this.#findEnd(user);
      if (problem !== null) throw new ConclaveError("SECRET_EXPIRED", problem);
      if (subject !== this.#user?.subject) {
        if (receiving.waitMs(subject) > FLOODING_MS) throw new ConclaveError("BUSY", FLOODING);
        if (!limits.connections.hasCapacity(subject)) {
          throw new ConclaveError("BUSY", "This user, or all users together, have too many connections to the server.");
        }
        receiving.add(subject, COST_MS.connection);
      }
      this.#setUser(user);
      const expiresInMs = user.expiresAt - context.environment.clock.timeMs();
      this.send({ type: "accepted", subject, expiresInMs, sinceMs: cluster.sinceMs });
    } catch (error) {
      const code = hasCode(error, "WRONG_SECRET", "SECRET_EXPIRED", "BUSY") ? error.code : "UNREACHABLE";
      if (this.#user === null) this.close(code as keyof typeof CLOSE_CODES, messageOf(error));
      else this.send({ type: "failed", id: 0, value: encodeFailure(error, true) });
    }
  }

  #setUser(user: User): void {
    const before = this.#user;
    if (before === null) this.#socket.endHandshake();
    this.shared.limits.connections.add(before?.subject ?? null, -1);
    this.shared.limits.connections.add(user.subject, 1);
    this.#user = user;
    const isOtherUser = before?.subject !== user.subject;
    if (isOtherUser) this.tab = null;
    this.#requests.applyToken(user, isOtherUser);
  }

  #findEnd({ expiresAt, secretIds }: User): string | null {
    const { context, cluster } = this.shared;
    return context.environment.clock.timeMs() >= expiresAt ? EXPIRED : cluster.isRevoked(secretIds) ? REVOKED : null;
  }

  #end(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#requests.clear();
    this.output.clear();
    this.#inbox.clear();
    this.shared.limits.connections.add(this.subject, -1);
    this.shared.handleClosed(this);
  }
}
