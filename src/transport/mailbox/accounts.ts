/**
 * Limits the connections, processor time and buffers that each account (a user with a limited secret) uses in this
 * process.
 */

import { busy, type ConclaveError } from "../../platform/errors.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { hasRight, type Identity } from "../../platform/security/rights.ts";
import {
  HANDLED_BYTES_PER_MS,
  Shares,
  SOCKET_BYTES_PER_MS,
  TIME_SHARE,
  TimeShare,
} from "../../platform/security/shares.ts";
import type { Link, LinkLimits } from "../link/index.ts";

const OVERDRAWN_MS = 1_000;
/** An account loses its connections if it keeps sending until its `waitMs` exceeds this. */
const MAX_WAIT_MS = 5_000;
/** The estimated time to handle a message, in addition to the time that is measured. */
const HANDLING_MS = 0.01;
/**
 * The estimated time to receive a message, and for each of its frames. Each frame might have to be answered with an
 * error.
 */
const MESSAGE_MS = 0.01;
const FRAME_MS = 0.005;
/**
 * Sizes up to this are negligible. Such a send buffer does not count for its account, and such a request is cheap to
 * send again.
 */
const SMALL_BYTES = 16 * 1024;
const BUFFER_RETRY_MS = 100;
/**
 * An account is remembered for this time after all its links have closed, so that reconnecting does not reset its
 * usage.
 */
const IDLE_MS = 60_000;
/** The share of the connections that only nodes and administrators can use. */
const RESERVED_SHARE = 1 / 8;

export const FLOODING = "this secret has sent too many requests";

const workMsOf = (bytes: number): number => HANDLING_MS + bytes / HANDLED_BYTES_PER_MS;

/** All links whose secrets have the same `Principal.account`. */
export class Account {
  readonly name: string;
  readonly #clock: Clock;
  readonly #maxBytes: number;
  readonly #work: TimeShare;
  /**
   * The time spent on receiving. It is counted separately from `#work`, because otherwise rejected requests and their
   * retries would use up the share, and no request would be handled.
   */
  readonly #receiving: TimeShare;
  /** The time up to which retries of large rejected requests are scheduled. The next retry is scheduled after it. */
  #retriesEndMs = Number.NEGATIVE_INFINITY;
  readonly #sending = new Set<Pick<Link, "bufferedBytes">>();
  #incompleteBytes = 0;

  constructor(name: string, clock: Clock, { maxMessageBytes }: Pick<LinkLimits, "maxMessageBytes">) {
    this.name = name;
    this.#clock = clock;
    this.#maxBytes = 2 * maxMessageBytes;
    this.#work = new TimeShare(clock);
    this.#receiving = new TimeShare(clock);
  }

  /** Records that the process has worked for this account. */
  charge(workMs: number): void {
    this.#work.charge(workMs);
  }

