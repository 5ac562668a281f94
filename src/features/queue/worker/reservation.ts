/** The period in which a client holds a job: from the cluster's response until the attempt ends, or the job is lost. */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import type { Timer } from "../../../base/environment.ts";
import { URGENT_COMMAND } from "../../../client/call.ts";
import { released, safeTtlMs } from "../../../client/lease.ts";
import type { CallOptions } from "../../../client/options.ts";
import { ExpiringSignal } from "../../shared/expiring-signal.ts";
import type { QueueClientOptions } from "../context.ts";
import type { OfTakenJob } from "../protocol.ts";
import { interruptionError } from "./job-signal.ts";

/** `keep` extends a job when this fraction of its `visibilityTimeoutMs` is left. */
const EXTENSION_AT_REMAINING = 2 / 3;

/** `released` means that the job was given back without a call of the program. `finished` is any call that ends it. */
type End = "lost" | "released" | "finished";

/** The request that delivered a job to a client. */
export interface JobDelivery {
  readonly visibilityTimeoutMs: number;
  /** The time at which the request was sent. */
  readonly requestedMs: number;
  /** The revision of the response. A cancellation of the job has a later revision. */
  readonly revision: number;
}

export class Reservation {
  readonly job: OfTakenJob;
  readonly delivery: JobDelivery;
  readonly #client: QueueClientOptions;
  readonly #onChange: () => void;
  readonly #expiry: ExpiringSignal;
  #extensionTimer: Timer | null = null;
  #end: End | null = null;
  #isCancelled: boolean;

  /** @param onChange is called when the job is cancelled, and when the reservation ends */
  constructor(client: QueueClientOptions, job: OfTakenJob, delivery: JobDelivery, onChange: () => void) {
    this.job = job;
    this.delivery = delivery;
    this.#client = client;
    this.#onChange = onChange;
    const { cancellations } = client.openJobs;
    this.#expiry = new ExpiringSignal(
      client.environment.clock,
      delivery.requestedMs + safeTtlMs(delivery.visibilityTimeoutMs),
      this.#endError,
      () => {
        this.#end ??= "lost";
        this.#extensionTimer?.cancel();
        cancellations.delete(this);
        onChange();
      },
    );
    this.#isCancelled = cancellations.has(job.token);
    cancellations.add(this);
  }

  /** Null while the client has the job. Reading this checks the clock. */
  get end(): End | null {
    return this.#expiry.hasExpired ? this.#end : null;
  }

  /** Aborted when the reservation ends in any way. It is costly, and created on first use. */
  get ended(): AbortSignal {
    return this.#expiry.signal;
  }

  get remainingMs(): number {
    return this.#expiry.remainingMs;
  }

  get isCancelled(): boolean {
    return this.#isCancelled;
  }

  cancel(): void {
    if (this.#isCancelled || this.end !== null) return;
    this.#isCancelled = true;
    this.#onChange();
  }

  /** Ends the reservation, unless it has ended. */
  stop(end: End): void {
    this.#end ??= end;
    this.#expiry.abort(this.#endError);
  }

  /** Restarts the visibility timeout. Afterwards, `end` and `isCancelled` say why it has returned false. */
  async extend(options: CallOptions): Promise<boolean> {
    if (this.end !== null) return false;
    const requestedMs = this.#client.environment.clock.nowMs();
    const response = await this.#client.machine().extend(this.job, options);
    if (response === "extended") this.#expiry.extend(requestedMs + safeTtlMs(this.delivery.visibilityTimeoutMs));
    else if (response === "cancelled") this.cancel();
    else this.stop("lost");
    return response === "extended";
  }

  /** Keeps extending the job in the background, until the reservation ends or the cluster refuses. */
  keep(): void {
    if (this.end !== null) return;
    const { environment } = this.#client;
    const timeoutMs = this.delivery.visibilityTimeoutMs;
    // The visibility timeout counts from when the most recent `take` or `extend` was sent. After a slow response, less
    // of it is left.
    const delayMs = Math.max(0, this.remainingMs - timeoutMs * EXTENSION_AT_REMAINING);
    this.#extensionTimer = environment.clock.setTimer(delayMs, () => {
      const signal = this.ended;
      retryUntilAvailable(environment, () => this.extend({ ...URGENT_COMMAND, signal, timeoutMs }), signal).then(
        (isExtended) => isExtended && this.keep(),
        () => {}, // The reservation has ended, or ends at its expiry.
      );
    });
  }

  readonly #endError = (): Error =>
    this.#end === "released" || this.#end === "finished"
      ? (released(`Job "${this.job.id}"`) as Error)
      : interruptionError("LOST", this.job.id);
}
