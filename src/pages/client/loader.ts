/**
 * Keeps the data of a subscription to an actor current. A broadcast can overtake the result of a load, or the other way
 * round. Both have a position in the actor's history, so the page skips the broadcasts that the result already reflects.
 */

import type { Positioned } from "../../features/actors/messages.ts";
import { ConclaveError, hasCode, invalidArgument } from "../../platform/errors.ts";
import type { Timer } from "../../platform/runtime/environment.ts";
import type { PageEnvironment } from "./connection.ts";
import { Items } from "./items.ts";

export interface LoaderOptions {
  readonly environment: PageEnvironment;
  /** Calls the method that returns the data. */
  load(signal: AbortSignal): Promise<unknown>;
  /** Whether the program still waits after a temporary failure. */
  canRetry(): boolean;
  onLoad(value: Uint8Array): void;
  onMessage(value: Uint8Array): void;
  onError(error: Error): void;
}

/** `loading` collects the broadcasts that arrive before the result. `waiting` drops them, because a load will follow. */
type Phase =
  | { readonly type: "waiting"; readonly timer?: Timer }
  | { readonly type: "loading"; readonly early: Positioned[]; hasGap: boolean }
  | { readonly type: "current"; readonly token: number; readonly sequence: number };

const FIRST_DELAY_MS = 500;
const MAX_DELAY_MS = 15_000;

/** Whether a new call would fail in the same way. */
const isFinal = (error: unknown): boolean =>
  !(error instanceof ConclaveError) || hasCode(error, "FORBIDDEN", "INVALID_ARGUMENT", "ACTOR_FAILED", "TOO_LARGE");

export class Loader {
  readonly #options: LoaderOptions;
  readonly #stopping = new AbortController();
  #phase: Phase = { type: "waiting" };
  #failures = 0;

  constructor(options: LoaderOptions) {
    this.#options = options;
  }

  /** Called when the subscription has become active, and might have missed broadcasts before. */
  load(): void {
    if (this.#phase.type === "loading") this.#phase.hasGap = true;
    else void this.#load();
  }

  receive(broadcast: Positioned): void {
    const phase = this.#phase;
    const [token, sequence, value] = broadcast;
    if (phase.type === "loading") phase.early.push(broadcast);
    if (phase.type === "current" && (token - phase.token || sequence - phase.sequence) > 0)
      this.#options.onMessage(value);
  }

  stop(): void {
    this.#stopping.abort();
    this.#setPhase({ type: "waiting" });
  }

  async #load(): Promise<void> {
    const { environment, load, canRetry, onLoad, onError } = this.#options;
    const { signal } = this.#stopping;
    const loading: Phase = { type: "loading", early: [], hasGap: false };
    this.#setPhase(loading);
    try {
      const result = await load(signal);
      if (result instanceof Items) {
        void result.return();
        throw invalidArgument("The method of `load` must return its data, and not stream it.");
      }
      if (signal.aborted) return;
      const [token, sequence, value] = result as Positioned;
      this.#failures = 0;
      this.#setPhase({ type: "current", token, sequence });
      onLoad(value);
      if (!loading.hasGap) for (const broadcast of loading.early) this.receive(broadcast);
      else if (!signal.aborted) this.load();
    } catch (error) {
      if (signal.aborted) return;
      if (isFinal(error) || !canRetry()) return onError(error as Error);
      const delayMs = Math.min(FIRST_DELAY_MS * 2 ** this.#failures++, MAX_DELAY_MS) * environment.random.next();
      this.#setPhase({ type: "waiting", timer: environment.clock.setTimer(delayMs, () => this.load()) });
    }
  }

  #setPhase(phase: Phase): void {
    if (this.#phase.type === "waiting") this.#phase.timer?.cancel();
    this.#phase = phase;
  }
}
