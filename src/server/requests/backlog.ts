/** A limit on requests that wait: on their number, size and waiting time, in total, and for each connection or account. */

import { busy, type ConclaveError } from "../../platform/errors.ts";
import { List, type ListNode, ShortLivedMap } from "../../platform/runtime/collections.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { Shares } from "../../platform/security/shares.ts";
import type { Peer } from "../../transport/mailbox/index.ts";
import { DrainRate } from "./drain-rate.ts";

/** A limit that is left out does not apply. */
export interface BacklogOptions {
  readonly clock: Pick<Clock, "nowMs">;
  /** A plural noun for error messages, such as "reads". */
  readonly name: string;
  readonly countMax?: number;
  readonly bytesMax: number;
  readonly linkCountMax?: number;
  readonly linkBytesMax?: number;
  /** The most requests of one account, however much is free. */
  readonly accountCountMax?: number;
  /** A request is rejected if it would probably wait for longer than this. */
  readonly waitMsMax?: number;
  /** Whether the event loop was recently blocked for long. Then requests wait for the program, and not for each other. */
  readonly isBlocked?: () => boolean;
}

/** The connection on which a request came; null if it is the node's own. */
export type Origin = Pick<Peer, "account" | "identity"> | null;

interface Request {
  readonly link: Origin;
  readonly bytes: number;
  readonly sinceMs: number;
}

/** A waiting request, with which it is removed again. */
export type BacklogItem = ListNode<Request>;

interface Usage {
  readonly count: number;
  readonly bytes: number;
}

const NONE: Usage = { count: 0, bytes: 0 };

/** In a blocked program, each connection may add one request to fewer than these, however long they have waited. */
const BLOCKED_COUNT_MAX = 100;
const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 1_000;
/** Rejected callers should retry when about this share of the backlog is processed. */
const RETRY_SHARE = 1 / 8;

export class Backlog {
  readonly #options: Required<BacklogOptions>;
  readonly #drainRate: DrainRate;
  /** Oldest first. */
  readonly #requests = new List<Request>();
  #bytes = 0;
  readonly #usageByLink = new ShortLivedMap<object, Usage>();
  readonly #countShares = new Shares();
  readonly #byteShares = new Shares();

  constructor(options: BacklogOptions) {
    const unlimited = Number.POSITIVE_INFINITY;
    const defaults = { countMax: unlimited, linkCountMax: unlimited, linkBytesMax: unlimited, waitMsMax: unlimited };
    this.#options = { ...defaults, accountCountMax: unlimited, isBlocked: () => false, ...options };
    this.#drainRate = new DrainRate(this.#options.waitMsMax);
  }

  /** The number of waiting requests. */
  get size(): number {
    return this.#requests.size;
  }

  /** Whether the limit of all requests is reached. */
  get isFull(): boolean {
    const { countMax, bytesMax } = this.#options;
    return this.#requests.size >= countMax || this.#bytes >= bytesMax;
  }

  /**
   * Checks that one more request may wait. The last one that is accepted may exceed `bytesMax`.
   *
   * @throws ConclaveError `BUSY` with the time after which to retry
   */
  check(link: Origin): void {
    const { clock, name, countMax, bytesMax, linkCountMax, linkBytesMax, waitMsMax } = this.#options;
    if (this.isFull) throw this.#busy(`Too many ${name} wait on this node.`);
    const freeCount = countMax - this.#requests.size;
    const freeBytes = bytesMax - this.#bytes;
    const { count, bytes } = this.#usageOf(link);
    // No connection may use more than is still free, so that a few connections cannot take everything.
    if (count >= Math.min(linkCountMax, freeCount) || bytes >= Math.min(linkBytesMax, freeBytes)) {
      throw this.#busy(`Too many ${name} of this connection wait.`);
    }
    if (link?.account != null && !this.#hasRoomFor(link.account.name)) {
      throw this.#busy(`Too many ${name} of this key wait.`);
    }
    if (waitMsMax === Number.POSITIVE_INFINITY) return;
    // On slow disks one of the node's own entries, such as ticks and renewals, can always be waiting.
    const isOnlyClient = link !== null && this.#usageByLink.size === 0;
    if (count === 0 && this.#requests.size < BLOCKED_COUNT_MAX && (isOnlyClient || this.#options.isBlocked())) return;
    const nowMs = clock.nowMs();
    if (this.#oldestMs(nowMs) >= waitMsMax || bytes >= this.#drainRate.roomBytes(nowMs)) {
      throw this.#busy(`Too many ${name} wait on this node to be processed within ${waitMsMax} ms.`);
    }
  }

  add(link: Origin, bytes: number): BacklogItem {
    const nowMs = this.#options.clock.nowMs();
    this.#bytes += bytes;
    this.#drainRate.add(bytes, nowMs);
    if (link !== null) {
      const usage = this.#usageOf(link);
      this.#usageByLink.set(link, { count: usage.count + 1, bytes: usage.bytes + bytes });
      this.#addToShares(link, 1, bytes);
    }
    return this.#requests.add({ link, bytes, sinceMs: nowMs });
  }

  /** Removes a request that was processed. */
  complete(item: BacklogItem): void {
    if (this.#remove(item)) this.#drainRate.complete(item.item.bytes, this.#options.clock.nowMs());
  }

  /** Removes a request that was not processed. */
  cancel(item: BacklogItem): void {
    if (this.#remove(item)) this.#drainRate.cancel(item.item.bytes);
  }

  #remove(item: BacklogItem): boolean {
    if (!this.#requests.remove(item)) return false;
    const { link, bytes } = item.item;
    this.#bytes -= bytes;
    if (link === null) return true;
    this.#addToShares(link, -1, -bytes);
    const usage = this.#usageOf(link);
    if (usage.count === 1) this.#usageByLink.delete(link);
    else this.#usageByLink.set(link, { count: usage.count - 1, bytes: usage.bytes - bytes });
    return true;
  }

  #hasRoomFor(account: string): boolean {
    const { countMax, bytesMax, accountCountMax } = this.#options;
    const hasRoom = this.#countShares.roomOf(account, countMax) > 0 && this.#byteShares.roomOf(account, bytesMax) > 0;
    return hasRoom && this.#countShares.usedBy(account) < accountCountMax;
  }

  #addToShares(link: Origin, count: number, bytes: number): void {
    this.#countShares.add(link?.account?.name ?? null, count);
    this.#byteShares.add(link?.account?.name ?? null, bytes);
  }

  #usageOf(link: Origin): Usage {
    return (link === null ? undefined : this.#usageByLink.get(link)) ?? NONE;
  }

  /** How long the oldest request has waited. A backlog that is stuck has no rate. */
  #oldestMs(nowMs: number): number {
    const oldest = this.#requests.first;
    return oldest === undefined ? 0 : nowMs - oldest.sinceMs;
  }

  #busy(message: string): ConclaveError {
    const { clock, waitMsMax } = this.#options;
    const nowMs = clock.nowMs();
    const waitMs = Math.max(this.#oldestMs(nowMs), this.#drainRate.waitMs(nowMs));
    const retryMs = Math.max(0, waitMs - waitMsMax) + waitMs * RETRY_SHARE;
    return busy(message, Math.min(Math.max(retryMs, RETRY_MS_MIN), RETRY_MS_MAX));
  }
}
