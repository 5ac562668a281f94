/**
 * Tracks the jobs that a client has taken or asked for, so that it can give them back when it is closed. Jobs are not
 * attached to a lease, so they would otherwise stay active until their visibility timeout.
 */

import { waitAtMost } from "../../../base/async/wait.ts";
import { ShortLivedSet } from "../../../base/collections/short-lived.ts";
import type { QueueAccess } from "../feed.ts";
import type { ReturnRequest } from "../machine/attempts.ts";
import { Cancellations } from "./cancellations.ts";

/** `giveBack` waits at most this long, so that a worker can close while the cluster is down. */
const MAX_WAIT_MS = 5_000;
/** The command itself gets longer, because a client that closes can wait for it until `maxCloseMs`. */
const RELEASE_OPTIONS = { timeoutMs: 60_000 };

export class OpenJobs {
  /** True once the client has begun to close. It must not ask for jobs then. */
  isClosing = false;
  readonly cancellations: Cancellations;
  readonly #client: QueueAccess;
  /** Everything that `close` has to release: the taken jobs, and the consumers that wait for jobs. */
  readonly holders = new ShortLivedSet<{ release(): unknown }>();
  /** The consumers that further calls of `take` can join, by queue and options. See `consumer.ts`. */
  readonly consumers = new Map<string, { add(taker: object, signal: AbortSignal | undefined): Promise<unknown> }>();
  /** The commands in flight that return jobs which are no longer among the `holders`. */
  readonly #releases = new Set<Promise<unknown>>();

  constructor(client: QueueAccess) {
    this.#client = client;
    this.cancellations = new Cancellations(client);
  }

  /**
   * Gives the job of a consumer back, without counting the attempt. Never rejects, because after a failure the job
   * still returns to its queue at its visibility timeout.
   */
  giveBack(request: ReturnRequest): Promise<void> {
    const released = this.track(this.#client.machine().giveBack(request, RELEASE_OPTIONS)).catch(() => {});
    return waitAtMost(this.#client.environment.clock, MAX_WAIT_MS, released);
  }

  /** Makes `close` wait for a command that returns a job. */
  async track<T>(command: Promise<T>): Promise<T> {
    this.#releases.add(command);
    try {
      return await command;
    } finally {
      this.#releases.delete(command);
    }
  }

  /** Gives all jobs back, and waits at most `limitMs` for the cluster. Returns null if there is nothing to wait for. */
  close(limitMs: number): Promise<void> | null {
    this.isClosing = true;
    for (const holder of [...this.holders]) holder.release();
    this.cancellations.stop();
    return this.#releases.size === 0
      ? null
      : waitAtMost(this.#client.environment.clock, limitMs, Promise.allSettled(this.#releases));
  }
}
