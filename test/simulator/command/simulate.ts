/** Simulates clusters, one for each seed, until an invariant is violated or the time is up. */

import { setImmediate } from "node:timers/promises";
import { ProgressLine } from "../../../scripts/bench/progress-line.ts";
import { colours } from "../../../src/tools/cli/output/text.ts";
import { exitCodeOf, onStop } from "../../../src/tools/cli/processes/command.ts";
import { shrink } from "../shrink.ts";
import type { SimulationResult, TraceLine, Violation } from "../types.ts";
import { readPlan, SEEDS_END, type SimulateArguments, type SimulationPlan } from "./arguments.ts";
import { RecordedRun } from "./recorded-run.ts";
import { serveReplay } from "./replay-page.ts";
import {
  addResult,
  createTotals,
  eventsPerSecond,
  formatCommand,
  formatProgress,
  formatSummary,
  formatTraceLine,
  formatViolation,
  type RunOptions,
} from "./report.ts";
import { useStandardFinally } from "./standard-finally.ts";
import { simulateWithRejections } from "./unhandled-rejections.ts";

interface FailedRun {
  readonly options: RunOptions;
  readonly violation: Violation;
  readonly result: SimulationResult;
}

/** Thrown to end the current run after Ctrl-C. */
class Interrupted extends Error {}

const randomSeed = (): number => crypto.getRandomValues(new Uint32Array(1))[0] ?? 0;

class SimulateCommand {
  readonly #plan: SimulationPlan;
  readonly #args: SimulateArguments;
  readonly #progress: ProgressLine;
  readonly #totals = createTotals();
  /** The recordings for the live page; null without `--ui`. */
  readonly recordedRun: RecordedRun | null;
  readonly #startMs = performance.now();
  /** When the final seed ended, so that the reported speed does not include the shrinking. */
  #endMs: number | null = null;
  /** The exit code, if the command was interrupted. */
  #interruptCode: number | null = null;

  constructor(args: SimulateArguments) {
    this.#plan = readPlan(args);
    this.#args = args;
    this.recordedRun = args.ui === true ? new RecordedRun() : null;
    this.#progress = new ProgressLine({ isSilent: args.trace === true });
  }

  interrupt(exitCode: number): void {
    this.#interruptCode = exitCode;
  }

  /** @returns the exit code */
  async run(): Promise<number> {
    let failed: FailedRun | null = null;
    try {
      failed = await this.#runSeeds();
      this.#endMs = performance.now();
      if (failed !== null) this.#printViolation(failed);
      if (failed !== null && this.#args.shrink === true) {
        failed = await this.#shrink(failed);
        this.#printViolation(failed);
      }
    } catch (error) {
      if (!(error instanceof Interrupted)) throw error;
    }
    if (this.#args.json === true) this.#printJson(failed);
    else this.#printSummary(failed);
    return this.#interruptCode ?? (failed === null ? 0 : 1);
  }

  /** Returns the first run that violates an invariant, or null. */
  async #runSeeds(): Promise<FailedRun | null> {
    const { firstSeed, maxSeeds, maxMinutes, profiles, options: common } = this.#plan;
    const first = firstSeed ?? randomSeed();
    const totals = this.#totals;
    const onProgress = ({ events, virtualMs }: { events: number; virtualMs: number }): Promise<void> =>
      this.#yield(() => {
        const current = { ...totals, events: totals.events + events, virtualMs: totals.virtualMs + virtualMs };
        return formatProgress(current, this.#elapsedMs);
      });
    const onTrace = (line: TraceLine): void => this.#print(formatTraceLine(line));
    for (let i = 0; i < maxSeeds && this.#elapsedMs < maxMinutes * 60_000; i++) {
      const profile = profiles[i % profiles.length] ?? "adversarial";
      const options: RunOptions = { ...common, profile, seed: (first + i) % SEEDS_END };
      const tracing = this.#args.trace === true ? { onTrace } : {};
      const recording = this.recordedRun === null ? {} : { onNodeStart: this.recordedRun.onNodeStart };
      const result = await simulateWithRejections({ ...options, onProgress, ...tracing, ...recording });
      addResult(totals, result);
      if (result.violation !== null) return { options, violation: result.violation, result };
    }
    return null;
  }

  async #shrink({ options, violation, result }: FailedRun): Promise<FailedRun> {
    let text = "shrinking";
    const onProgress = (): Promise<void> => this.#yield(() => text);
    const smallest = await shrink({ ...options, onProgress }, result, {
      simulate: simulateWithRejections,
      onAttempt: ({ attempts, faults, events }) => {
        text = `shrinking: ${faults} faults and ${events} events after ${attempts} attempts`;
      },
    });
    const { onProgress: _, ...smallestOptions } = smallest.options;
    return {
      options: smallestOptions,
      violation: smallest.result.violation ?? violation,
      result: smallest.result,
    };
  }

  /** Lets the runtime handle signals and timers. */
  async #yield(getProgress: () => string): Promise<void> {
    await setImmediate();
    if (this.#interruptCode !== null) throw new Interrupted();
    this.#progress.show(getProgress);
  }

  get #elapsedMs(): number {
    return (this.#endMs ?? performance.now()) - this.#startMs;
  }

  #print(text: string): void {
    this.#progress.clear();
    process.stdout.write(`${text}\n`);
  }

  #printViolation({ options, violation, result }: FailedRun): void {
    if (this.#args.json === true) return;
    this.#print(formatViolation(options, violation, result.recentTrace));
  }

  #printSummary(failed: FailedRun | null): void {
    const { maxSeeds } = this.#plan;
    const totals = this.#totals;
    const isComplete = failed === null && this.#interruptCode === null;
    if (isComplete) this.#print(`${colours.green("✔")} no invariant was violated`);
    if (this.#args.trace !== true) this.#print(formatSummary(totals, this.#elapsedMs));
    if (isComplete && Number.isFinite(maxSeeds) && totals.seeds < maxSeeds) {
      this.#print(`The time was up after ${totals.seeds} of ${maxSeeds} seeds.`);
    }
  }

  #printJson(failed: FailedRun | null): void {
    const failure = failed && {
      ...failed.violation,
      ...failed.options,
      faults: failed.result.faults,
      command: formatCommand(failed.options),
    };
    const speed = eventsPerSecond(this.#totals, this.#elapsedMs);
    const isInterrupted = this.#interruptCode !== null;
    this.#print(JSON.stringify({ ...this.#totals, eventsPerSecond: speed, isInterrupted, failure }));
  }
}

export async function run(args: SimulateArguments): Promise<void> {
  if ("Bun" in globalThis) useStandardFinally();
  const simulation = new SimulateCommand(args);
  const stopped = new Promise<void>((resolve) => {
    onStop((reason) => {
      simulation.interrupt(exitCodeOf(reason));
      resolve();
    });
  });
  const exitCode = await simulation.run();
  if (simulation.recordedRun !== null) {
    const { url } = await serveReplay(simulation.recordedRun.getReplay(`seed ${args.seed}`));
    process.stdout.write(`The run is shown at ${url} until you press Ctrl-C.\n`);
    await stopped;
  }
  // Some runtimes discard output that is not written yet when the process exits.
  process.stdout.end(() => process.exit(exitCode));
}
