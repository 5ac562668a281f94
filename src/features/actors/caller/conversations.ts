/**
 * Gives each call that a client makes a conversation, a number and a generation. The cluster recognizes repeated
 * attempts by these: see `features/actors/machine/saved-calls.ts`.
 */

import { type CallAttempt, GENERATION_MS } from "../machine/saved-calls.ts";
import type { ActorAccess } from "../messages.ts";

/**
 * The generation is read again after this time, so that a call's generation is not deleted before the call times out.
 */
const READ_AGAIN_MS = GENERATION_MS / 4;

export class Conversations {
  readonly #client: ActorAccess;
  readonly #id: string;
  readonly #free: string[] = [];
  #lastNumber = 0;
  #generation: { readonly sinceMs: number; readonly nowMs: number; readonly timeMs: number } | null = null;

  constructor(client: ActorAccess) {
    this.#client = client;
    this.#id = client.environment.random.id();
  }

  /** The start of a recent generation; null if `readGeneration` has to be called first. */
  get sinceMs(): number | null {
    if (this.#generation === null) return null;
    const { clock } = this.#client.environment;
    const { sinceMs, nowMs, timeMs } = this.#generation;
    // The monotonic clock might stand still while the computer sleeps, so the time of day is checked too.
    return Math.max(clock.nowMs() - nowMs, clock.timeMs() - timeMs) < READ_AGAIN_MS ? sinceMs : null;
  }

  async readGeneration(signal: AbortSignal): Promise<void> {
    const { clock } = this.#client.environment;
    const nowMs = clock.nowMs();
    const timeMs = clock.timeMs();
    this.#generation = { sinceMs: await this.#client.machine().generation(undefined, { signal }), nowMs, timeMs };
  }

  /** Returns the conversation and the number for a new call. */
  take(): Pick<CallAttempt, "conversation" | "number"> {
    const number = ++this.#lastNumber;
    return { conversation: this.#free.pop() ?? `${this.#id}-${number}`, number };
  }

  /**
   * Lets a later call reuse the conversation of a call that has its response. The conversation of a call without a
   * response is not reused, because that call might still run, and saving a higher number in its conversation would
   * reject it.
   */
  free(conversation: string): void {
    this.#free.push(conversation);
  }
}
