/** Jobs that measure how many calls per second a cluster completes. */

import type { Client } from "../../../src/client.ts";
import type { Figures, GrowthJob, ThroughputJob } from "../job.ts";
import { keyOf } from "../ledger.ts";
import { progressReporter, runCallers, type SendReport } from "./callers.ts";
import { Writers } from "./writers.ts";

/** All callers run unmeasured for this share of the measurement, so that V8 also optimizes the code for batches. */
const LEAD_IN = 0.2;

/** @throws Failure, ConclaveError */
export async function runThroughput(
  clients: readonly Client[],
  job: ThroughputJob,
  report: SendReport,
): Promise<Figures> {
  const writers = new Writers({ ...job, clients });
  await writers.connect();
  const call =
    job.operation === "put" ? (connection: number) => writers.put(connection) : await readCall(clients, writers, job);
  const onResult = progressReporter(report);
  const runFor = (seconds: number): Promise<Figures> => {
    const endMs = performance.now() + seconds * 1_000;
    return runCallers({ ...job, call, shouldContinue: (nowMs) => nowMs < endMs, onResult });
  };
  // One caller warms the nodes up, because each of its writes is a log entry of its own.
  let callsLeft = job.warmUpCalls;
  await runCallers({ connections: 1, outstanding: 1, call, shouldContinue: () => callsLeft-- > 0, onResult });
  await runFor(LEAD_IN * job.seconds);
  const figures = await runFor(job.seconds);
  await writers.check();
  return figures;
}

const PREPARATION_CALLERS = 1_000;

/** Writes every key once. Returns a call that reads the keys in turn. */
async function readCall(clients: readonly Client[], writers: Writers, { keys, operation }: ThroughputJob) {
  const { ledger } = writers;
  await runCallers({
    connections: clients.length,
    outstanding: Math.ceil(PREPARATION_CALLERS / clients.length),
    call: (connection) => writers.put(connection),
    shouldContinue: () => ledger.puts < keys,
  });
  // After a linearizable read, the stale reads of a client never return anything older.
  await Promise.all(clients.map((client) => client.get(keyOf(0))));
  const newest = ledger.newest();
  const options = operation === "stale-get" ? ({ consistency: "stale" } as const) : {};
  let reads = 0;
  return async (connection: number): Promise<void> => {
    const key = reads++ % keys;
    ledger.checkValue(key, newest.get(key) ?? 0, await clients[connection]?.get(keyOf(key), options));
  };
}

/** The speed at a milestone is measured over the last puts before it, at most this many. */
const MAX_MEASURED_PUTS = 500_000;

/** @throws Failure, ConclaveError */
export async function runGrowth(clients: readonly Client[], job: GrowthJob, report: SendReport): Promise<void> {
  const writers = new Writers({ ...job, clients });
  await writers.connect();
  const onResult = progressReporter(report);
  const putUntil = (commands: number): Promise<Figures> =>
    runCallers({
      ...job,
      call: (connection) => writers.put(connection),
      shouldContinue: () => writers.ledger.puts < commands,
      onResult,
    });
  for (const commands of job.milestones) {
    await putUntil(commands - Math.min(MAX_MEASURED_PUTS, commands / 2));
    report({ type: "milestone", commands, figures: await putUntil(commands) });
  }
  await writers.check();
}
