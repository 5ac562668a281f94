/**
 * The queue through which every request of a client is sent. It sends requests in order, finds a node for them, retries
 * with back-off, and tracks whether a request might have taken effect. The creator of a queue only supplies the
 * function that sends a batch.
 *
 * A `Request` lives as long as the user's call, and has its deadline. An `Attempt` is one message with a batch of
 * requests. If an attempt fails, its requests go into a new attempt. A *round* tries each possible node once.
 */

import { Alarm } from "../base/async/alarm.ts";
import { runSoon } from "../base/async/clock.ts";
import { isNodeFault, isRetryable, mayHaveEffect, RetryBackoff } from "../base/async/retry.ts";
import { List, type ListNode } from "../base/collections/short-lived.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { ConclaveError, hasCode, retryAfterMs } from "../base/errors.ts";
import { MAX_CLIENT_BATCH_BYTES, MAX_CLIENT_WINDOW_BYTES } from "../base/limits.ts";
import type { AskOptions } from "../transport/actor-system/index.ts";
import { type NodeRequest, RESPONSE_TYPES, type ResponseTo } from "../transport/protocol/node.ts";
import { type CallStart, OpenCall } from "./call.ts";
import { describeTransfer, invalidResponse, timeoutError, toConclaveError, unknownOutcome } from "./errors.ts";
import type { ConnectedLeader, LeaderTracker, NodeRef } from "./leader-tracker.ts";

/** The node that gets a request. With `any`, the nodes are tried one after the other, beginning with the leader. */
type Destination = "leader" | "any" | { readonly id: string } | { readonly url: string };

export interface RequestKind {
  /** True if the request may be sent again even after an attempt that might have taken effect. */
  readonly isRepeatable: boolean;
  /** True if the request changes something. Once it might have taken effect, any failure becomes `UNKNOWN_OUTCOME`. */
  readonly isWrite: boolean;
  /** True if an attempt waits for the response of a lost leader until the next leader is connected. */
  readonly waitsForNextLeader?: boolean;
}

/**
 * If a request can go to any node, or if there is another URL to try, its attempt ends after this time of silence (see
 * `AskOptions.timeoutMs`). Other attempts have no timeout: they end with their link, or with a change of the leader.
 */
const NODE_ATTEMPT_MS = 500;

/** A call that is sent to a node. Only its `RequestQueue` changes its fields, except for `isHeld`. */
export class Request<T = never> extends OpenCall<T> {
  readonly kind: RequestKind;
  readonly byteLength: number;
  queue: Pick<RequestQueue<Request>, "expiryError" | "remove" | "schedule" | "transferMs"> | null = null;
  entry: ListNode<Request> | null = null;
  /** The attempt in which the request is currently being sent, or null. */
  attempt: Attempt | null = null;
  /** True if the request is a write, and an earlier attempt might have taken effect. */
  isUncertain = false;
  /** While this is true, neither this request nor a later one of its queue is sent. See `known-version.ts`. */
  isHeld = false;
  /** Set after a batch with this request has failed: the error, and the halved batch size for the retry. */
  split: { readonly error: ConclaveError; readonly maxBatchSize: number } | null = null;

  constructor(start: CallStart<T>, kind: RequestKind, byteLength = 0) {
    super(start);
    this.kind = kind;
    this.byteLength = byteLength;
  }

  /**
   * True if the request is a write, and an earlier or the current attempt might have taken effect, or might still do
   * so.
   */
  get mayHaveEffect(): boolean {
    return this.isUncertain || (this.kind.isWrite && this.attempt?.hasEffect === true);
  }

  override get transferMs(): number {
    return this.queue?.transferMs ?? super.transferMs;
  }

  /** Ends the request with an error. The error becomes `UNKNOWN_OUTCOME` if the request might have taken effect. */
  cancel(reason: ConclaveError | "expired"): void {
    if (this.hasEnded || this.queue === null) return;
    const error = reason === "expired" ? this.queue.expiryError(this.timeoutMs) : reason;
    this.reject(this.mayHaveEffect ? unknownOutcome(error.message, error) : error);
  }

