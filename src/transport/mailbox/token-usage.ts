/** Applies the limits of `platform/security/token-limits.ts` to the links of end users, who have access tokens. */

import { busy, type ConclaveError } from "../../platform/errors.ts";
import type { Limits } from "../../platform/limits.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import {
  HANDLED_BYTES_PER_MS,
  intervalMsOf,
  TOKEN_LIMITS,
  TokenLimit,
  TokenRate,
} from "../../platform/security/token-limits.ts";
import type { Link, LinkUsage } from "../link/index.ts";
import type { Answer } from "./answer.ts";

/** The estimated time to handle a request, in addition to the time that is measured. */
const HANDLING_MS = 0.01;
/** The estimated time to receive a message, each of its frames, and its bytes, even if all its requests are rejected. */
const MESSAGE_MS = 0.01;
const FRAME_MS = 0.005;
const SOCKET_BYTES_PER_MS = 256 * 1024;
/** If a subject has to wait for longer than this, even its watches are rejected. */
const OVERDRAWN_MS = 1_000;
/** A subject loses its connections if it keeps sending until it has to wait for longer than this. */
const FLOODING_MS = 5_000;
/** A buffer up to this size is not counted, and a request up to this size is cheap to send again. */
const SMALL_BYTES = 16 * 1024;
const RETRY_MS = 100;
/**
 * The estimated time of all processes for a new connection. Through a gateway, that includes a second handshake, which
 * might use a database. With this time, a subject can connect 10 times a second.
 */
const CONNECTION_MS = 12.5;
/** A subject can't connect if it has to wait for this long. After a pause, that allows 200 connections at once. */
const MAX_CONNECTING_MS = 18_000;

export const FLOODING = "this user has sent too many requests";

type Resource = "connections" | "requests" | "watches" | "requestBytes" | "subscriptions";
type Settings = Pick<Limits, "maxConnections" | "maxWatches" | "maxMessageBytes" | "maxSendBufferBytes">;

const workMsOf = (bytes: number): number => HANDLING_MS + bytes / HANDLED_BYTES_PER_MS;

/** The resources of one process that all tokens use. */
export class TokenPool {
  readonly clock: Clock;
  readonly settings: Settings;
  readonly limits: Readonly<Record<Resource, TokenLimit>>;
  readonly work: TokenRate;
  /** Separate from `work`, because otherwise the retries of rejected requests would leave no time for any request. */
  readonly receiving: TokenRate;
  /** Separate from `receiving`, so that new connections of a subject do not end its open connections. */
  readonly connecting: TokenRate;
  /** The most recently reported `bufferedBytes` of each link that buffers more than `SMALL_BYTES`. */
  readonly #buffers = new Map<TokenUsage, number>();
  #bufferedBytes = 0;

  constructor(clock: Clock, settings: Settings) {
    this.clock = clock;
    this.settings = settings;
    this.work = new TokenRate(clock);
    this.receiving = new TokenRate(clock);
    this.connecting = new TokenRate(clock);
    this.limits = {
      connections: new TokenLimit(TOKEN_LIMITS.connections(settings.maxConnections)),
      watches: new TokenLimit(TOKEN_LIMITS.connections(settings.maxWatches)),
      requests: new TokenLimit(TOKEN_LIMITS.requests),
      requestBytes: new TokenLimit(TOKEN_LIMITS.requestBytes),
      subscriptions: new TokenLimit(TOKEN_LIMITS.subscriptions),
    };
  }

  /** Returns why a subject can't get a connection, or null if there is room for it. */
  findShortage(subject: string): string | null {
    if (this.isFlooding(subject)) return FLOODING;
    if (this.connecting.ownWaitMs(subject) >= MAX_CONNECTING_MS) return "this user has connected too often";
    return this.limits.connections.hasRoom(subject)
      ? null
      : "this user, or all users together, have too many connections";
  }

  /** Whether a subject keeps sending although it has to wait. */
  isFlooding(subject: string): boolean {
    return Math.max(this.receiving.ownWaitMs(subject), this.work.ownWaitMs(subject)) > FLOODING_MS;
  }

