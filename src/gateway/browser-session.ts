/**
 * The connection of one browser at its gateway. Messages only change its queues. The gateway calls `work` in turns,
 * which starts the requests that the user's limits allow, and sends what the socket takes. So a browser never gets an
 * error for being fast, and no browser can keep the process from its other work.
 */

import type { AcceptedSocket } from "../base/environment.ts";
import { ConclaveError, hasCode, messageOf, shorten } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { splitName } from "../features/actors/machine/state.ts";
import type { TokenLimit } from "../security/token-limits.ts";
import { ATTEMPT_MS, HANDLED_BYTES_PER_MS, type SharedRate, type TokenRate } from "../security/token-rates.ts";
import { findDenial, type TokenVerifier, type User } from "../security/tokens.ts";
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
import {
  accessOf,
  BrowserCall,
  type BrowserRequest,
  type CallRequest,
  encodeFailure,
  Following,
  isFromViewer,
  type OpenRequest,
  type Requester,
  type Resource,
  requestBytesOf,
  type Services,
  startRequest,
} from "./requests.ts";
import { tabOf, type VolatileMessages, type VolatileRequest } from "./volatile.ts";

/** The browser sends a message about once in each interval of heartbeats. */
const MAX_SILENT_BEATS = 2;
/** The memory of a waiting request, besides its strings and its value. */
const WAITING_BYTES = 256;
/** Estimates of the time for a connection, a request, a WebSocket message, and each message in it. */
const COST_MS = { connection: 5, request: 0.05, chunk: 0.02, message: 0.002 };
/** A subscription can wake an actor. This cost lets a user subscribe to about `TOKEN_LIMITS.actors` in a minute. */
const JOINING_MS = 1;
/** A user loses a connection if the user keeps sending until the rate is exceeded for longer than this. */
const FLOODING_MS = 1_000;
/** A connection can send this many chunks and messages before its token is accepted, and after it was closed. */
const MAX_UNCOUNTED_MESSAGES = 2 * REQUEST_WINDOW;

const EXPIRED = "The token has expired.";
const REVOKED = "The token was revoked.";
const OUTDATED = "The page and the server are from different releases. Reload the page.";
const FLOODING = "This user has sent too much. The page connects again soon.";

type Waiting = BrowserRequest | Extract<FromBrowser, { type: "token" }>;

/** The parts of a gateway that all its browsers use. */
export interface Shared extends Services {
  readonly verifier: TokenVerifier;
  readonly volatile: VolatileMessages;
  readonly limits: Readonly<Record<Resource | "connections", TokenLimit>>;
  /** The rate of requests. Above it, requests wait. */
  readonly work: SharedRate;
  /** The rate of input. It is separate from `work`, because input costs time even while its requests wait. */
  readonly receiving: TokenRate;
  /** The rate of output, which one request can multiply through subscriptions. Above it, the outbox fills. */
  readonly sending: TokenRate;
  /**
   * The rate of subscriptions to actors. Only a user's own rate counts, because all browsers return at once after a
   * restart.
   */
  readonly joining: TokenRate;
  /** Calls `work` of the browser soon. */
  wake(browser: BrowserSession): void;
  /** Records `bufferedBytes` of the browser. */
  updateBuffers(browser: BrowserSession): void;
  /** Emits an event, unless browsers have caused too many, so that they can't fill the log. */
  report(event: ActorEvent): void;
  handleClosed(browser: BrowserSession): void;
}

