/** Reduces a failing run to fewer faults and events. */

import { DEFAULT_EVENTS, simulate } from "./simulate.ts";
import type { SimulationOptions, SimulationResult } from "./types.ts";

/** The options of `shrink`. */
export interface ShrinkOptions {
  /** The maximum number of runs; default 200. */
  readonly maxAttempts?: number;
  /** Called after each run, with the size of the smallest failing run so far. */
  readonly onAttempt?: (progress: {
    readonly attempts: number;
    readonly faults: number;
    readonly events: number;
  }) => void;
  /** The function that is called in place of `simulate`, for example to detect other failures. */
  readonly simulate?: (options: SimulationOptions) => Promise<SimulationResult>;
}

/** The smallest failing run that `shrink` has found. */
export interface ShrinkResult {
  /** The options that reproduce the run. */
  readonly options: SimulationOptions;
  readonly result: SimulationResult;
  /** The number of runs that `shrink` has made. */
  readonly attempts: number;
}

const MAX_ATTEMPTS = 200;
/** The search for a shorter run ends when its step size falls below this share of the events. */
const MIN_STEP_SHARE = 1 / 32;

/**
 * Removes faults from a failing run, and ends it earlier, as long as the same invariant is violated. It removes faults
 * by delta debugging (Zeller and Hildebrandt, 2002): first half of them, then smaller parts, until every single fault
 * is needed or `maxAttempts` runs were made. The same run always gives the same result.
 *
 * @param failing the result of `simulate` with these options
 * @throws RangeError if no invariant was violated
 */
export async function shrink(
  options: SimulationOptions,
  failing: SimulationResult,
  shrinkOptions: ShrinkOptions = {},
): Promise<ShrinkResult> {
  const search = new Search(options, failing, shrinkOptions);
  await search.endEarlier();
  await search.removeFaults();
  await search.endEarlier();
  return search.smallest;
}

class Search {
  readonly #options: ShrinkOptions;
  readonly #failing: SimulationResult;
  #best: Omit<ShrinkResult, "attempts">;
  #attempts = 0;

  constructor(options: SimulationOptions, failing: SimulationResult, shrinkOptions: ShrinkOptions) {
    if (failing.violation === null) throw new RangeError("this run has not violated any invariant");
    this.#options = shrinkOptions;
    this.#failing = failing;
    this.#best = endAtViolation(options, failing);
  }

  get smallest(): ShrinkResult {
    return { ...this.#best, attempts: this.#attempts };
  }

  get #isFinished(): boolean {
    return this.#attempts >= (this.#options.maxAttempts ?? MAX_ATTEMPTS);
  }

  get #faults(): readonly number[] {
    return this.#best.result.faults;
  }

  get #events(): number {
    return this.#best.options.events ?? DEFAULT_EVENTS;
  }

  async removeFaults(): Promise<void> {
    // Tries without faults first, because many bugs need no fault at all.
    if (this.#faults.length === 0 || (await this.#failsWith({ faults: [] }))) return;
    for (let parts = 2; parts <= this.#faults.length && !this.#isFinished;) {
      if (await this.#removeOnePart(parts)) parts = Math.max(parts - 1, 2);
      else if (parts === this.#faults.length) return;
      else parts = Math.min(2 * parts, this.#faults.length);
    }
  }

  /** Divides the faults into parts, and removes the first part that is not needed. Returns false if all are needed. */
  async #removeOnePart(parts: number): Promise<boolean> {
    const faults = this.#faults;
    for (let part = 0; part < parts; part++) {
      const start = Math.floor((part * faults.length) / parts);
      const end = Math.floor(((part + 1) * faults.length) / parts);
      if (await this.#failsWith({ faults: faults.filter((_, i) => i < start || i >= end) })) return true;
    }
    return false;
  }

  /**
   * Searches for a shorter run that also fails. This is needed only if the violation was found during or after the
   * recovery, because the time of the violation then does not tell when the bug occurred.
   */
  async endEarlier(): Promise<void> {
    const { violation } = this.#best.result;
    if (violation !== null && violation.event <= this.#events) return;
    const minStep = Math.max(1, Math.floor(this.#events * MIN_STEP_SHARE));
    for (let step = Math.floor(this.#events / 2); step >= minStep && !this.#isFinished;) {
      const events = this.#events - step;
      if (events < 1 || !(await this.#failsWith({ events }))) step = Math.floor(step / 2);
    }
  }

  async #failsWith(changes: Pick<SimulationOptions, "faults" | "events">): Promise<boolean> {
    if (this.#isFinished) return false;
    const options = { ...this.#best.options, ...changes };
    this.#attempts++;
    const result = await (this.#options.simulate ?? simulate)(options);
    const fails = result.violation?.invariant === this.#failing.violation?.invariant;
    if (fails) this.#best = endAtViolation(options, result);
    this.#options.onAttempt?.({ attempts: this.#attempts, faults: this.#faults.length, events: this.#events });
    return fails;
  }
}

/** Removes the events after the violation. */
function endAtViolation(options: SimulationOptions, result: SimulationResult): Omit<ShrinkResult, "attempts"> {
  const { events = DEFAULT_EVENTS } = options;
  return { options: { ...options, events: Math.min(events, result.violation?.event ?? events) }, result };
}
