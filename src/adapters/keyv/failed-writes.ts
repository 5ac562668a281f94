/**
 * Deletes the old value of a key whose write has failed. Keyv hides the errors of its store by default, so the program
 * would otherwise go on reading a value that it has replaced or deleted.
 */

import { standardClock, standardRandom } from "../../base/async/clock.ts";
import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import { warn } from "../../base/warning.ts";

/** Limits the memory during a long outage. */
const MAX_STALE_KEYS = 100_000;
/** The number of keys that one retry deletes. */
const MAX_RETRIED_KEYS = 1_000;

const TOO_MANY =
  `The writes of more than ${MAX_STALE_KEYS} keys of Keyv have failed, so some keys keep their old values. ` +
  "Clear the cache when the cluster is available again.";

export class FailedWrites {
  readonly #remove: (key: string) => Promise<unknown>;
  /** The keys whose old values are not deleted yet. */
  readonly #stale = new Set<string>();
  /** The most recent write of each key, while that write runs. Only its outcome counts. */
  readonly #running = new Map<string, Promise<unknown>>();
  #isRetrying = false;

  constructor(remove: (key: string) => Promise<unknown>) {
    this.#remove = remove;
  }

  /** Whether the cluster might still have a value that must not be read. */
  isStale(key: string): boolean {
    return this.#stale.has(key);
  }

  /** Runs a write. If it fails, deletes its keys: before it rejects if the cluster is available, and otherwise later. */
  async guard<Result>(keys: readonly string[], write: () => Promise<Result>): Promise<Result> {
    const running = Promise.try(write);
    for (const key of keys) this.#running.set(key, running);
    try {
      const result = await running;
      for (const key of keys) if (this.#end(key, running)) this.#stale.delete(key);
      return result;
    } catch (error) {
      const failed = keys.filter((key) => this.#end(key, running));
      for (const key of failed) {
        if (this.#stale.size < MAX_STALE_KEYS) this.#stale.add(key);
        else warn("stale-cache", TOO_MANY);
      }
      if (!isRetryable(error)) await this.#deleteSome(failed);
      void this.#retry(error);
      throw error;
    }
  }

  /** Returns false if a later write of the key has started. */
  #end(key: string, write: Promise<unknown>): boolean {
    return this.#running.get(key) === write && this.#running.delete(key);
  }

  async #retry(error: unknown): Promise<void> {
    if (this.#isRetrying) return;
    this.#isRetrying = true;
    const backoff = new RetryBackoff({ clock: standardClock, random: standardRandom });
    while (this.#stale.size > 0) {
      const { size } = this.#stale;
      await this.#deleteSome(this.#stale);
      if (this.#stale.size < size) continue;
      backoff.fail(error);
      await sleep(standardClock, backoff.remainingMs);
    }
    this.#isRetrying = false;
  }

  async #deleteSome(keys: Iterable<string>): Promise<void> {
    const idle = Iterator.from(keys).filter((key) => !this.#running.has(key));
    await Promise.all(idle.take(MAX_RETRIED_KEYS).map((key) => this.#delete(key)));
  }

  async #delete(key: string): Promise<void> {
    // After a final error, such as that of a closed client or an invalid key, the key can't be read either.
    const isDone = this.#remove(key).then(
      () => true,
      (error) => !isRetryable(error),
    );
    this.#running.set(key, isDone);
    const isDeleted = await isDone;
    if (this.#end(key, isDone) && isDeleted) this.#stale.delete(key);
  }
}