export class BrowserSession implements Requester {
  readonly shared: Shared;
  readonly output: BrowserOutput;
  /** The time of the next heartbeat. */
  beatAtMs = 0;
  tab: string | null = null;
  readonly #socket: AcceptedSocket;
  readonly #inbox = new ChunkReader(FROM_BROWSER_CODEC, MAX_REQUEST_BYTES);
  /** Null until the gateway has accepted a token. */
  #user: User | null = null;
  /** The requests that have not started, in their order. */
  #waiting: Waiting[] = [];
  /** The memory of the waiting requests, and of the calls whose outcome the browser has not confirmed. */
  #heldBytes = 0;
  /** The request for which the types of actors were read most recently. */
  #checked: Waiting | null = null;
  /** True while a token or a type of actors is checked. The later requests wait for that. */
  #isChecking = false;
  readonly #open = new Map<number, OpenRequest>();
  readonly #behind = new Set<Following>();
  readonly #joining = new Set<OpenRequest>();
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
    socket.handle({
      onMessage: (chunk) => this.#guard(() => this.#receiveChunk(chunk)),
      onText: () => this.close("BAD_MESSAGE", "This path is for the client of conclave/browser."),
      onClose: () => this.#end(),
    });
  }

  /** Null until the gateway has accepted a token. */
  get subject(): string | null {
    return this.#user?.subject ?? null;
  }

  /** The estimated memory that this connection buffers outside of its socket. */
  get bufferedBytes(): number {
    return this.#inbox.bufferedBytes + this.#heldBytes + this.output.bufferedBytes;
  }

  send(message: ToBrowser): void {
    if (this.#isClosed) return;
    this.output.add(message);
    if (message.type === "result" && message.value.length > MIN_WINDOW_BYTES) this.#tolerate(message);
    this.wake();
  }

  wake(): void {
    this.shared.wake(this);
  }

  /** Any large result can be what the browser loads in `onGap`. The result of `load` belongs to its own actor. */
  #tolerate({ id, value }: Extract<ToBrowser, { type: "result" }>): void {
    const call = this.#open.get(id);
    const name = call instanceof BrowserCall && call.isLoad ? call.access[1] : null;
    for (const other of this.#open.values()) {
      if (other instanceof Following && (name === null || name === other.access[1])) other.tolerate(value.length);
    }
  }

  setBehind(request: Following, isBehind: boolean): void {
    if (isBehind) this.#behind.add(request);
    else this.#behind.delete(request);
    if (isBehind) this.shared.wake(this);
  }

  setJoining(request: OpenRequest, isJoining: boolean): void {
    if (isJoining) this.#joining.add(request);
    else if (this.#joining.delete(request) && this.#waiting.length > 0) this.shared.wake(this);
  }

  hold(bytes: number): () => void {
    this.#heldBytes += bytes;
    return () => {
      this.#heldBytes -= bytes;
    };
  }

  use(resource: Resource, amount = 1): () => void {
    const limit = this.shared.limits[resource];
    const subject = this.subject;
    limit.add(subject, amount);
    return () => limit.add(subject, -amount);
  }

  addBytes(bytes: number, fixedMs = COST_MS.request): void {
    if (this.#user !== null) this.shared.work.add(this.#user.subject, fixedMs + bytes / HANDLED_BYTES_PER_MS);
  }

  remove(id: number): void {
    this.#open.delete(id);
  }

  /** Starts and sends what it can. Returns true if something is left that no message will announce. Never throws. */
  work(): boolean {
    this.#guard(() => {
      if (this.#isClosed || !this.#checkToken()) return;
      while (!this.#isChecking && this.#startNext());
      for (const request of this.#behind) {
        if (!this.output.canCatchUp) break;
        if (!request.isWatch || this.#canUse("reads")) request.catchUp();
      }
      if (this.output.flush() && !this.output.isEmpty) this.shared.wake(this);
    });
    if (this.#isClosed) return false;
    this.shared.updateBuffers(this);
    const hasOutput = !this.output.isEmpty || this.output.hasHeldItems;
    return hasOutput || this.#behind.size > 0 || (this.#waiting.length > 0 && !this.#isChecking);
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
    if (!this.#isChecking) this.#silentBeats = 0;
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
      message.type === "consumed" || message.type === "mark" || (message.type === "end" && !this.#open.has(message.id));
    return isCostly ? COST_MS.request : COST_MS.message;
  }

  /** @throws RangeError if the browser breaks the protocol */
  #receive(message: FromBrowser): void {
    if ((message.type === "hello") === this.#hasHello) throw new RangeError("one hello has to come first");
    this.#hasHello = true;
    switch (message.type) {
      case "hello":
        if (message.version !== PROTOCOL_VERSION) this.close("NOT_SUPPORTED", OUTDATED);
        else if (this.shared.cluster.isLost) this.sendAway();
        else void this.#check(this.#acceptToken(message.token));
        break;
      case "heartbeat":
        if (message.needsResponse) this.#sendHeartbeat(false);
        break;
      case "consumed": {
        const request = this.#open.get(message.id);
        if (request instanceof BrowserCall) request.call.setConsumed(message.consumed);
        break;
      }
      case "end":
        this.#endRequest(message.id);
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
        if (this.#waiting.push(message) > 2 * REQUEST_WINDOW) throw new RangeError("it has too many requests");
        this.#heldBytes += sizeOf(message);
        this.shared.wake(this);
    }
  }

  #sendVolatile(request: VolatileRequest): void {
    const { volatile } = this.shared;
    const user = this.#user;
    if (user === null || !this.#checkToken() || !volatile.admit(user.subject)) return;
    this.tab ??= tabOf(user.subject, request.tabId);
    void volatile.send(user, this.tab, request).then((reason) => reason !== null && this.#forbid(0, reason));
  }

  #endRequest(id: number): void {
    const open = this.#open.get(id);
    open?.end();
    const index = open ? -1 : this.#waiting.findIndex((other) => other.type !== "token" && other.id === id);
    const request = this.#waiting[index];
    // An earlier attempt of a call might run, so the executor has to cancel it.
    if (request?.type === "call") this.#waiting[index] = { ...request, isCancelled: true, isStreaming: false };
    else if (request !== undefined) this.#heldBytes -= sizeOf(this.#waiting.splice(index, 1)[0] ?? request);
  }

  /** No heartbeat is needed while other messages wait, because any message shows that the gateway is alive. */
  #sendHeartbeat(isReceiving: boolean): void {
    if (this.#user === null || !this.output.isEmpty) return;
    this.send({ type: "heartbeat", sinceMs: this.shared.cluster.sinceMs, isReceiving });
  }

  /** Starts the first waiting request. Returns false if it has to wait. */
  #startNext(): boolean {
    const [request] = this.#waiting;
    const user = this.#user;
    if (request === undefined || user === null || !this.#canStart(request)) return false;
    if (request.type !== "token" && this.#checked !== request && this.#needsActorTypes(user, request)) {
      this.#checked = request;
      this.addBytes(0);
      void this.#check(this.shared.actorTypes.read());
      return false;
    }
    this.#waiting.shift();
    this.#checked = null;
    this.#heldBytes -= sizeOf(request);
    this.addBytes(sizeOf(request), request.type === "call" ? ATTEMPT_MS : COST_MS.request);
    if (request.type === "token") {
      // A new token is checked against all open requests, and might call `authenticate`. It does not count as `work`,
      // because all browsers renew at about the same time after a restart, and the requests of all users would wait.
      this.shared.receiving.add(user.subject, COST_MS.connection + this.#open.size * COST_MS.request);
      void this.#check(this.#acceptToken(request.token));
    } else this.#start(user, request);
    return true;
  }

  /** Whether the known types of actors do not allow a request, although the current types might. */
  #needsActorTypes(user: User, request: BrowserRequest): boolean {
    return request.type === "call" && isFromViewer(user, request) && this.#isForViewers(request) !== true;
  }

  /** Returns undefined if no process runs the type. The call then waits for a process, which checks it in any case. */
  #isForViewers({ name, method }: CallRequest): boolean | undefined {
    return this.shared.actorTypes.find(splitName(name)[0])?.forViewers.includes(method);
  }

  #canStart(request: Waiting): boolean {
    if (request.type === "token") return this.#canUse(null) && this.shared.receiving.waitMs(this.subject ?? "") <= 0;
    if (this.output.isCongested) return false;
    if (request.type === "subscribe") return this.#canUse(null) && this.shared.joining.waitMs(this.subject ?? "") <= 0;
    if (request.type !== "call") return this.#canUse("reads");
    for (const { access } of this.#joining) if (access[1] === request.name) return false;
    return this.#canUse("requests") && (requestBytesOf(request.value) === 0 || this.#canUse("requestBytes"));
  }

  #canUse(resource: Resource | null): boolean {
    const { limits, work } = this.shared;
    const subject = this.subject ?? "";
    return work.waitMs(subject) <= 0 && (resource === null || limits[resource].hasCapacity(subject));
  }

  /** @throws RangeError if the browser breaks the protocol */
  #start(user: User, request: BrowserRequest): void {
    const { id } = request;
    if (id === 0 || this.#open.has(id)) throw new RangeError("a request has the id of another");
    const isUnlisted = request.type === "call" && isFromViewer(user, request) && this.#isForViewers(request) === false;
    const reason = isUnlisted
      ? `The token allows only viewing this actor, and its \`forViewers\` does not list "${shorten(request.method, 60)}".`
      : findDenial(user, ...accessOf(user, request));
    if (reason !== null) {
      this.#forbid(id, reason);
      return;
    }
    const { limits, joining } = this.shared;
    const isFollowing = request.type === "subscribe" || request.type === "watch";
    if (request.type === "subscribe" && request.isActor) joining.add(user.subject, JOINING_MS);
    try {
      if (
        isFollowing &&
        !(limits.subscriptions.hasCapacity(user.subject) && limits.reportBytes.hasCapacity(user.subject))
      ) {
        throw new ConclaveError("BUSY", "This user, or all users together, have too many subscriptions and watches.");
      }
      this.#open.set(id, startRequest(this, user, request));
    } catch (error) {
      const mayHaveRun = request.type === "call" && request.repetition > 0;
      const failure = mayHaveRun ? new ConclaveError("UNKNOWN_OUTCOME", messageOf(error)) : error;
      this.send({ type: "failed", id, value: encodeFailure(failure, failure instanceof ConclaveError) });
    }
  }

  #forbid(id: number, reason: string): void {
    const who = { peer: "page", caller: this.subject ?? "", remoteAddress: this.#socket.channel.address };
    this.shared.report({ type: "access-denied", actor: "gateway", ...who, reason, count: 1 });
    this.send({ type: "forbidden", id, reason });
  }

  async #check(checking: Promise<void>): Promise<void> {
    this.#isChecking = true;
    await checking;
    this.#isChecking = false;
    this.shared.wake(this);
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

  /** Ends the requests that the new token does not allow, and the calls of another user. */
  #setUser(user: User): void {
    const before = this.#user;
    if (before === null) this.#socket.endHandshake();
    this.shared.limits.connections.add(before?.subject ?? null, -1);
    this.shared.limits.connections.add(user.subject, 1);
    this.#user = user;
    if (before?.subject !== user.subject) this.tab = null;
    for (const [id, request] of [...this.#open].reverse()) {
      const reason = findDenial(user, ...request.access);
      if (request instanceof BrowserCall && before?.subject !== user.subject) {
        request.leave();
        this.#open.delete(id);
      } else if (reason !== null) request.deny(encodeFailure(new ConclaveError("FORBIDDEN", reason), true));
      else if (request instanceof Following && before?.subject !== user.subject) request.changeUser();
    }
  }

  #findEnd({ expiresAt, secretIds }: User): string | null {
    const { context, cluster } = this.shared;
    return context.environment.clock.timeMs() >= expiresAt ? EXPIRED : cluster.isRevoked(secretIds) ? REVOKED : null;
  }

  #end(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    // Begins with the newest request, because the end of a call can send the next one.
    for (const request of [...this.#open.values()].reverse()) request.leave();
    this.#open.clear();
    this.#waiting = [];
    this.output.clear();
    this.#inbox.clear();
    this.shared.limits.connections.add(this.subject, -1);
    this.shared.handleClosed(this);
  }
}

function sizeOf(request: Waiting): number {
  let bytes = WAITING_BYTES;
  for (const field of Object.values(request)) bytes += (field as { length?: number }).length ?? 0;
  return bytes;
}
