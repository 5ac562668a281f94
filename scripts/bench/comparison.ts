/** Measures the same calls with several systems, in alternating rounds. */

import { readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { table } from "../../src/tools/cli/console/index.ts";
import type { Figures } from "./job.ts";
import { runCallers } from "./load/callers.ts";
import { median } from "./samples.ts";

export interface SpeedOptions {
  readonly rounds: number;
  /** The duration of each measurement. Half of it passes before, to warm up. */
  readonly seconds: number;
  readonly onProgress: (text: string) => void;
}

export type Call = (caller: number) => Promise<void>;

/** The call that each system makes, by the name of the system. */
export type Calls = ReadonlyMap<string, Call>;

export interface SpeedResult {
  readonly workload: string;
  readonly callers: number;
  readonly system: string;
  /** The medians of all rounds. */
  readonly figures: Figures;
  /** The slowest and the fastest round. */
  readonly opsRange: readonly [number, number];
}

const CALLERS = [1, 64];

export async function measureSpeed(
  workloads: Readonly<Record<string, Calls>>,
  { rounds, seconds, onProgress }: SpeedOptions,
): Promise<SpeedResult[]> {
  const measurements = Object.entries(workloads).flatMap(([workload, calls]) =>
    CALLERS.flatMap((callers) =>
      [...calls].map(([system, call]) => ({ workload, callers, system, call, results: [] as Figures[] })),
    ),
  );
  for (let round = 1; round <= rounds; round++) {
    for (const { workload, callers, system, call, results } of measurements) {
      onProgress(`round ${round} of ${rounds}: ${workload}, ${callers} callers, ${system}`);
      const runFor = (durationMs: number): Promise<Figures> => {
        const endMs = performance.now() + durationMs;
        return runCallers({ connections: callers, outstanding: 1, call, shouldContinue: (nowMs) => nowMs < endMs });
      };
      await runFor(500 * seconds);
      results.push(await runFor(1_000 * seconds));
    }
  }
  return measurements.map(({ results, call: _, ...measurement }) => {
    const medianOf = (name: keyof Figures): number => median(results.map((figures) => figures[name]));
    const ops = results.map((figures) => figures.ops);
    return {
      ...measurement,
      figures: { ops: medianOf("ops"), p50_ms: medianOf("p50_ms"), p99_ms: medianOf("p99_ms") },
      opsRange: [Math.min(...ops), Math.max(...ops)],
    };
  });
}

/** The jobs for which callers wait. */
export class PendingJobs {
  readonly #waiting = new Map<string, () => void>();
  #added = 0;

  /** Returns a call that adds a job, and waits until its id is passed to `onDone`. */
  callOf(addJob: (id: string) => Promise<unknown>): Call {
    return async () => {
      const id = `job-${this.#added++}`;
      const done = new Promise<void>((resolve) => this.#waiting.set(id, resolve));
      await addJob(id);
      await done;
    };
  }

  readonly onDone = (id: string): void => {
    this.#waiting.get(id)?.();
    this.#waiting.delete(id);
  };
}

export const grouped = (value: number): string => value.toLocaleString("en-US");

export const speedText = (results: readonly SpeedResult[]): string =>
  table([
    ["", "callers", "system", "per second", "range", "p50 ms", "p99 ms"],
    ...results.map(({ workload, callers, system, figures: { ops, p50_ms, p99_ms }, opsRange }) => [
      workload,
      `${callers}`,
      system,
      grouped(ops),
      opsRange.map(grouped).join(" - "),
      p50_ms.toFixed(2),
      p99_ms.toFixed(2),
    ]),
  ]);

/** Returns the version of an installed package. */
function versionOf(name: string): string {
  const file = path.join(import.meta.dirname, "..", "..", "node_modules", name, "package.json");
  return `${name} ${JSON.parse(readFileSync(file, "utf8")).version}`;
}

/** Returns a line with the server, the versions of the packages and of Node, and the processors. */
export function setupText(server: string, packages: readonly string[]): string {
  const processors = `${os.availableParallelism()} x ${os.cpus()[0]?.model}`;
  return [server, ...packages.map(versionOf), `node ${process.versions.node}`, processors].join(", ");
}
