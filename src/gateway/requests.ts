/**
 * Carries out the requests of a browser with the client of this process. The browser's token has allowed each of them.
 */

import { isRetryable, retryUntilAvailable } from "../base/async/retry.ts";
import { NO_BYTES } from "../base/codec/bytes.ts";
import { encodeValue } from "../base/codec/value-codec.ts";
import { ConclaveError, type ErrorCode, hasCode, invalidArgument, messageOf } from "../base/errors.ts";
import { MAX_TOPIC_LENGTH } from "../base/limits.ts";
import { warn } from "../base/warning.ts";
import { OWN_REQUEST } from "../client/call.ts";
import { ATTEMPTS_PER_REPETITION, type ForwardedCall } from "../features/actors/caller/user-call.ts";
import type { ActorResponse } from "../features/actors/messages.ts";
import type { GatewayContext } from "../features/client.ts";
import { MAX_LIST_LIMIT } from "../features/key-value/commands.ts";
import { lengthOf } from "../features/key-value/values.ts";
import { Rejection } from "../machine/typed/definition.ts";
import { type Action, findDenial, type User } from "../security/tokens.ts";
import type { ActorTypes } from "./actor-types.ts";
import type { BrowserOutput, ItemSource } from "./browser-output.ts";
import type { ClusterView } from "./cluster-view.ts";
import type { FeedFollower, FeedKind, Feeds, FeedValue } from "./feeds.ts";
import type { Failure, FromBrowser, ToBrowser } from "./protocol.ts";
import { reportBytesOf, type UserReports } from "./user-reports.ts";

export type BrowserRequest = Extract<FromBrowser, { type: "get" | "list" | "watch" | "subscribe" | "call" }>;
export type CallRequest = Extract<BrowserRequest, { type: "call" }>;
export type Resource = "requests" | "requestBytes" | "reads" | "subscriptions" | "reportBytes";

/** The services through which a gateway reaches the cluster. */
export interface Services {
  readonly context: GatewayContext;
  readonly cluster: ClusterView;
  readonly feeds: Feeds;
  readonly users: UserReports;
  readonly actorTypes: ActorTypes;
}

/** The parts of a browser that its requests need. */
export interface Requester {
  readonly shared: Services;
  /** Null until the gateway has accepted a token. */
  readonly subject: string | null;
  /** The name of the browser in its volatile messages; null until it has sent one. */
  readonly tab: string | null;
  readonly output: Pick<BrowserOutput, "canCatchUp" | "addItem" | "addVolatile">;
  send(message: ToBrowser): void;
  /** Sends soon what was added to `output`. */
  wake(): void;
  /** Asks for a call of `catchUp` as soon as the browser can catch up, and its limits allow it. */
  setBehind(request: Following, isBehind: boolean): void;
  /** While a subscription is joining, the browser's calls to its actor wait. */
  setJoining(request: OpenRequest, isJoining: boolean): void;
  /** Counts memory toward the buffers of the browser, until the result is called. */
  hold(bytes: number): () => void;
  /** Counts a resource toward the user's limits, until the result is called. */
  use(resource: Resource, amount?: number): () => void;
  /** Counts the size of a response toward the user's rate. */
  addBytes(bytes: number): void;
  remove(id: number): void;
}

export interface OpenRequest {
  readonly access: Access;
  /** Handles the browser's message `end`. */
  end(): void;
  /** Ends the request without a message, because its connection has ended. */
  leave(): void;
  /** Ends the request, because a new token does not allow it. */
  deny(failure: Uint8Array): void;
}

export type Access = readonly [action: Action, name: string];

/** Whether a call is from a user who can only subscribe to its actor. */
export const isFromViewer = (user: User, { name }: CallRequest): boolean =>
  findDenial(user, "callActor", name) !== null && findDenial(user, "subscribeToActor", name) === null;

export function accessOf(user: User, request: BrowserRequest): Access {
  if (request.type === "get") return ["readKey", request.key];
  if (request.type === "call") return [isFromViewer(user, request) ? "subscribeToActor" : "callActor", request.name];
  if (request.type === "watch" && request.isExact) return ["readKey", request.prefix];
  if (request.type !== "subscribe") return ["readPrefix", request.prefix];
  return [request.isActor ? "subscribeToActor" : "subscribeToTopic", request.name];
}

/** Returns true for `TYPE/ID`. The processes of a program use other names among themselves. */
export const isActorName = (name: string): boolean =>
  /^[A-Za-z][\w-]{0,62}\/./s.test(name) && name.length <= MAX_TOPIC_LENGTH;

