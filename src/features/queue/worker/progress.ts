/** Sends the progress of a job: only its latest value, and a few times a second. */

import { isRetryable } from "../../../platform/retry.ts";
import { sleep } from "../../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../../platform/runtime/environment.ts";

const INTERVAL_MS = 250;
/** `set` waits at most this long for the cluster's answer, and at most once in each interval. */
const MAX_WAIT_MS = 50;

export interface ProgressOptions {
  readonly clock: ClientEnvironment["clock"];
  /** Aborted when the job has ended. */
  readonly signal: AbortSignal;
  store(progress: Uint8Array): Promise<unknown>;
  publish(progress: Uint8Array): void;
}

export class ProgressSender {
  readonly #options: ProgressOptions;
  /** The latest value, until the cluster has stored it. */
  #unstored: Uint8Array | undefined;
  #unpublished: Uint8Array | undefined;
  #isSending = false;
  /** Aborted when the cluster has answered the current `store` call. Null while no such call is in progress. */
  #answered: AbortController | null = null;
  #waitedMs = Number.NEGATIVE_INFINITY;

  constructor(options: ProgressOptions) {
    this.#options = options;
  }

  /**
   * Sets the latest progress. Never rejects. Yields to the event loop once in each interval, so that the client can
   * send messages and extend the job even if the job awaits nothing else.
   */
  async set(progress: Uint8Array): Promise<void> {
    const { clock, signal } = this.#options;
    this.#unstored = progress;
    this.#unpublished = progress;
    if (!this.#isSending && !signal.aborted) void this.#send();
    else if (clock.nowMs() - this.#waitedMs < INTERVAL_MS) return;
    this.#waitedMs = clock.nowMs();
    await sleep(clock, this.#answered === null ? 0 : MAX_WAIT_MS, this.#answered?.signal);
  }

  /**
   * Publishes the latest value to subscribers. Returns the value if the cluster might not have stored it yet, so that
   * the command that ends the attempt can carry it.
   */
  flush(): Uint8Array | undefined {
    if (this.#unpublished !== undefined) this.#options.publish(this.#unpublished);
    this.#unpublished = undefined;
    return this.#unstored;
  }

  async #send(): Promise<void> {
    const { clock, signal, store } = this.#options;
    this.#isSending = true;
    for (let canRetry = false; !signal.aborted && (canRetry || this.#unpublished !== undefined); ) {
      const progress = this.flush() as Uint8Array;
      this.#answered = new AbortController();
      try {
        await store(progress);
        if (this.#unstored === progress) this.#unstored = undefined;
        canRetry = false;
      } catch (error) {
        canRetry = isRetryable(error);
      }
      this.#answered.abort();
      this.#answered = null;
      await sleep(clock, INTERVAL_MS, signal);
    }
    this.#isSending = false;
  }
}
