/**
 * Wakes the actors whose hooks might be due after they have moved to this process: the actors that have users, and the
 * actors that have saved joins. Such an actor might never get another call, because all its users might have left.
 */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { sleep } from "../../../base/async/wait.ts";
import type { ActorAccess } from "../messages.ts";
import type { AwakeActor, AwakeActorOptions } from "./awake-actor.ts";

export interface UserWakerOptions extends ActorAccess {
  /** The types that have hooks. */
  readonly types: readonly Pick<AwakeActorOptions, "definition" | "presentUsers">[];
  readonly signal: AbortSignal;
  /** Returns an actor, or null if this process must not run it. */
  wake(name: string): AwakeActor | null;
}

/** The number of actors that load at a time. */
const MAX_LOADING = 64;
/** The pause between two searches. The slots of a process that closes move one at a time. */
const PAUSE_MS = 250;

export class UserWaker {
  readonly #options: UserWakerOptions;
  #isRunning = false;
  #isDue = false;

  constructor(options: UserWakerOptions) {
    this.#options = options;
  }

  /** Must be called whenever this process may have acquired slots. */
  wakeAll(): void {
    this.#isDue = this.#options.types.length > 0;
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    const { environment, types, signal } = this.#options;
    this.#isRunning = true;
    while (this.#isDue && !signal.aborted) {
      this.#isDue = false;
      try {
        for (const { definition, presentUsers } of types) {
          await this.#wake(presentUsers.ids.map((id) => `${definition.name}/${id}`));
          await this.#wakeWithJoins(`${definition.name}/`);
        }
      } catch {
        this.#isDue = true;
      }
      await sleep(environment.clock, PAUSE_MS, signal);
    }
    this.#isRunning = false;
  }

  /** Wakes the actors with saved joins whose names are sorted after `name`. */
  async #wakeWithJoins(name: string): Promise<void> {
    const { environment, machine, signal } = this.#options;
    const read = () => machine().actorsWithJoins({ name }, { signal });
    const names = await retryUntilAvailable(environment, read, signal);
    await this.#wake(names);
    const last = names.at(-1);
    if (last !== undefined) await this.#wakeWithJoins(last);
  }

  async #wake(names: readonly string[]): Promise<void> {
    for (let i = 0; i < names.length; i += MAX_LOADING) {
      await Promise.allSettled(names.slice(i, i + MAX_LOADING).map((name) => this.#options.wake(name)?.loading));
    }
  }
}
