/**
 * Tracks the jobs that a client has taken or asked for, so that it can give them back when it is closed. Jobs are not
 * attached to a lease, so they would otherwise stay active until their visibility timeout.
 */

import { waitAtMost } from "../../../base/async/wait.ts";
import { ShortLivedSet } from "../../../base/collections/short-lived.ts";
import { MAX_CLOSE_MS } from "../../../client/leases.ts";
import type { QueueAccess } from "../feed.ts";
import type { ReturnRequest } from "../machine/attempts.ts";
import { Cancellations } from "./cancellations.ts";

const RELEASE_TIMEOUT_MS = 5_000;

export class OpenJobs {
  /** True once the client has begun to close. It must not ask for jobs then. */
  isClosing = false;
  readonly cancellations: Cancellations;
  readonly #client: QueueAccess;
  /** Everything that `close` has to release: the taken jobs, and the consumers that wait for jobs. */
  readonly holders = new ShortLivedSet<{ release(): unknown }>();
  /** The consumers that further calls of `take` can join, by queue and options. See `consumer.ts`. */
  readonly consumers = new Map<string, { add(taker: object, signal: AbortSignal | undefined): Promise<unknown> }>();
  /** The `giveBack` commands that are still in flight. */
  readonly #releases = new Set<Promise<unknown>>();

  constructor(client: QueueAccess) {
    this.#client = client;
    this.cancellations = new Cancellations(client);
  }

  /**
   * Gives the job of a consumer back, without counting the attempt. Never rejects, because after a failure the job
   * still returns to its queue at its visibility timeout.
   */
  async giveBack(request: ReturnRequest): Promise<void> {
    const released = this.#client
      .machine()
      .giveBack(request, { timeoutMs: RELEASE_TIMEOUT_MS })
      .catch(() => {});
    this.#releases.add(released);
    await released;
    this.#releases.delete(released);
  }

  /** Gives all jobs back. Returns null if there is nothing to wait for. */
  close(): Promise<void> | null {
    this.isClosing = true;
    for (const holder of [...this.holders]) holder.release();
    this.cancellations.stop();
    return this.#releases.size === 0
      ? null
      : waitAtMost(this.#client.environment.clock, MAX_CLOSE_MS, Promise.all(this.#releases));
  }
}
