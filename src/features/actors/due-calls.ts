/** Runs the scheduled calls that the cluster reports as due for a host. See also `scheduled-calls.ts`. */

import type { ClientOf } from "../../client/machine-client.ts";
import { Backoff } from "../../platform/retry.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { watchState } from "../shared/watch-state.ts";
import { repeatDelayMs } from "./actor-store.ts";
import type { AwakeActor } from "./awake-actor.ts";
import type { actors } from "./machine.ts";
import { dueTopic } from "./scheduled-calls.ts";
import type { DueCall } from "./state.ts";

export interface DueCallsOptions {
  readonly environment: ClientEnvironment;
  readonly host: string;
  machine(): ClientOf<typeof actors>;
  /** Returns an actor, or null if this host may not run it. */
  wake(name: string): AwakeActor | null;
}

export class DueCalls {
  readonly #options: DueCallsOptions;
  /** The keys of the calls that run, or wait for another attempt. */
  readonly #running = new Set<string>();
  readonly #stopping = new AbortController();
  #watching: AbortController | null = null;

  constructor(options: DueCallsOptions) {
    this.#options = options;
  }

  /** Runs the calls that are due now, and all later ones. Has to be called whenever the host has got more slots. */
  watch(): void {
    this.#watching?.abort();
    this.#watching = new AbortController();
    void this.#watch(this.#watching.signal);
  }

  stop(): void {
    this.#watching?.abort();
    this.#stopping.abort();
  }

  async #watch(signal: AbortSignal): Promise<void> {
    const { environment, host, machine } = this.#options;
    const backoff = new Backoff(environment);
    while (!signal.aborted) {
      const updates = watchState({
        environment,
        signal,
        page: (after) => machine().dueCalls({ host, after }, { signal }),
        changes: async function* (fromRevision) {
          for await (const { revision, change } of machine().changes({ topic: dueTopic(host), fromRevision, signal })) {
            if ("key" in change) yield { revision, change };
          }
        },
      });
      try {
        for await (const update of updates) {
          for (const call of update.type === "current" ? update.entries : [update.change]) void this.#run(call);
        }
      } catch (error) {
        await backoff.wait(error, signal);
      }
    }
  }

  /** An actor stops if it can't load or save its state. The call is then still due, and is not reported again. */
  async #run(call: DueCall): Promise<void> {
    const { environment, wake } = this.#options;
    const { signal } = this.#stopping;
    if (this.#running.has(call.key)) return;
    this.#running.add(call.key);
    for (let failures = 0; !signal.aborted; failures++) {
      const actor = wake(call.name);
      if (actor === null || (await actor.handleDue(call))) break;
      await sleep(environment.clock, repeatDelayMs(failures), signal);
    }
    this.#running.delete(call.key);
  }
}
