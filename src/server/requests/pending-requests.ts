/** Limits pending requests by number, size and waiting time, both in total and per connection. */

import { List, type ListNode } from "../../base/collections/short-lived.ts";
import type { Clock } from "../../base/environment.ts";
import { busy, type ConclaveError } from "../../base/errors.ts";
import type { Peer } from "../../transport/actor-system/index.ts";
import { DrainRate } from "./drain-rate.ts";

/** A limit that is left out does not apply. */
export interface PendingRequestsOptions {
  readonly clock: Pick<Clock, "nowMs">;
  /** A plural noun for error messages, such as "reads". */
  readonly name: string;
  readonly maxCount?: number;
  readonly maxBytes: number;
  readonly maxLinkCount?: number;
  readonly maxLinkBytes?: number;
  /** A request is rejected if it would probably wait for longer than this. */
  readonly maxWaitMs?: number;
}

/** The connection on which a request arrived; null for the node's own requests. */
export type Origin = Pick<Peer, "identity" | "send"> | null;

interface Request {
  readonly link: Origin;
  readonly bytes: number;
  readonly sinceMs: number;
}

/** The handle of a waiting request, for `complete` or `cancel`. */
export type PendingItem = ListNode<Request>;

interface Usage {
  count: number;
  bytes: number;
}

const NONE: Readonly<Usage> = { count: 0, bytes: 0 };

/**
 * While fewer requests than this wait, each connection can add its first request, regardless of `maxWaitMs`. Such a
 * small number of requests is not delayed by load, but by a slow disk or a blocked program, and rejecting them could
 * keep a client from ever being served.
 */
const FEW_REQUESTS = 100;
const MIN_RETRY_MS = 20;
const MAX_RETRY_MS = 1_000;
/** Rejected callers should retry when about this share of the pending requests is done. */
const RETRY_SHARE = 1 / 8;

export class PendingRequests {
  readonly #options: Required<PendingRequestsOptions>;
  readonly #drainRate: DrainRate;
  /** Oldest first. */
  readonly #requests = new List<Request>();
  #bytes = 0;
  readonly #usageByLink = new WeakMap<object, Usage>();

  constructor(options: PendingRequestsOptions) {
    const unlimited = Number.POSITIVE_INFINITY;
    const defaults = { maxCount: unlimited, maxLinkCount: unlimited, maxLinkBytes: unlimited, maxWaitMs: unlimited };
    this.#options = { ...defaults, ...options };
    this.#drainRate = new DrainRate(this.#options.maxWaitMs);
  }

  /** The number of waiting requests. */
  get size(): number {
    return this.#requests.size;
  }

  /** The size of all requests. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Whether `maxCount` or `maxBytes` is reached. */
  get isFull(): boolean {
    const { maxCount, maxBytes } = this.#options;
    return this.#requests.size >= maxCount || this.#bytes >= maxBytes;
  }

  /** How long the oldest request has waited; 0 if there is none. */
  get oldestMs(): number {
    const oldest = this.#requests.first;
    return oldest === undefined ? 0 : this.#options.clock.nowMs() - oldest.sinceMs;
  }

  /** Yields the connection of each request that has waited since this time, or for longer. */
  *linksSince(timeMs: number): Generator<Origin> {
    for (const { link, sinceMs } of this.#requests) {
      if (sinceMs > timeMs) return;
      yield link;
    }
  }

  /**
   * Checks that one more request is within the limits. Its size is not checked, so it can take the total over
   * `maxBytes`.
   *
   * @throws ConclaveError `BUSY` with the time after which to retry
   */
  check(link: Origin): void {
    const { name, maxCount, maxBytes, maxLinkCount, maxLinkBytes, maxWaitMs } = this.#options;
    if (this.isFull) throw this.#busy(`Too many ${name} wait on this node.`);
    const freeCount = maxCount - this.#requests.size;
    const freeBytes = maxBytes - this.#bytes;
    const { count, bytes } = (link && this.#usageByLink.get(link)) ?? NONE;
    // A connection is rejected once it uses as much as is still free, so that a few connections cannot take everything.
    if (count >= Math.min(maxLinkCount, freeCount) || bytes >= Math.min(maxLinkBytes, freeBytes)) {
      throw this.#busy(`Too many ${name} of this connection wait.`);
    }
    if (this.isTooSlowFor(link)) {
      throw this.#busy(`Too many ${name} wait on this node to be processed within ${maxWaitMs} ms.`);
    }
  }

  /** Whether another request of this connection would probably wait for longer than `maxWaitMs`. */
  isTooSlowFor(link: Origin): boolean {
    const { clock, maxWaitMs } = this.#options;
    if (maxWaitMs === Number.POSITIVE_INFINITY) return false;
    const { count, bytes } = (link && this.#usageByLink.get(link)) ?? NONE;
    if (count === 0 && this.#requests.size < FEW_REQUESTS) return false;
    // The rate alone is not enough, because nothing is measured while no request completes.
    return this.oldestMs >= maxWaitMs || bytes >= this.#drainRate.capacityBytes(clock.nowMs());
  }

  add(link: Origin, bytes: number): PendingItem {
    const nowMs = this.#options.clock.nowMs();
    this.#bytes += bytes;
    this.#drainRate.add(bytes, nowMs);
    if (link !== null) this.#addUsage(link, 1, bytes);
    return this.#requests.add({ link, bytes, sinceMs: nowMs });
  }

  /** Removes a request that was processed. */
  complete(item: PendingItem): void {
    if (this.#remove(item)) this.#drainRate.complete(item.item.bytes, this.#options.clock.nowMs());
  }

  /** Removes a request that was not processed. */
  cancel(item: PendingItem): void {
    if (this.#remove(item)) this.#drainRate.cancel(item.item.bytes);
  }

  #remove(item: PendingItem): boolean {
    if (!this.#requests.remove(item)) return false;
    const { link, bytes } = item.item;
    this.#bytes -= bytes;
    if (link !== null) this.#addUsage(link, -1, -bytes);
    return true;
  }

  #addUsage(link: NonNullable<Origin>, count: number, bytes: number): void {
    const usage = this.#usageByLink.get(link);
    if (usage === undefined) this.#usageByLink.set(link, { count, bytes });
    else {
      usage.count += count;
      usage.bytes += bytes;
    }
  }

  #busy(message: string): ConclaveError {
    const { clock, maxWaitMs } = this.#options;
    const waitMs = Math.max(this.oldestMs, this.#drainRate.waitMs(clock.nowMs()));
    const retryMs = Math.max(0, waitMs - maxWaitMs) + waitMs * RETRY_SHARE;
    return busy(message, Math.min(Math.max(retryMs, MIN_RETRY_MS), MAX_RETRY_MS));
  }
}
