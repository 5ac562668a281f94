/** Drives the scheduler of a run, and collects its result. */

import { type Count, NO_COVERAGE } from "./coverage.ts";
import type { Scheduler } from "./engine/scheduler.ts";
import { formatWithStack } from "./engine/stacks.ts";
import type { FaultKind } from "./faults/profiles.ts";
import type { ReportViolation } from "./invariants.ts";
import type { SimulationOptions, SimulationResult, TraceLine, Violation } from "./types.ts";

const RECENT_LINES = 60;
const EVENTS_PER_PROGRESS = 2_000;
/** Enough to complete all promise chains before `onProgress`, so that its duration has no effect on the run. */
const MICROTASK_TURNS_BEFORE_PROGRESS = 1_000;

export class RunLog {
  readonly coverage = { ...NO_COVERAGE };
  /** The first violation. Later violations are ignored, because they might be consequences of the first. */
  violation: Violation | null = null;
  readonly #options: SimulationOptions;
  readonly #scheduler: Scheduler;
  readonly #faults: number[] = [];
  readonly #faultCounts: Partial<Record<FaultKind, number>> = {};
  readonly #recentTrace: TraceLine[] = [];

  constructor(options: SimulationOptions, scheduler: Scheduler) {
    this.#options = options;
    this.#scheduler = scheduler;
  }

  readonly report: ReportViolation = (invariant, detail) => {
    this.violation ??= { invariant, detail, atMs: this.#scheduler.nowMs, event: this.#scheduler.events };
  };

  readonly count: Count = (counter, by = 1) => {
    this.coverage[counter] += by;
  };

  addFault(number: number, kind: FaultKind, detail: string): void {
    this.#faults.push(number);
    this.#faultCounts[kind] = (this.#faultCounts[kind] ?? 0) + 1;
    this.trace({ atMs: this.#scheduler.nowMs, process: "", type: "fault", number, kind, detail });
  }

  trace(line: TraceLine): void {
    this.#options.onTrace?.(line);
    this.#recentTrace.push(line);
    if (this.#recentTrace.length > RECENT_LINES) this.#recentTrace.shift();
  }

  /** Runs events until an invariant is violated, or `isDone` returns true. Reports the progress in between. */
  async runUntil(isDone: () => boolean): Promise<void> {
    const scheduler = this.#scheduler;
    const hasEnded = (): boolean => this.violation !== null || isDone();
    while (!hasEnded()) {
      const nextProgress = scheduler.events + EVENTS_PER_PROGRESS;
      await this.advance(Number.POSITIVE_INFINITY, () => hasEnded() || scheduler.events >= nextProgress);
      for (let turn = 0; turn < MICROTASK_TURNS_BEFORE_PROGRESS; turn++) await null;
      await this.#options.onProgress?.({ events: scheduler.events, virtualMs: scheduler.nowMs });
    }
  }

  /** Runs events. Reports an exception that escapes from an event, because it would end a real process. */
  async advance(untilMs: number, isDone: () => boolean): Promise<void> {
    try {
      await this.#scheduler.run(untilMs, isDone);
    } catch (error) {
      const text = formatWithStack(error);
      this.report("no-unexpected-error", `${this.#scheduler.owner?.name ?? "the simulation"}: ${text}`);
    }
  }

  getResult(features: readonly string[], faultKinds: readonly FaultKind[]): SimulationResult {
    return {
      seed: this.#options.seed,
      violation: this.violation,
      events: this.#scheduler.events,
      virtualMs: this.#scheduler.nowMs,
      features,
      faultKinds,
      faults: this.#faults,
      faultCounts: this.#faultCounts,
      coverage: this.coverage,
      recentTrace: this.#recentTrace,
    };
  }
}
