/** Publishes the messages of a client. Programs rarely await `publish`, so the failure of another process fails none. */

import { isAborted } from "../../../base/async/abort.ts";
import { isRetryable } from "../../../base/async/retry.ts";
import { NO_BYTES } from "../../../base/codec/bytes.ts";
import type { ClientEnvironment } from "../../../base/environment.ts";
import { hasCode, messageOf } from "../../../base/errors.ts";
import { warn } from "../../../base/warning.ts";
import type { OpenOptions } from "../../../client/call.ts";
import { closedError } from "../../../client/errors.ts";
import type { Request } from "../../../client/request-queue.ts";
import type { TopicRequests } from "./requests.ts";

const NO_DEADLINE = { timeoutMs: Number.POSITIVE_INFINITY };

export class Publisher {
  readonly #environment: ClientEnvironment;
  readonly #requests: TopicRequests;
  /** The topics to which this client is publishing a gap. True if another gap has to follow. */
  readonly #gaps = new Map<string, boolean>();
  /** The number of messages and gaps without a response. */
  #openCount = 0;
  /** Null until the client closes. */
  #flushed: PromiseWithResolvers<void> | null = null;

  constructor(environment: ClientEnvironment, requests: TopicRequests) {
    this.#environment = environment;
    this.#requests = requests;
  }

  /** See `Client.publish`. */
  async publish(topic: string, value: Uint8Array, options: OpenOptions<Request>): Promise<number> {
    if (this.#flushed !== null) throw closedError();
    this.#openCount++;
    try {
      return await this.#requests.ask({ type: "publish", topic, value }, options);
    } catch (error) {
      const isCancelled = isAborted(options.signal) || isAborted(this.#environment.closed);
      if (isCancelled || !hasCode(error, "UNKNOWN_OUTCOME")) throw error;
      void this.#publishGap(topic);
      return 0;
    } finally {
      this.#handleEnd();
    }
  }

  /** Handles the error of a call that the program does not await. Tells the subscribers if it can, and warns otherwise. */
  reportDropped(topic: string, error: unknown): void {
    if (isRetryable(error) && this.#flushed === null) void this.#publishGap(topic);
    else this.#warn(topic, error);
  }

  /** Rejects further messages, and waits for the earlier messages. Returns null if there is nothing to wait for. */
  flush(): Promise<void> | null {
    this.#flushed ??= Promise.withResolvers<void>();
    return this.#openCount === 0 ? null : this.#flushed.promise;
  }

  /** Tells the subscribers that a message might be lost, which they can't notice by themselves. */
  async #publishGap(topic: string): Promise<void> {
    const isPublishing = this.#gaps.has(topic);
    this.#gaps.set(topic, true);
    if (isPublishing) return;
    this.#openCount++;
    const gap = { type: "publish", topic, value: NO_BYTES } as const;
    while (this.#gaps.get(topic)) {
      this.#gaps.set(topic, false);
      // Fails only if the client is closed or has too many calls, or if its secret is rejected.
      await this.#requests.ask(gap, NO_DEADLINE).catch((error) => this.#warn(topic, error));
    }
    this.#gaps.delete(topic);
    this.#handleEnd();
  }

  #warn(topic: unknown, error: unknown): void {
    const text = `A published message might not reach its subscribers. ${messageOf(error)}`;
    (this.#environment.warn ?? warn)("message-dropped", text, typeof topic === "string" ? `Topic: ${topic}` : "");
  }

  #handleEnd(): void {
    if (--this.#openCount === 0) this.#flushed?.resolve();
  }
}