  protected onEnd(): void {
    this.queue?.remove(this);
  }
}

/**
 * One message with a batch of requests, to one node. It is aborted as soon as no request waits for its response. To send
 * the message to another actor of that node, pass the attempt as the options of `ActorRef.ask`.
 */
export class Attempt implements AskOptions {
  readonly url: string;
  /** The connected leader if the attempt goes to it, and otherwise null. */
  readonly leader: ConnectedLeader | null;
  readonly timeoutMs: number;
  readonly onOpen = (sent: { abort(): void }): void => {
    this.#sent = sent;
  };
  readonly batch: readonly Request[];
  /** The number of requests in the batch that still wait for the response. */
  waiting: number;
  /**
   * False if the message can't execute the requests, because it only opens a session for them. Losing such a message
   * causes no `UNKNOWN_OUTCOME`.
   */
  hasEffect = true;
  entry: ListNode<Attempt> | null = null;
  releaseLink: (() => void) | null = null;
  #sent: { abort(): void } | null = null;
  readonly #node: NodeRef;

  constructor(tracker: LeaderTracker, url: string, timeoutMs: number, batch: readonly Request[]) {
    this.url = url;
    this.leader = tracker.leader?.url === url ? tracker.leader : null;
    this.#node = tracker.node(url);
    this.batch = batch;
    this.waiting = batch.length;
    this.timeoutMs = timeoutMs;
  }

  /** True once no request waits for the response. */
  get hasEnded(): boolean {
    return this.waiting === 0;
  }

  /** Sends a message to the node, and returns its response. Rejects with `ABORTED` if the attempt ends before that. */
  ask<Message extends NodeRequest>(message: Message, timeoutMs = this.timeoutMs): Promise<ResponseTo<Message>> {
    return this.#ask(message, { timeoutMs, onOpen: this.onOpen });
  }

  /** Like `ask`, but receives the response even after the attempt has ended. */
  askWithoutAbort<Message extends NodeRequest>(
    message: Message,
    timeoutMs = this.timeoutMs,
  ): Promise<ResponseTo<Message>> {
    return this.#ask(message, { timeoutMs });
  }

  end(): void {
    this.waiting = 0;
    this.#sent?.abort();
    this.releaseLink?.();
  }

  async #ask<Message extends NodeRequest>(message: Message, options: AskOptions): Promise<ResponseTo<Message>> {
    try {
      const response = await this.#node.ask(message, options);
      if (response.type === RESPONSE_TYPES[message.type]) return response as ResponseTo<Message>;
      throw invalidResponse();
    } catch (error) {
      // `CLOSED` can only be about the node here, because a closing client ends its attempts first.
      throw hasCode(error, "CLOSED") ? new ConclaveError("UNREACHABLE", error.message) : error;
    }
  }
}

export interface RouteOptions {
  readonly to: Destination;
  /** With `any`: returns the URL of the node that is tried first. */
  readonly preferred?: () => string | null;
  /** If true, a permanent error that is one node's fault fails the request only after all nodes have been tried. */
  readonly asksAllNodes?: boolean;
  /** After this many failures, a request ends with the most recent error. */
  readonly maxFailures?: number;
  /** True if the leader responds only when something happens, so that a long silence does not mean that it hangs. */
  readonly staysOpen?: boolean;
}

export interface RequestQueueOptions<R> extends RouteOptions {
  /** The maximum number of requests in one attempt. Default 1. */
  readonly maxBatchSize?: number;
  /** The maximum number of open attempts. By default there is no limit. */
  readonly maxWindow?: number;
  /** Returns true to add a request to the batch. False means that it has to wait, or needs a batch of its own. */
  admit?(request: R, batch: readonly R[], batchBytes: number): boolean;
  /** Sends a batch, and resolves or rejects its requests. Requests that are still open afterwards are sent again. */
  send(attempt: Attempt, batch: readonly R[]): Promise<void>;
}

/** The parts of a client that all its queues share. */
export interface QueueContext {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  /** The queues that have open requests. */
  readonly active: List<RequestQueue<Request>>;
}

