/** The connections, processor time and buffers that the holders of limited keys use in this process. */

import { busy, type ConclaveError } from "../../platform/errors.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { hasRight, type Identity } from "../../platform/security/rights.ts";
import { Shares } from "../../platform/security/shares.ts";
import type { Link, LinkLimits } from "../link/index.ts";

/** The share of the time that a process spends on one account, and how much an idle account can spend at once. */
const TIME_SHARE = 1 / 4;
const BURST_MS = 250;
/** The most that one piece of work costs. It may have taken longer because the process was paused. */
const WORK_MS_MAX = 500;
const OVERDRAWN_MS = 1_000;
/** An account that keeps sending while it has to wait for longer than this loses its connections. */
const WAIT_MS_MAX = 5_000;
/** The work that can't be measured, such as that of the disk and of the receivers of a message. */
const MESSAGE_MS = 0.01;
const ACCEPTED_BYTES_PER_MS = 32 * 1024;
/** The work to receive a message, and to answer it with an error. */
const REJECTION_MS = 0.02;
const REJECTED_BYTES_PER_MS = 256 * 1024;
/** A link with fewer unsent bytes does not count for its account. */
const SMALL_BUFFER_BYTES = 16 * 1024;
const BUFFER_RETRY_MS = 100;
/** An account without links is kept for this time, so that connecting again gains nothing. */
const IDLE_MS = 60_000;
/** The share of the connections that only nodes and administrators can use. */
const RESERVED_SHARE = 1 / 8;

export const FLOODING = "this key has sent too many requests";

/** All links whose keys have the same `Principal.account`. */
export class Account {
  readonly name: string;
  readonly #clock: Clock;
  readonly #bytesMax: number;
  /** The time at which its work so far has used no more than its share. */
  #paidMs = Number.NEGATIVE_INFINITY;
  readonly #sending = new Set<Pick<Link, "bufferedBytes">>();
  #incompleteBytes = 0;

  constructor(name: string, clock: Clock, { messageBytesMax }: Pick<LinkLimits, "messageBytesMax">) {
    this.name = name;
    this.#clock = clock;
    this.#bytesMax = 2 * messageBytesMax;
  }

  /** Records that the process has worked for this account. */
  charge(workMs: number): void {
    const fromMs = Math.max(this.#paidMs, this.#clock.nowMs() - BURST_MS / TIME_SHARE);
    this.#paidMs = fromMs + Math.min(workMs, WORK_MS_MAX) / TIME_SHARE;
  }

  /** Records that the process has accepted a message of this account, which it has received at a time of its clock. */
  chargeAccepted(bytes: number, receivedMs: number): void {
    this.charge(this.#clock.nowMs() - receivedMs + MESSAGE_MS + bytes / ACCEPTED_BYTES_PER_MS);
  }

  chargeRejected(bytes: number): void {
    this.charge(REJECTION_MS + bytes / REJECTED_BYTES_PER_MS);
  }

  /** The time for which the process must not work for this account; 0 or less if it may. */
  get waitMs(): number {
    return this.bufferedBytes > this.#bytesMax ? BUFFER_RETRY_MS : this.#paidMs - this.#clock.nowMs();
  }

  /** Whether requests that were accepted have to be rejected, too. Paying for one's own message does not cause this. */
  get isOverdrawn(): boolean {
    return this.bufferedBytes > this.#bytesMax || this.waitMs > OVERDRAWN_MS;
  }

  /** Rejecting its messages takes more than its share. */
  get isFlooding(): boolean {
    return this.waitMs > WAIT_MS_MAX;
  }

  busyError(): ConclaveError {
    return busy("The requests of this key have used up their share of the node.", Math.max(1, this.waitMs));
  }

  /** About how many bytes wait to be sent over its links. */
  get bufferedBytes(): number {
    let bytes = 0;
    for (const link of this.#sending) {
      if (link.bufferedBytes > SMALL_BUFFER_BYTES) bytes += link.bufferedBytes;
      else this.#sending.delete(link);
    }
    return bytes;
  }

  handleSent(link: Pick<Link, "bufferedBytes">): void {
    if (link.bufferedBytes > SMALL_BUFFER_BYTES) this.#sending.add(link);
  }

  handleClosed(link: Pick<Link, "bufferedBytes">): void {
    this.#sending.delete(link);
  }

  /** Counts the bytes of messages that have not arrived completely. Returns false if there are too many. */
  addIncomplete(bytes: number): boolean {
    this.#incompleteBytes += bytes;
    return this.#incompleteBytes <= this.#bytesMax;
  }
}

/** Divides the connections of a process, and keeps the accounts that have some. */
export class Accounts {
  readonly #clock: Clock;
  readonly #limits: LinkLimits;
  readonly #connections = new Shares();
  readonly #accounts = new Map<string, Account>();
  /** Since when accounts have no links, oldest first. */
  readonly #idleSinceMs = new Map<string, number>();
  #count = 0;

  constructor(clock: Clock, limits: LinkLimits) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** Returns why there is no connection for a process, or null if there is one. */
  findShortage(identity: Identity, connectionsMax: number): string | null {
    if (hasRight(identity, "admin")) return null;
    if (this.#count >= connectionsMax * (1 - RESERVED_SHARE)) return "it has too many connections";
    if (this.#accounts.get(identity.account ?? "")?.isFlooding === true) return FLOODING;
    const hasRoom = this.#connections.roomOf(identity.account, connectionsMax) > 0;
    return hasRoom ? null : "this key has used up its share of the connections";
  }

  /** Counts an accepted link. Returns its account; null if its key is not limited. */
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
