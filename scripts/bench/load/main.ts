/** A load process: does one job in a cluster through the public client, and checks every result. */

import { createInterface } from "node:readline";
import { ConclaveError } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client.ts";
import { type Config, readConfig } from "../../../src/config/index.ts";
import { exitCodeOf, onStop } from "../../../src/tools/cli/processes/command.ts";
import { connectToCluster } from "../../../src/tools/cli/processes/connect.ts";
import { Failure } from "../failure.ts";
import type { LoadJob, LoadReport, LoadRequest } from "../job.ts";
import { runIdleClients } from "./idle-clients.ts";
import { runGrowth, runThroughput } from "./throughput.ts";
import { runWriter } from "./writers.ts";

/** Longer than any failure that the benchmark causes. */
const CALL_TIMEOUT_MS = 30_000;

const report = (message: LoadReport): void => void process.stdout.write(`${JSON.stringify(message)}\n`);

const onRequest = (listener: (request: LoadRequest) => void): void =>
  void createInterface({ input: process.stdin }).on("line", (line) => listener(JSON.parse(line)));

const connectOne = (config: Config): Promise<Client> => connectToCluster(config, { timeoutMs: CALL_TIMEOUT_MS });
const connectAll = (config: Config, count: number): Promise<Client[]> =>
  Promise.all(Array.from({ length: count }, () => connectOne(config)));

async function runJob(job: LoadJob): Promise<void> {
  const config = await readConfig(job.config);
  switch (job.type) {
    case "throughput": {
      const figures = await runThroughput(await connectAll(config, job.connections), job, report);
      return report({ type: "figures", figures });
    }
    case "growth":
      return runGrowth(await connectAll(config, job.connections), job, report);
    case "writer":
      return runWriter(await connectOne(config), job, report, onRequest);
    case "idle-clients":
      return runIdleClients(() => connectOne(config), job, report);
  }
}

/** Returns the report of an error. For an unexpected error, it includes the stack. */
function failureReport(error: unknown): LoadReport {
  if (error instanceof Failure || error instanceof ConclaveError) {
    return { type: "failed", code: error.code, error: error.message };
  }
  return { type: "failed", code: "INTERNAL", error: error instanceof Error ? (error.stack ?? "") : String(error) };
}

onStop((reason) => process.exit(exitCodeOf(reason)));
// The only argument is the job as JSON.
await runJob(JSON.parse(process.argv[2] ?? "null")).then(
  () => report({ type: "done" }),
  (error: unknown) => report(failureReport(error)),
);
// Exits only after the output was written, because some runtimes would drop the rest.
process.stdout.end(() => process.exit(0));