const MAX_CONVERSATION_LENGTH = 64;
/** No limit counts the memory of the prefix that a watch and its feed keep. */
const MAX_PREFIX_LENGTH = 1_024;
/** The memory of a call, besides its arguments and its result. */
const CALL_BYTES = 2 * 1024;
const SMALL_ARGUMENT_BYTES = 8 * 1024;

/** Small arguments do not count as `requestBytes`, so that a user's large calls do not delay them. */
export const requestBytesOf = (args: Uint8Array): number => (args.length > SMALL_ARGUMENT_BYTES ? args.length : 0);

/** @throws ConclaveError `INVALID_ARGUMENT`, `TOO_LARGE`, `BUSY` */
export function startRequest(browser: Requester, user: User, request: BrowserRequest): OpenRequest {
  const { client } = browser.shared.context;
  const access = accessOf(user, request);
  const [action, name] = access;
  if (action.endsWith("Actor") && !isActorName(name)) {
    throw invalidArgument(`An actor needs a type and an id, with at most ${MAX_TOPIC_LENGTH} characters together.`);
  }
  if (request.type === "watch" && name.length > MAX_PREFIX_LENGTH) {
    throw new ConclaveError("TOO_LARGE", `The prefix of a watch can have at most ${MAX_PREFIX_LENGTH} characters.`);
  }
  if (request.type === "call") return new BrowserCall(browser, user, request);
  if (request.type === "watch") return new Following(browser, request.id, request.isExact ? "key" : "prefix", access);
  if (request.type === "subscribe")
    return new Following(browser, request.id, request.isActor ? "actor" : "topic", access);
  const { id } = request;
  const stop = read(
    browser,
    (signal): Promise<unknown> =>
      request.type === "get"
        ? client.store.get(name, { ...OWN_REQUEST, signal })
        : client.store.list(name, { ...OWN_REQUEST, limit: request.limit, after: request.after, signal }),
    (outcome) => {
      browser.remove(id);
      browser.send({ id, ...outcome });
    },
  );
  const end = (): void => {
    stop();
    browser.remove(id);
  };
  const deny = (value: Uint8Array): void => {
    end();
    browser.send({ type: "failed", id, value });
  };
  return { access, end, leave: stop, deny };
}

type Outcome = { readonly type: "result" | "failed"; readonly value: Uint8Array };

/** Reads from the cluster until it responds. Returns a function after which `onOutcome` is not called. */
function read(
  browser: Requester,
  query: (signal: AbortSignal) => Promise<unknown>,
  onOutcome: (outcome: Outcome) => void,
) {
  const { context, cluster } = browser.shared;
  const release = browser.use("reads");
  // Stopping does not abort a query that was sent, so that a browser can't avoid its limits by cancelling.
  const stopping = new AbortController();
  const run = async (): Promise<Outcome> => {
    const value = encodeValue(
      await retryUntilAvailable(context.environment, () => query(context.closed), stopping.signal),
    );
    browser.addBytes(value.length);
    return { type: "result", value };
  };
  void run()
    .catch((error): Outcome => ({ type: "failed", value: encodeFailure(error) }))
    .then(async (outcome) => {
      await cluster.refresh(); // The token might have been revoked before the value was written.
      release();
      if (!stopping.signal.aborted) onOutcome(outcome);
    });
  return (): void => stopping.abort();
}

/** A subscription or a watch. After each gap it opens again, and a watch then reads all its entries. */
export class Following implements OpenRequest, FeedFollower {
  readonly access: Access;
  readonly isWatch: boolean;
  readonly onlyKey: string | null;
  readonly #browser: Requester;
  readonly #id: number;
  readonly #stop: (() => void)[] = [];
  readonly #isActor: boolean;
  /** Removes the browser's user from the actor's users. Null until the feed of an actor is active. */
  #withdraw: (() => void) | null = null;
  /** `open` has the revision of a watch's entries. `reading` collects the changes that arrive before its entries. */
  #phase:
    | { readonly type: "starting" | "behind" | "ended" }
    | { readonly type: "reading"; readonly changes: FeedValue[]; stop(): void }
    | ({ readonly type: "open"; readonly revision: number } & ItemSource) = { type: "starting" };

