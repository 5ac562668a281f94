/** Sends the progress of a job: only its latest value, and a few times a second. */

import { isRetryable } from "../../../base/async/retry.ts";
import { sleep } from "../../../base/async/wait.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";

const INTERVAL_MS = 250;
/** `set` waits at most this long for the cluster's response, and at most once in each interval. */
const MAX_WAIT_MS = 50;

export interface ProgressOptions {
  readonly clock: ClientEnvironment["clock"];
  /** Aborted when the job has ended. */
  readonly signal: AbortSignal;
  store(progress: Uint8Array): Promise<unknown>;
}

export class ProgressSender {
  readonly #options: ProgressOptions;
  /** The latest value, until the cluster has stored it. */
  #unstored: Uint8Array | undefined;
  #isSending = false;
  /** Aborted when the cluster has responded to the current `store` call. Null while no such call is in progress. */
  #responded: AbortController | null = null;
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
    if (!this.#isSending && !signal.aborted) void this.#send();
    else if (clock.nowMs() - this.#waitedMs < INTERVAL_MS) return;
    this.#waitedMs = clock.nowMs();
    await sleep(clock, this.#responded === null ? 0 : MAX_WAIT_MS, this.#responded?.signal);
  }

  /** The latest value if the cluster might not have stored it yet. The command that ends the attempt carries it. */
  get unstored(): Uint8Array | undefined {
    return this.#unstored;
  }

  async #send(): Promise<void> {
    const { clock, signal, store } = this.#options;
    this.#isSending = true;
    let rejected: Uint8Array | undefined;
    while (!signal.aborted && this.#unstored !== undefined && this.#unstored !== rejected) {
      const progress = this.#unstored;
      this.#responded = new AbortController();
      try {
        await store(progress);
        if (this.#unstored === progress) this.#unstored = undefined;
      } catch (error) {
        if (!isRetryable(error)) rejected = progress;
      }
      this.#responded.abort();
      this.#responded = null;
      await sleep(clock, INTERVAL_MS, signal);
    }
    this.#isSending = false;
  }
}