  /**
   * Records the buffers of a link. All tokens together can buffer as much as one link of a program. Beyond that, the
   * links with the largest buffers are closed, until a quarter of that room is free.
   */
  updateBuffers(usage: TokenUsage): void {
    const { maxSendBufferBytes } = this.settings;
    this.#measure(usage);
    if (this.#bufferedBytes <= maxSendBufferBytes) return;
    for (const other of this.#buffers.keys()) this.#measure(other);
    for (const [largest] of [...this.#buffers].sort(([, a], [, b]) => b - a)) {
      if (this.#bufferedBytes <= (3 / 4) * maxSendBufferBytes) return;
      largest.evict();
    }
  }

  forgetBuffers(usage: TokenUsage): void {
    this.#bufferedBytes -= this.#buffers.get(usage) ?? 0;
    this.#buffers.delete(usage);
  }

  #measure(usage: TokenUsage): void {
    const bytes = usage.bufferedBytes;
    if (bytes <= SMALL_BYTES || usage.isClosed) this.forgetBuffers(usage);
    else {
      this.#bufferedBytes += bytes - (this.#buffers.get(usage) ?? 0);
      this.#buffers.set(usage, bytes);
    }
  }
}

/** The part of a `TokenPool` that one link uses. When the link closes, all of it is released. */
export class TokenUsage implements LinkUsage {
  readonly pool: TokenPool;
  readonly #subject: string;
  readonly #link: Pick<Link, "bufferedBytes" | "terminate">;
  readonly #held = new Map<Resource, number>();
  #isClosed = false;
  #incompleteBytes = 0;
  /** The time up to which retries of large rejected requests are scheduled. The next retry is scheduled after it. */
  #retriesEndMs = Number.NEGATIVE_INFINITY;

  constructor(pool: TokenPool, subject: string, link: Pick<Link, "bufferedBytes" | "terminate">) {
    this.pool = pool;
    this.#subject = subject;
    this.#link = link;
    this.add("connections", 1);
    pool.connecting.add(subject, CONNECTION_MS);
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** The bytes that wait to be sent, and the received parts of an incomplete message. */
  get bufferedBytes(): number {
    return this.#link.bufferedBytes + this.#incompleteBytes;
  }

  /** The time until the process works for this link again; 0 or less if the link need not wait. */
  get waitMs(): number {
    return Math.max(this.#isCongested ? RETRY_MS : 0, this.pool.work.waitMs(this.#subject));
  }

  /** Whether the link is so far beyond its limits that even accepted requests must be rejected. */
  get isOverdrawn(): boolean {
    return this.#isCongested || this.waitMs > OVERDRAWN_MS;
  }

  get isFlooding(): boolean {
    return this.pool.isFlooding(this.#subject);
  }

  get #isCongested(): boolean {
    return this.#link.bufferedBytes > this.pool.settings.maxMessageBytes;
  }

  /** @throws ConclaveError `BUSY` if the subject, or all tokens together, have reached the limit of a resource */
  checkRoom(resource: Resource): void {
    if (this.pool.limits[resource].hasRoom(this.#subject)) return;
    const name = resource === "requestBytes" ? "large requests" : resource;
    throw busy(`This user, or all users together, have too many open ${name} on this node.`, RETRY_MS);
  }

  /** @param amount negative to release something */
  add(resource: Resource, amount: number): void {
    if (this.#isClosed) return;
    this.#held.set(resource, (this.#held.get(resource) ?? 0) + amount);
    this.pool.limits[resource].add(this.#subject, amount);
  }

  /** Counts a request as open until it is answered through the returned object. @throws as `checkRoom` */
  open<A>(resource: "requests" | "watches", bytes: number, answer: Answer<A>): Answer<A> {
    this.checkRoom(resource);
    this.checkRoom("requestBytes");
    this.add(resource, 1);
    this.add("requestBytes", bytes);
    let isOpen = true;
    const end = (): Answer<A> => {
      if (isOpen) {
        this.add(resource, -1);
        this.add("requestBytes", -bytes);
      }
      isOpen = false;
      return answer;
    };
    return { ok: (value) => end().ok(value), fail: (error) => end().fail(error) };
  }

  /** Runs work for this link, and counts its time. @param bytes the size of the request, if the work accepts one */
  measure<T>(work: () => T, bytes?: number): T {
    const startMs = this.pool.clock.nowMs();
    const result = work();
    this.pool.work.add(this.#subject, this.pool.clock.nowMs() - startMs + (bytes === undefined ? 0 : workMsOf(bytes)));
    return result;
  }

  /**
   * Returns the `BUSY` error for a request that exceeds the rate. Large requests get staggered retry times, so that they
   * are handled one after the other.
   */
  reject(bytes = 0): ConclaveError {
    let retryMs = Math.max(1, this.waitMs);
    if (bytes > SMALL_BYTES) {
      const nowMs = this.pool.clock.nowMs();
      retryMs = Math.min(Math.max(retryMs, this.#retriesEndMs - nowMs), FLOODING_MS);
      this.#retriesEndMs = nowMs + retryMs + intervalMsOf(workMsOf(bytes));
    }
    return busy("This user, or all users together, send requests faster than this node allows.", retryMs);
  }

  handleReceived(bytes: number, frames: number): string | null {
    this.pool.receiving.add(this.#subject, MESSAGE_MS + frames * FRAME_MS + bytes / SOCKET_BYTES_PER_MS);
    return this.isFlooding ? FLOODING : null;
  }

  handleSent(): void {
    this.pool.updateBuffers(this);
  }

  addIncomplete(bytes: number): boolean {
    this.#incompleteBytes += bytes;
    this.pool.updateBuffers(this);
    return !this.#isClosed;
  }

  evict(): void {
    this.close();
    this.#link.terminate("the connections of all users buffer too much");
  }

  close(): void {
    for (const [resource, amount] of this.#held) this.add(resource, -amount);
    this.#isClosed = true;
    this.pool.forgetBuffers(this);
  }
}