  /**
   * Charges the account for an accepted request. `receivedMs` is the time, by `clock.nowMs`, at which the process began
   * to handle it.
   */
  chargeAccepted(bytes: number, receivedMs: number): void {
    this.charge(this.#clock.nowMs() - receivedMs + workMsOf(bytes));
  }

  /**
   * Charges the account for a received message, whatever it contains. Returns why the link has to be closed, or null.
   */
  handleReceived(bytes: number, frames: number): string | null {
    this.#receiving.charge(MESSAGE_MS + frames * FRAME_MS + bytes / SOCKET_BYTES_PER_MS);
    return this.isFlooding ? FLOODING : null;
  }

  /** How long this account has to wait before the process works for it again; 0 or less if it need not wait. */
  get waitMs(): number {
    return this.bufferedBytes > this.#maxBytes ? BUFFER_RETRY_MS : this.#work.waitMs;
  }

  /**
   * Whether the account is so far beyond its share that even accepted requests must be rejected. The cost of one
   * ordinary message never causes this.
   */
  get isOverdrawn(): boolean {
    return this.bufferedBytes > this.#maxBytes || this.waitMs > OVERDRAWN_MS;
  }

  /** Whether the account keeps sending although it has to wait, or although it does not read the answers. */
  get isFlooding(): boolean {
    return Math.max(this.#receiving.waitMs, this.#work.waitMs) > MAX_WAIT_MS || this.bufferedBytes > 2 * this.#maxBytes;
  }

  /**
   * Returns the `BUSY` error for a request of this size. Large requests get staggered retry times, so that they are
   * handled one after the other.
   */
  reject(bytes = 0): ConclaveError {
    let retryMs = Math.max(1, this.waitMs);
    if (bytes > SMALL_BYTES) {
      const nowMs = this.#clock.nowMs();
      retryMs = Math.min(Math.max(retryMs, this.#retriesEndMs - nowMs), MAX_WAIT_MS);
      this.#retriesEndMs = nowMs + retryMs + workMsOf(bytes) / TIME_SHARE;
    }
    return busy("The requests of this secret have used up their share of the node.", retryMs);
  }

  /** About how many bytes wait to be sent over the links of this account. */
  get bufferedBytes(): number {
    let bytes = 0;
    for (const link of this.#sending) {
      if (link.bufferedBytes > SMALL_BYTES) bytes += link.bufferedBytes;
      else this.#sending.delete(link);
    }
    return bytes;
  }

  handleSent(link: Pick<Link, "bufferedBytes">): void {
    if (link.bufferedBytes > SMALL_BYTES) this.#sending.add(link);
  }

  handleClosed(link: Pick<Link, "bufferedBytes">): void {
    this.#sending.delete(link);
  }

  /** Counts the bytes of messages that have not arrived completely. Returns false if there are too many. */
  addIncomplete(bytes: number): boolean {
    this.#incompleteBytes += bytes;
    return this.#incompleteBytes <= this.#maxBytes;
  }
}

/**
 * Divides the connections of a process among the accounts, and keeps an `Account` for each account that is connected.
 */
export class Accounts {
  readonly #clock: Clock;
  readonly #limits: LinkLimits;
  readonly #connections = new Shares();
  readonly #accounts = new Map<string, Account>();
  /** For each account without links, the time at which its final link closed. The oldest comes first. */
  readonly #idleSinceMs = new Map<string, number>();
  #count = 0;

  constructor(clock: Clock, limits: LinkLimits) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** Returns why a peer can't get a connection, or null if there is room for it. */
  findShortage(identity: Identity, maxConnections: number): string | null {
    if (hasRight(identity, "admin")) return null;
    if (this.#count >= maxConnections * (1 - RESERVED_SHARE)) return "it has too many connections";
    if (this.#accounts.get(identity.account ?? "")?.isFlooding === true) return FLOODING;
    const hasRoom = this.#connections.roomOf(identity.account, maxConnections) > 0;
    return hasRoom ? null : "this secret has used up its share of the connections";
  }

  /** Counts an accepted link. Returns its account; null if its secret is not limited. */
  add({ account: name }: Identity): Account | null {
    this.#count++;
    if (name === null) return null;
    this.#connections.add(name, 1);
    this.#idleSinceMs.delete(name);
    const account = this.#accounts.get(name) ?? new Account(name, this.#clock, this.#limits);
    this.#accounts.set(name, account);
    return account;
  }

  remove({ account: name }: Identity): void {
    this.#count--;
    if (name === null) return;
    const nowMs = this.#clock.nowMs();
    this.#connections.add(name, -1);
    if (this.#connections.usedBy(name) === 0) this.#idleSinceMs.set(name, nowMs);
    for (const [idle, sinceMs] of this.#idleSinceMs) {
      if (nowMs - sinceMs < IDLE_MS) return;
      this.#idleSinceMs.delete(idle);
      this.#accounts.delete(idle);
    }
  }
}
