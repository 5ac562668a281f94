/**
 * Tells the jobs of a client that they were cancelled. All jobs share one watch, which starts only when a job has been
 * held for `WATCH_AFTER_MS`. Short jobs and idle clients therefore cost the cluster nothing.
 */

import { withoutContext } from "../../../base/async/async-context.ts";
import { RetryBackoff } from "../../../base/async/retry.ts";
import { ShortLivedMap } from "../../../base/collections/short-lived.ts";
import type { Timer } from "../../../base/environment.ts";
import { hasCode } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import { followChanges, type QueueAccess } from "../feed.ts";
import type { OfTakenJob } from "../protocol.ts";
import { CANCEL_TOPIC } from "../transitions.ts";
import { readWhenAvailable } from "../unavailable.ts";

const WATCH_AFTER_MS = 50;
/** The watch outlasts the last job by up to this time, so that a series of jobs shares it. */
const LINGER_MS = 1_000;
const MAX_RECENT = 1_000;

/** The part of the class `Reservation` that this file needs. */
interface Reservation {
  readonly job: OfTakenJob;
  readonly delivery: { readonly requestedMs: number; readonly revision: number };
  cancel(): void;
}

interface Watch {
  /** Each cancellation after this revision is in `#recent`, or is still to come. */
  afterRevision: number;
  readonly ended: AbortController;
}

export class Cancellations {
  readonly #client: QueueAccess;
  /** By their fencing tokens, in the order of their delivery. */
  readonly #reservations = new ShortLivedMap<number, Reservation>();
  /** The revisions of the latest cancellations, by fencing token. A cancellation can arrive before its job. */
  readonly #recent = new Map<number, number>();
  #watch: Watch | null = null;
  #timer: Timer | null = null;

  constructor(client: QueueAccess) {
    this.#client = client;
  }

  add(reservation: Reservation): void {
    this.#reservations.set(reservation.job.token, reservation);
    if (this.#watch === null) this.#setTimer(WATCH_AFTER_MS);
    else if (reservation.delivery.revision < this.#watch.afterRevision)
      this.#check(reservation, this.#watch.ended.signal);
  }

  delete(reservation: Reservation): void {
    this.#reservations.delete(reservation.job.token);
    if (this.#watch !== null && this.#reservations.size === 0) this.#setTimer(LINGER_MS);
  }

  /** Returns true if the attempt with this fencing token was cancelled recently. */
  has(token: number): boolean {
    return this.#recent.has(token);
  }

  /** Cancels the attempt with this fencing token, even if its job is delivered later. */
  cancel(token: number, revision: number): void {
    this.#recent.set(token, revision);
    for (const [oldToken, oldRevision] of this.#recent) {
      if (this.#recent.size <= MAX_RECENT) break;
      this.#recent.delete(oldToken);
      if (this.#watch !== null) this.#watch.afterRevision = Math.max(this.#watch.afterRevision, oldRevision);
    }
    this.#reservations.get(token)?.cancel();
  }

  /** Ends the watch and the timer. The next job starts them again. */
  stop(): void {
    this.#watch?.ended.abort();
    this.#timer?.cancel();
    this.#watch = null;
    this.#timer = null;
  }

  #setTimer(delayMs: number): void {
    // The timer and the watch outlast the job that starts them, so they must not keep its async context alive.
    this.#timer ??= withoutContext(() => this.#client.environment.clock.setTimer(delayMs, () => this.#update()));
  }

  /** Starts or ends the watch, as the jobs need it. */
  #update(): void {
    this.#timer = null;
    const [oldest] = this.#reservations.values();
    if (oldest === undefined) this.stop();
    else if (this.#watch === null) {
      const remainingMs = oldest.delivery.requestedMs + WATCH_AFTER_MS - this.#client.environment.clock.nowMs();
      if (remainingMs > 0) this.#setTimer(remainingMs);
      else void this.#follow(oldest.job.queue);
    }
  }

  /** Runs the watch until `stop`. Never rejects. @param queue any queue that this client may read */
  async #follow(queue: string): Promise<void> {
    let revision = Number.POSITIVE_INFINITY;
    for (const { delivery } of this.#reservations.values()) revision = Math.min(revision, delivery.revision);
    const watch = { afterRevision: revision, ended: new AbortController() };
    const { signal } = watch.ended;
    this.#watch = watch;
    const backoff = new RetryBackoff(this.#client.environment);
    while (!signal.aborted) {
      try {
        const request = { queue, topic: CANCEL_TOPIC, afterRevision: revision, signal };
        for await (const next of followChanges(this.#client, request)) {
          revision = next.revision;
          if (next.change.type === "cancel") this.cancel(next.change.token, revision);
          if (next.change.type !== "gap") continue;
          watch.afterRevision = revision;
          for (const reservation of this.#reservations.values()) this.#check(reservation, signal);
        }
      } catch (error) {
        if (signal.aborted || hasCode(error, "CLOSED")) return;
        await backoff.wait(error, signal);
      }
    }
  }

  /**
   * Reads a job whose cancellation the watch might have missed. An extension would reveal a cancellation too, but it
   * would postpone the visibility timeout of a job of `take` that the program has forgotten.
   */
  #check(reservation: Reservation, signal: AbortSignal): void {
    const { queue, id, serial } = reservation.job;
    const query = () => this.#client.machine(OWN_REQUEST).job({ queue, id, serial, isBrief: true }, { signal });
    readWhenAvailable(this.#client.environment, query, signal).then(
      ({ job }) => job?.isCancelling === true && reservation.cancel(),
      () => {}, // The next extension of the job finds out.
    );
  }
}