  /** @throws ConclaveError `BUSY` */
  constructor(browser: Requester, id: number, kind: FeedKind, access: Access) {
    this.access = access;
    this.isWatch = kind === "key" || kind === "prefix";
    this.onlyKey = kind === "key" ? access[1] : null;
    this.#browser = browser;
    this.#id = id;
    this.#isActor = kind === "actor";
    this.#stop.push(browser.shared.feeds.follow(kind, access[1], this), browser.use("subscriptions"));
    if (!this.#isActor) return;
    this.#stop.push(browser.use("reportBytes", reportBytesOf(access[1], browser.subject ?? "")));
    browser.setJoining(this, true);
  }

  get subject(): string | null {
    return this.#browser.subject;
  }

  /**
   * Called when a new token has given the browser another user. The browser gets a gap, so that it loads that user's
   * data.
   */
  changeUser(): void {
    if (this.#withdraw === null) return;
    this.#report();
    this.onActive();
  }

  /** The browser's calls wait for the report, so that the actor's `onJoin` runs before them. */
  #report(): void {
    const browser = this.#browser;
    this.#withdraw?.();
    browser.setJoining(this, true);
    const withdraw = browser.shared.users.add(this.access[1], browser.subject ?? "", () => {
      if (this.#withdraw === withdraw) browser.setJoining(this, false);
    });
    this.#withdraw = withdraw;
  }

  onActive(): void {
    // The report waits for the feed, so that the browser gets the broadcasts of its user's own `onJoin`.
    if (this.#isActor && this.#withdraw === null) this.#report();
    if (this.#phase.type === "reading") this.#phase.stop();
    this.#phase = { type: "behind" };
    this.#browser.setBehind(this, true);
  }

  onValue(value: FeedValue): void {
    const browser = this.#browser;
    if (!this.isWatch && this.#phase.type === "behind" && browser.output.canCatchUp) this.catchUp();
    const phase = this.#phase;
    if (phase.type === "reading") phase.changes.push(value);
    if (phase.type !== "open" || (this.isWatch && value.revision <= phase.revision)) return;
    browser.output.addItem({ type: "item", id: this.#id, value: value.bytes }, value.userCount, phase);
    browser.wake();
  }

  onVolatile(value: Uint8Array, tab: string): void {
    if (this.#phase.type !== "open" || tab === this.#browser.tab) return;
    if (this.#browser.output.addVolatile({ type: "volatile", id: this.#id, value })) this.#browser.wake();
  }

  /** See `ItemSource.toleratedBytes`. */
  tolerate(bytes: number): void {
    if (this.#phase.type === "open") this.#phase.toleratedBytes = Math.max(this.#phase.toleratedBytes, bytes);
  }

  onError(error: unknown): void {
    this.deny(encodeFailure(error));
  }

  deny(value: Uint8Array): void {
    this.end();
    this.#browser.send({ type: "failed", id: this.#id, value });
  }

  catchUp(): void {
    this.#browser.setBehind(this, false);
    if (this.isWatch) this.#readEntries();
    else this.#open(NO_BYTES, 0);
  }

  #readEntries(): void {
    const changes: FeedValue[] = [];
    let revision = 0;
    const list = async (signal: AbortSignal) => {
      const { client } = this.#browser.shared.context;
      // One key is read with `list` too, because `get` does not return the revision of the store.
      const limit = this.onlyKey === null ? MAX_LIST_LIMIT : 1;
      const page = await client.store.list(this.access[1], { ...OWN_REQUEST, limit, signal });
      ({ revision } = page);
      const isWanted = this.onlyKey === null ? !page.more : page.entries[0]?.key === this.onlyKey;
      if (isWanted) return { entries: page.entries, revision };
      this.#browser.addBytes(page.entries.reduce((bytes, { key, value }) => bytes + key.length + lengthOf(value), 0));
      if (this.onlyKey !== null) return { entries: [], revision };
      throw new ConclaveError("TOO_LARGE", "A page can watch at most 10,000 keys with 2 MiB. Watch a longer prefix.");
    };
    const stop = read(this.#browser, list, ({ type, value }) => {
      if (type === "failed") return this.deny(value);
      this.#open(value, revision, changes);
    });
    this.#phase = { type: "reading", changes, stop };
  }

  end(): void {
    this.leave();
    this.#browser.remove(this.#id);
  }

  leave(): void {
    if (this.#phase.type === "reading") this.#phase.stop();
    this.#phase = { type: "ended" };
    this.#browser.setBehind(this, false);
    this.#browser.setJoining(this, false);
    this.#withdraw?.();
    for (const stop of this.#stop.splice(0)) stop();
  }

  #open(value: Uint8Array, revision: number, changes: readonly FeedValue[] = []): void {
    const hasEnded = (): boolean => this.#phase !== phase;
    const source = { heldBytes: 0, toleratedBytes: value.length, hasEnded, skip: () => this.onActive() };
    const phase = { type: "open" as const, revision, ...source };
    this.#phase = phase;
    this.#browser.send({ type: "opened", id: this.#id, value });
    for (const change of changes) this.onValue(change);
  }
}

/**
 * The call of an actor. After its outcome, it stays open and counts toward its user, until the browser says that it
 * will not repeat it.
 */
export class BrowserCall implements OpenRequest {
  readonly access: Access;
  readonly call: ForwardedCall;
  readonly isLoad: boolean;
  readonly #browser: Requester;
  readonly #id: number;
  readonly #releaseRequest: () => void;
  /** The memory counts as `requestBytes` until the outcome, and then toward the buffers of the browser. */
  #releaseBytes: () => void;
  readonly #argumentBytes: number;
  #isStreaming = false;
  #hasOutcome = false;

  /** @throws ConclaveError `INVALID_ARGUMENT` */
  constructor(browser: Requester, user: User, request: CallRequest) {
    const { id, value: args, conversation, method, repetition } = request;
    const isValid = conversation.length <= MAX_CONVERSATION_LENGTH && repetition < ATTEMPTS_PER_REPETITION;
    if (!isValid || method.length > MAX_TOPIC_LENGTH) throw invalidArgument("The name of the call is too long.");
    this.access = accessOf(user, request);
    this.#browser = browser;
    this.#id = id;
    this.isLoad = request.isLoad;
    this.#argumentBytes = args.length;
    this.#releaseRequest = browser.use("requests");
    this.#releaseBytes = browser.use("requestBytes", requestBytesOf(args));
    this.call = browser.shared.context.forward(
      { ...request, user, browser, number: id, args, isViewer: this.access[0] !== "callActor" },
      {
        onStream: () => {
          this.#isStreaming = true;
          browser.send({ type: "opened", id, value: NO_BYTES });
        },
        onItem: (value) => browser.send({ type: "item", id, value }),
        onEnd: (error) => this.#finish(error === null ? "result" : "failed", error && encodeFailure(error, true)),
        onResponse: (response: ActorResponse | Error) => {
          if (response instanceof Error)
            this.#finish("failed", encodeFailure(response, hasCode(response, ...CALL_CODES)));
          else if (response.type === "done") this.#finish("result", response.result);
          else if (response.type === "failed") this.#finish("failed", encodeValue(response.error));
        },
      },
    );
  }

  end(): void {
    this.call.cancel(true);
    if (!this.#hasOutcome && !this.#isStreaming) return;
    // The browser might have cancelled the call before it knew of the stream, and then waits for an outcome.
    this.#finish("result", null);
    this.leave();
    this.#browser.remove(this.#id);
  }

  /** A call that has no stream is cancelled, and gets its usual outcome. */
  deny(failure: Uint8Array): void {
    if (this.#isStreaming) this.#finish("failed", failure);
    this.call.cancel(false);
  }

  leave(): void {
    this.#hasOutcome = true;
    this.#releaseRequest();
    this.#releaseBytes();
    this.call.leave();
  }

  #finish(type: "result" | "failed", value: Uint8Array | null): void {
    if (this.#hasOutcome) return;
    this.#hasOutcome = true;
    this.#releaseBytes();
    this.#releaseBytes = this.#browser.hold(CALL_BYTES + this.#argumentBytes + (value?.length ?? 0));
    this.#browser.send({ type, id: this.#id, value: value ?? NO_BYTES });
  }
}

/** The errors whose messages mention only the request. Others can name nodes, addresses or files. */
const PUBLIC_CODES: readonly ErrorCode[] = ["INVALID_ARGUMENT", "TOO_LARGE", "ABORTED"];
const CALL_CODES: readonly ErrorCode[] = ["TIMEOUT", "UNKNOWN_OUTCOME"];

const NOT_FOR_SERVER: Failure = { code: "FORBIDDEN", message: "The secret of the server does not allow the request." };
const NOT_NOW: Failure = { code: "BUSY", message: "The server can't carry out the request now." };

/** Returns an error as a browser gets it. */
export function encodeFailure(error: unknown, isPublic = false): Uint8Array {
  const isKnown = error instanceof ConclaveError || error instanceof Rejection;
  if (isKnown && (isPublic || hasCode(error, ...PUBLIC_CODES))) {
    const isRejection = error instanceof Rejection;
    const { code, message, details } = error;
    return encodeValue({ isRejection, code, message, details: isRejection ? details : {} } satisfies Failure);
  }
  if (!isRetryable(error) && !hasCode(error, "CLOSED"))
    warn("page-request-failed", `The request of a page has failed: ${messageOf(error)}`);
  return encodeValue(hasCode(error, "FORBIDDEN") ? NOT_FOR_SERVER : NOT_NOW);
}