export class RequestQueue<R extends Request> {
  readonly #context: QueueContext;
  readonly #options: RequestQueueOptions<R>;
  /** All open requests, the oldest first. */
  readonly #requests = new List<R>();
  /** The next request to consider for sending. All earlier requests are already in attempts. */
  #next: ListNode<R> | null = null;
  readonly #attempts = new List<Attempt>();
  #sentBytes = 0;
  #entry: ListNode<RequestQueue<Request>> | null = null;
  #isScheduled = false;
  readonly #alarm: Alarm;
  #backoff: RetryBackoff;
  /** The leader for which `#backoff` counts. A new leader ends the back-off. */
  #leader: ConnectedLeader | null = null;
  /** The errors of the nodes that have failed in the current round, by URL. */
  #round = new Map<string, ConclaveError>();
  #lastErrors: readonly ConclaveError[] = [];
  #failures = 0;

  constructor(context: QueueContext, options: RequestQueueOptions<R>) {
    this.#context = context;
    this.#options = options;
    this.#alarm = new Alarm(context.environment.clock, () => this.#send());
    this.#backoff = new RetryBackoff(context.environment);
  }

  /** The open requests, the oldest first. */
  get requests(): Pick<List<R>, "first" | typeof Symbol.iterator> {
    return this.#requests;
  }

  /** The open attempts, the oldest first. */
  get attempts(): Iterable<Attempt> {
    return this.#attempts;
  }

  /** The errors that caused the most recent back-off. Empty once a node has responded. */
  get lastErrors(): readonly ConclaveError[] {
    return this.#lastErrors;
  }

