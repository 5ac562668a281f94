import { ConclaveError, messageOf, shorten } from "../base/errors.ts";
import { splitName } from "../features/actors/machine/state.ts";
import type { TokenLimit } from "../security/token-limits.ts";
import { ATTEMPT_MS, HANDLED_BYTES_PER_MS, type SharedRate, type TokenRate } from "../security/token-rates.ts";
import { findDenial, type User } from "../security/tokens.ts";
import type { BrowserOutput } from "./browser-output.ts";
import { type FromBrowser, REQUEST_WINDOW, type ToBrowser } from "./protocol.ts";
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

/** An estimate of the time for a request. */
export const REQUEST_MS = 0.05;
/** A subscription can wake an actor. This cost lets a user subscribe to about `TOKEN_LIMITS.actors` in a minute. */
const JOINING_MS = 1;
/** The memory of a waiting request, besides its strings and its value. */
const WAITING_BYTES = 256;

type Waiting = BrowserRequest | Extract<FromBrowser, { type: "token" }>;

/** The parts of a gateway that the requests of all its browsers use. */
export interface RequestServices extends Services {
  readonly limits: Readonly<Record<Resource | "connections", TokenLimit>>;
  /** The rate of requests. Above it, requests wait. */
  readonly work: SharedRate;
  /** The rate of input. It is separate from `work`, because input costs time even while its requests wait. */
  readonly receiving: TokenRate;
  /**
   * The rate of subscriptions to actors. Only a user's own rate counts, because all browsers return at once after a
   * restart.
   */
  readonly joining: TokenRate;
}

/** The parts of a browser's connection that its scheduler needs. */
export interface RequestOwner extends Pick<Requester, "subject" | "tab" | "send" | "wake"> {
  readonly shared: RequestServices;
  readonly output: BrowserOutput;
  /** Null until the gateway has accepted a token. */
  readonly user: User | null;
  /** Rejects a request that the token does not allow, and emits an event. */
  forbid(id: number, reason: string): void;
  /** Replaces the token of a user, if the new token is valid. Never rejects. */
  renewToken(user: User, token: string): Promise<void>;
}

export class RequestScheduler implements Requester {
  readonly shared: RequestServices;
  readonly output: BrowserOutput;
  readonly #session: RequestOwner;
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

  constructor(session: RequestOwner) {
    this.shared = session.shared;
    this.output = session.output;
    this.#session = session;
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  get isChecking(): boolean {
    return this.#isChecking;
  }

  /** True if `work` has something left to do. */
  get hasWork(): boolean {
    return this.#behind.size > 0 || (this.#waiting.length > 0 && !this.#isChecking);
  }

  get openCount(): number {
    return this.#open.size;
  }

  isOpen(id: number): boolean {
    return this.#open.has(id);
  }

  /** @throws RangeError if the browser breaks the protocol */
  add(request: Waiting): void {
    if (this.#waiting.push(request) > 2 * REQUEST_WINDOW) throw new RangeError("it has too many requests");
    this.#heldBytes += sizeOf(request);
    this.wake();
  }

  /**
   * Starts the waiting requests, and lets subscriptions and watches catch up, as far as the user's limits allow.
   *
   * @throws RangeError if the browser breaks the protocol
   */
  work(): void {
    while (!this.#isChecking && this.#startNext());
    for (const request of this.#behind) {
      if (!this.output.canCatchUp) break;
      if (!request.isWatch || this.#canUse("reads")) request.catchUp();
    }
  }

  /** Starts no request until a check has finished. */
  async waitFor(checking: Promise<void>): Promise<void> {
    this.#isChecking = true;
    await checking;
    this.#isChecking = false;
    this.wake();
  }

  setConsumed(id: number, consumed: number): void {
    const request = this.#open.get(id);
    if (request instanceof BrowserCall) request.call.setConsumed(consumed);
  }

  end(id: number): void {
    const open = this.#open.get(id);
    open?.end();
    const index = open ? -1 : this.#waiting.findIndex((other) => other.type !== "token" && other.id === id);
    const request = this.#waiting[index];
    // An earlier attempt of a call might run, so the executor has to cancel it.
    if (request?.type === "call") this.#waiting[index] = { ...request, isCancelled: true, isStreaming: false };
    else if (request !== undefined) this.#heldBytes -= sizeOf(this.#waiting.splice(index, 1)[0] ?? request);
  }

  /** Any large result can be what the browser loads in `onGap`. The result of `load` belongs to its own actor. */
  tolerate({ id, value }: Extract<ToBrowser, { type: "result" }>): void {
    const call = this.#open.get(id);
    const name = call instanceof BrowserCall && call.isLoad ? call.access[1] : null;
    for (const other of this.#open.values()) {
      if (other instanceof Following && (name === null || name === other.access[1])) other.tolerate(value.length);
    }
  }

  /** Ends the requests that a new token does not allow, and the calls of another user. */
  applyToken(user: User, isOtherUser: boolean): void {
    for (const [id, request] of [...this.#open].reverse()) {
      const reason = findDenial(user, ...request.access);
      if (request instanceof BrowserCall && isOtherUser) {
        request.leave();
        this.#open.delete(id);
      } else if (reason !== null) request.deny(encodeFailure(new ConclaveError("FORBIDDEN", reason), true));
      else if (request instanceof Following && isOtherUser) request.changeUser();
    }
  }

  /** Ends all requests without a message, because the connection has closed. */
  clear(): void {
    // Begins with the newest request, because the end of a call can send the next one.
    for (const request of [...this.#open.values()].reverse()) request.leave();
    this.#open.clear();
    this.#waiting = [];
  }

  // The members of `Requester`, which the open requests use.

  get subject(): string | null {
    return this.#session.subject;
  }

  get tab(): string | null {
    return this.#session.tab;
  }

  send(message: ToBrowser): void {
    this.#session.send(message);
  }

  wake(): void {
    this.#session.wake();
  }

  setBehind(request: Following, isBehind: boolean): void {
    if (isBehind) this.#behind.add(request);
    else this.#behind.delete(request);
    if (isBehind) this.wake();
  }

  setJoining(request: OpenRequest, isJoining: boolean): void {
    if (isJoining) this.#joining.add(request);
    else if (this.#joining.delete(request) && this.#waiting.length > 0) this.wake();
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

  addBytes(bytes: number, fixedMs = REQUEST_MS): void {
    const { subject } = this;
    if (subject !== null) this.shared.work.add(subject, fixedMs + bytes / HANDLED_BYTES_PER_MS);
  }

  remove(id: number): void {
    this.#open.delete(id);
  }

  /** Starts the first waiting request. Returns false if it has to wait. */
  #startNext(): boolean {
    const [request] = this.#waiting;
    const { user } = this.#session;
    if (request === undefined || user === null || !this.#canStart(request)) return false;
    if (request.type !== "token" && this.#checked !== request && this.#needsActorTypes(user, request)) {
      this.#checked = request;
      this.addBytes(0);
      void this.waitFor(this.shared.actorTypes.read());
      return false;
    }
    this.#waiting.shift();
    this.#checked = null;
    this.#heldBytes -= sizeOf(request);
    this.addBytes(sizeOf(request), request.type === "call" ? ATTEMPT_MS : REQUEST_MS);
    if (request.type === "token") void this.waitFor(this.#session.renewToken(user, request.token));
    else this.#start(user, request);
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
      this.#session.forbid(id, reason);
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
}

function sizeOf(request: Waiting): number {
  let bytes = WAITING_BYTES;
  for (const field of Object.values(request)) bytes += (field as { length?: number }).length ?? 0;
  return bytes;
}
