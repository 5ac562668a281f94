/** Measures locks and jobs of several systems, in alternating rounds. */

import type { Figures } from "../job.ts";
import { runCallers } from "../load/callers.ts";
import { median } from "../samples.ts";
import type { System, SystemClient } from "./system.ts";

export interface SpeedOptions {
  readonly rounds: number;
  /** The duration of each measurement. Half of it passes before, to warm up. */
  readonly seconds: number;
  readonly onProgress: (text: string) => void;
}

export interface SpeedResult {
  readonly workload: "locks" | "jobs";
  readonly callers: number;
  readonly system: string;
  /** The medians of all rounds. */
  readonly figures: Figures;
  /** The slowest and the fastest round. */
  readonly opsRange: readonly [number, number];
}

const CALLERS = [1, 64];

export async function measureSpeed(systems: readonly System[], options: SpeedOptions): Promise<SpeedResult[]> {
  const { rounds, seconds, onProgress } = options;
  const connected = await Promise.all(
    systems.map(async (system) => {
      const client = await system.connect();
      return {
        system,
        client,
        calls: { locks: lockCall(client), jobs: system.hasJobs ? await jobCall(client) : null },
      };
    }),
  );
  const measurements = (["locks", "jobs"] as const).flatMap((workload) =>
    CALLERS.flatMap((callers) =>
      connected.flatMap(({ system: { name }, calls }) => {
        const call = calls[workload];
        return call === null ? [] : [{ workload, callers, system: name, call, results: [] as Figures[] }];
      }),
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
  await Promise.all(connected.map(({ client }) => client.close()));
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

type Call = (caller: number) => Promise<void>;

/** Acquires a free lock and releases it. */
const lockCall =
  (client: SystemClient): Call =>
  (caller) =>
    client.withLock(`lock-${caller}`, async () => {});

const CONCURRENCY = 64;

/** Adds a job, and waits until a worker has done it. */
async function jobCall(client: SystemClient): Promise<Call> {
  const pending = new Map<string, () => void>();
  let added = 0;
  await client.runJobs({
    concurrency: CONCURRENCY,
    run: async () => {},
    onDone(id) {
      pending.get(id)?.();
      pending.delete(id);
    },
  });
  return async () => {
    const id = `job-${added++}`;
    const done = new Promise<void>((resolve) => pending.set(id, resolve));
    await client.addJob(id);
    await done;
  };
}
