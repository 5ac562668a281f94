/**
 * The types of actors that processes run, and what their definitions allow browsers. A gateway might have no
 * definitions.
 */

import { retryUntilAvailable } from "../base/async/retry.ts";
import type { BrowserAccess } from "../features/actors/machine/state.ts";
import type { GatewayContext } from "../features/client.ts";

/** A deployment that takes a permission away has an effect after about this time. */
const MAX_AGE_MS = 10_000;

export class ActorTypes {
  readonly #context: GatewayContext;
  #running = new Map<string, BrowserAccess>();
  #readAtMs = Number.NEGATIVE_INFINITY;
  #reading = Promise.resolve();
  /** The read that follows `#reading`; null if none is requested. */
  #next: Promise<void> | null = null;

  constructor(context: GatewayContext) {
    this.#context = context;
  }

  /** Returns undefined if no process ran the type at the most recent read. Call `read` before denying a request. */
  find(type: string): BrowserAccess | undefined {
    void this.readIfOlder(MAX_AGE_MS);
    return this.#running.get(type);
  }

  /** Like `read`, but a read that was requested within this time is enough. */
  readIfOlder(ageMs: number): Promise<void> {
    const isOld = this.#context.environment.clock.nowMs() - this.#readAtMs > ageMs;
    return isOld ? this.read() : (this.#next ?? this.#reading);
  }

  /** Resolves after a read that begins after this call. Calls share that read. Never rejects. */
  read(): Promise<void> {
    const { environment, machine, closed: signal } = this.#context;
    this.#readAtMs = environment.clock.nowMs();
    this.#next ??= this.#reading.then(async () => {
      this.#reading = this.#next as Promise<void>;
      this.#next = null;
      const read = () => machine().pageAccess(undefined, { signal });
      this.#running = new Map(await retryUntilAvailable(environment, read, signal).catch(() => []));
    });
    return this.#next;
  }
}