  /** The time at which the oldest request to the leader has started; infinite if there is none. */
  get openSinceMs(): number {
    const { leaderTracker, environment } = this.#context;
    // An open wait never counts as hanging. While it has no leader, it keeps the client from counting as idle.
    if (this.#options.staysOpen) return leaderTracker.leader ? Number.POSITIVE_INFINITY : environment.clock.nowMs();
    return (this.#options.to === "leader" ? this.#requests.first?.startMs : null) ?? Number.POSITIVE_INFINITY;
  }

  /**
   * The last time at which a slow transfer for these requests made progress. Retries after a rejection do not count,
   * because they might never end.
   */
  get transferMs(): number {
    const { leaderTracker } = this.#context;
    if (!this.#lastErrors.every(isNodeFault)) return leaderTracker.replicatingMs;
    return Math.max(leaderTracker.replicatingMs, leaderTracker.getTransferMs(this.#attempts.first?.url));
  }

  add(request: R): R {
    if (this.#entry === null) {
      this.#entry = this.#context.active.add(this);
      this.#forgetErrors();
    }
    const entry = this.#requests.add(request);
    request.queue = this;
    request.entry = entry;
    this.#next ??= entry;
    this.#backoff.reset(); // A new request gets a fresh back-off, so that earlier failures do not use up its timeout.
    this.schedule();
    return request;
  }

  /** Sends at the end of the current tick, so that the requests of one tick share messages. */
  schedule(): void {
    if (this.#isScheduled || this.#next === null) return;
    this.#isScheduled = true;
    runSoon(() => {
      this.#isScheduled = false;
      this.#send();
    });
  }

  cancelAll(error: ConclaveError): void {
    for (const request of [...this.#requests]) request.cancel(error);
  }

  /** Removes a request that has ended. Also aborts its attempt, if no other request waits for that attempt. */
  remove({ entry, attempt }: Request): void {
    if (entry === this.#next) this.#next = this.#next?.after ?? null;
    this.#requests.remove(entry as ListNode<R>);
    if (attempt !== null && --attempt.waiting === 0) this.#close(attempt);
    this.schedule();
    if (this.#requests.size > 0 || this.#entry === null) return;
    this.#context.active.remove(this.#entry);
    this.#entry = null;
    this.#alarm.cancel();
  }

  /** Ends an attempt, and puts its open requests back to be sent again. Returns those requests. */
  recall(attempt: Attempt, isUncertain: boolean): readonly Request[] {
    const open = attempt.batch.filter((request) => request.attempt === attempt && !request.hasEnded);
    for (const request of open) {
      request.attempt = null;
      request.isUncertain ||= isUncertain && attempt.hasEffect && request.kind.isWrite;
    }
    this.#close(attempt);
    this.#next = this.#requests.firstNode;
    this.schedule();
    return open;
  }

  /**
   * Takes back the attempts that were sent to a former leader, which might never respond, so that the next leader gets
   * them. Requests that can't be repeated, or that are meant for a specific node, keep waiting for their responses.
   */
  handleLeaderChange(leader: ConnectedLeader | null): void {
    const { to } = this.#options;
    if (to === "leader" && leader === null) this.#lastErrors = [];
    const canRecall = ({ kind }: Request): boolean =>
      kind.isRepeatable && !(leader === null && kind.waitsForNextLeader);
    for (const attempt of to === "leader" || (to === "any" && leader !== null) ? [...this.#attempts] : []) {
      const isReplaced = attempt.leader !== null && attempt.url !== leader?.url;
      if (isReplaced && attempt.batch.every(canRecall)) this.recall(attempt, true);
    }
    this.schedule();
  }

  #send(): void {
    if (this.#next === null) return;
    const { leaderTracker, environment } = this.#context;
    const { to } = this.#options;
    const leader = to === "leader" ? leaderTracker.connect() : leaderTracker.leader;
    if (to === "leader" && leader === null) return;
    if (leader !== null && leader !== this.#leader) {
      this.#leader = leader;
      this.#backoff = new RetryBackoff(environment);
      this.#round.clear();
    }
    const { remainingMs } = this.#backoff;
    if (remainingMs > 0) {
      this.#alarm.setFor(environment.clock.nowMs() + remainingMs);
      return;
    }
    const [url, other] = this.#findUrls();
    if (url === undefined) {
      this.#endRound();
      return;
    }
    const timeoutMs = to === "any" || other !== undefined ? NODE_ATTEMPT_MS : Number.POSITIVE_INFINITY;
    for (let batch = this.#nextBatch(); batch.length > 0; batch = this.#nextBatch()) this.#start(url, timeoutMs, batch);
  }

  /** The URLs that are still to be tried in this round. */
  #findUrls(): readonly string[] {
    const { leaderTracker } = this.#context;
    const { to } = this.#options;
    if (to === "leader") return leaderTracker.leader === null ? [] : [leaderTracker.leader.url];
    const all = to === "any" ? leaderTracker.candidates : "id" in to ? leaderTracker.urlsOf(to.id) : [to.url];
    const urls = all.filter((url) => !this.#round.has(url));
    const preferred = this.#options.preferred?.();
    return preferred != null && urls.includes(preferred) ? [preferred] : urls;
  }

  #nextBatch(): R[] {
    const { admit, maxWindow = Number.POSITIVE_INFINITY } = this.#options;
    const batch: R[] = [];
    if (this.#attempts.size >= maxWindow || this.#sentBytes >= MAX_CLIENT_WINDOW_BYTES) return batch;
    let maxBatchSize = this.#options.maxBatchSize ?? 1;
    let bytes = 0;
    for (; this.#next !== null; this.#next = this.#next.after) {
      const request = this.#next.item;
      if (request.attempt !== null) continue;
      if (request.isHeld) break;
      if (request.split !== null) {
        maxBatchSize = Math.min(maxBatchSize, request.split.maxBatchSize);
        // After a response was too large, sends one batch at a time, so that the responses do not fill the link.
        if (this.#attempts.size > 0 && hasCode(request.split.error, "RESPONSE_TOO_LARGE")) break;
      }
      const isTooLarge = batch.length > 0 && bytes + request.byteLength > MAX_CLIENT_BATCH_BYTES;
      if (batch.length >= maxBatchSize || isTooLarge || admit?.(request, batch, bytes) === false) break;
      batch.push(request);
      bytes += request.byteLength;
    }
    return batch;
  }

  #start(url: string, timeoutMs: number, batch: readonly R[]): void {
    const { leaderTracker } = this.#context;
    const isRepeatable = batch.every(({ kind }) => kind.isRepeatable);
    const attempt = new Attempt(leaderTracker, url, isRepeatable ? timeoutMs : Number.POSITIVE_INFINITY, batch);
    // A repeatable request to the leader needs no `holdLink`, because the tracker keeps that connection open while the
    // node leads.
    if (this.#options.to !== "leader" || !isRepeatable) attempt.releaseLink = leaderTracker.holdLink(url);
    attempt.entry = this.#attempts.add(attempt);
    for (const request of batch) {
      request.attempt = attempt;
      this.#sentBytes += request.byteLength;
    }
    this.#options.send(attempt, batch).then(
      () => this.#handleResponse(attempt),
      (error: unknown) => this.#handleError(attempt, toConclaveError(error)),
    );
  }

  #close(attempt: Attempt): void {
    if (attempt.entry === null || !this.#attempts.remove(attempt.entry)) return;
    for (const { byteLength } of attempt.batch) this.#sentBytes -= byteLength;
    attempt.end();
  }

  #handleResponse(attempt: Attempt): void {
    this.#backoff.reset();
    this.#forgetErrors();
    if (attempt.hasEnded) return;
    this.recall(attempt, false);
    this.#backoff.fail(null);
  }

  #handleError(attempt: Attempt, error: ConclaveError): void {
    if (attempt.hasEnded) return;
    const { to, asksAllNodes = false, maxFailures = Number.POSITIVE_INFINITY } = this.#options;
    const open = this.recall(attempt, mayHaveEffect(error));
    if (!isRetryable(error) && !(asksAllNodes && isNodeFault(error))) {
      // Any request in the batch might be the cause, so retries with halved batches until the failing request is alone.
      const split = attempt.batch.length === 1 ? null : { error, maxBatchSize: Math.ceil(attempt.batch.length / 2) };
      for (const request of open) {
        if (split === null) request.cancel(error);
        else request.split = split;
      }
      return;
    }
    const isLast = ++this.#failures >= maxFailures;
    for (const request of open)
      if (isLast || (request.isUncertain && !request.kind.isRepeatable)) request.cancel(error);
    if (to !== "leader") {
      // Ignores the late failure of an attempt from the previous round, so that the next round still tries this node.
      if (this.#backoff.remainingMs === 0) this.#round.set(attempt.url, error);
    } else if (attempt.leader === this.#leader) {
      if (attempt.leader !== null && isNodeFault(error)) this.#context.leaderTracker.suspect(attempt.leader);
      this.#lastErrors = [error];
      this.#backoff.fail(error);
    }
  }

  /** Starts a back-off after all nodes have failed. If the nodes have asked for delays, the shortest delay applies. */
  #endRound(): void {
    const errors = [...this.#round.values()];
    const [soonest] = errors.toSorted((a, b) => (retryAfterMs(a) ?? 0) - (retryAfterMs(b) ?? 0));
    this.#round = new Map();
    this.#lastErrors = errors;
    this.#backoff.fail(soonest);
    this.schedule();
    if (soonest !== undefined && !errors.some(isRetryable)) this.cancelAll(soonest);
  }

  #forgetErrors(): void {
    if (this.#round.size > 0) this.#round.clear();
    if (this.#lastErrors.length > 0 && this.#backoff.remainingMs === 0) this.#lastErrors = [];
  }

  /**
   * Returns the error for a request whose deadline has passed: the most recent meaningful rejection, or else a timeout.
   */
  expiryError(timeoutMs: number): ConclaveError {
    const { leaderTracker, environment } = this.#context;
    const { to } = this.#options;
    const rejection = [...this.#lastErrors, ...this.#round.values()].findLast(
      (error) => !isNodeFault(error) || !isRetryable(error),
    );
    if (rejection !== undefined) return leaderTracker.explainRejection(rejection);
    const transfer = describeTransfer(this.transferMs, environment.clock.nowMs());
    if (transfer !== null) return new ConclaveError("TIMEOUT", `${timeoutError(timeoutMs).message} ${transfer}`);
    return typeof to === "object" && "url" in to ? timeoutError(timeoutMs) : leaderTracker.timeoutError(timeoutMs);
  }
}
