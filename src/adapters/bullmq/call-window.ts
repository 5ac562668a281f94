/** Bounds the calls that wait for the cluster at once. With 100,000 open calls, they and all others would time out. */

import { isRetryable } from "../../platform/retry.ts";

const MAX_OPEN = 64;

export class CallWindow {
  /** The calls in flight, keyed by number. Each waits for the call that is `MAX_OPEN` before it. */
  readonly #open = new Map<number, Promise<unknown>>();
  #count = 0;

  run<T>(call: () => Promise<T>): Promise<T> {
    const number = this.#count++;
    const running = Promise.resolve(this.#open.get(number - MAX_OPEN)).then(call);
    // If the cluster is unavailable, the waiting calls fail too, because their timeouts would add up.
    const ended = running.catch((error: unknown) => (isRetryable(error) ? Promise.reject(error) : undefined));
    ended.catch(() => {});
    this.#open.set(number, ended);
    return running.finally(() => this.#open.delete(number));
  }
}
