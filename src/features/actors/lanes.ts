/** Gives the calls of a client what the cluster needs to recognize their attempts: see `features/actors/saved-calls.ts`. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import type { actors } from "./machine.ts";
import { type CallAttempt, GENERATION_MS } from "./saved-calls.ts";

/** The generation is read again after this time, so that it outlasts a call with the longest timeout. */
const READ_AGAIN_MS = GENERATION_MS / 4;

export class Lanes {
  readonly #environment: ClientEnvironment;
  readonly #machine: () => ClientOf<typeof actors>;
  readonly #id: string;
  readonly #free: string[] = [];
  #lastNumber = 0;
  #generation: { readonly sinceMs: number; readonly nowMs: number; readonly timeMs: number } | null = null;

  constructor(environment: ClientEnvironment, machine: () => ClientOf<typeof actors>) {
    this.#environment = environment;
    this.#machine = machine;
    this.#id = environment.random.id();
  }

  /** The start of a recent generation; null if `readGeneration` has to be called first. */
  get sinceMs(): number | null {
    if (this.#generation === null) return null;
    const { clock } = this.#environment;
    const { sinceMs, nowMs, timeMs } = this.#generation;
    // The monotonic clock may stand still while the host sleeps.
    return Math.max(clock.nowMs() - nowMs, clock.timeMs() - timeMs) < READ_AGAIN_MS ? sinceMs : null;
  }

  /** @param name an actor that the client has access to */
  async readGeneration(name: string, signal: AbortSignal): Promise<void> {
    const { clock } = this.#environment;
    const [nowMs, timeMs] = [clock.nowMs(), clock.timeMs()];
    this.#generation = { sinceMs: await this.#machine().generation({ name }, { signal }), nowMs, timeMs };
  }

  /** Returns the place of a new call. */
  take(): Pick<CallAttempt, "lane" | "number"> {
    const number = ++this.#lastNumber;
    return { lane: this.#free.pop() ?? `${this.#id}-${number}`, number };
  }

  /**
   * Frees the lane of a call that has its answer. A call without one may still run, and the next in its lane would
   * reject it.
   */
  free(lane: string): void {
    this.#free.push(lane);
  }
}
