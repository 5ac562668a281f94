/** The main benchmark, `npm run bench`: measures a cluster of real processes, and checks its results. */

import { writeFile } from "node:fs/promises";
import * as os from "node:os";
import { toDiskError } from "../../src/storage/index.ts";
import { errorText } from "../../src/tools/cli/output/text.ts";
import { createCommand, exitCodeOf, fail, onStop } from "../../src/tools/cli/processes/command.ts";
import { BenchRun } from "./bench-run.ts";
import { checkCeiling } from "./ceiling.ts";
import { Failure } from "./failure.ts";
import { measureIdle, measureIdleClients } from "./idle.ts";
import { measureFailover, measureTransfer } from "./leader-changes.ts";
import { type BenchPlan, checkSave, define, readPlan, warnAboutMemoryDisk } from "./plan.ts";
import { ProgressLine } from "./progress-line.ts";
import { jsonOf, type Results } from "./results.ts";
import { resultsText } from "./text.ts";
import { measureGrowth, measureThroughput } from "./throughput.ts";
import { IDLE_CLIENTS } from "./workloads.ts";

const PROGRESS_INTERVAL_MS = 250;

async function run(args: readonly string[]): Promise<void> {
  const values = define(createCommand("npm run bench --")).parse(args, { from: "user" }).opts();
  const plan = readPlan(values);
  if (plan.ceiling !== null) checkCeiling(plan.ceiling);
  if (values.save !== undefined) checkSave(values.save);

  const progress = new ProgressLine();
  let activity = "";
  const benchRun = new BenchRun((text) => {
    activity = text;
  });
  const ticking = setInterval(() => progress.show(() => activity), PROGRESS_INTERVAL_MS);
  const close = async (): Promise<void> => {
    clearInterval(ticking);
    progress.clear();
    await benchRun.close();
  };
  process.on("uncaughtException", (error) => benchRun.fail(error));
  let isStopping = false;
  onStop((reason) => {
    isStopping = true;
    close().then(() => process.exit(exitCodeOf(reason)), fail);
  });

  await warnAboutMemoryDisk(benchRun.folder);
  const results = emptyResults(plan);
  try {
    await measureAll(benchRun, plan, results);
  } catch (error) {
    if (isStopping) return; // `onStop` ends the process.
    await close();
    if (!(error instanceof Failure)) fail(error);
    if (error.code === "INTERRUPTED") process.exit(exitCodeOf("SIGINT"));
    process.stderr.write(`${errorText(error)}\n`);
    process.exit(1);
  }
  await close();
  const text = values.json === true ? jsonOf(results) : resultsText(results);
  const save = async (): Promise<void> => {
    if (values.save !== undefined) await writeFile(values.save, `${jsonOf(results, 2)}\n`);
  };
  // Exits only after the output was written, because some runtimes would drop the rest.
  process.stdout.write(`${text}\n`, () =>
    save().then(
      () => process.exit(0),
      (error: unknown) => fail(toDiskError(error, "--save")),
    ),
  );
}

async function measureAll(benchRun: BenchRun, plan: BenchPlan, results: Results): Promise<void> {
  const isChosen = (name: string): boolean => plan.workloads.includes(name);
  await measureThroughput(benchRun, plan, results);
  if (isChosen("transfer")) results.transfer = await measureTransfer(benchRun, plan);
  if (isChosen("failover")) results.failover = await measureFailover(benchRun, plan);
  if (isChosen("idle")) results.idle = await measureIdle(benchRun, plan);
  for (const { name, clients } of IDLE_CLIENTS) {
    if (isChosen(name)) results.idleClients[name] = await measureIdleClients(benchRun, plan, name, clients);
  }
  if (isChosen("growth")) results.growth = await measureGrowth(benchRun, plan);
}

function emptyResults({ nodes, valueBytes, seconds, warmUpCalls }: BenchPlan): Results {
  const [{ model: cpu = "unknown" } = {}] = os.cpus();
  return {
    nodes,
    value_bytes: valueBytes,
    seconds,
    warm_up_calls: warmUpCalls,
    started: new Date().toISOString(),
    machine: {
      runtime: runtimeName(),
      platform: `${os.platform()} ${os.release()}`,
      cpu,
      cpus: os.availableParallelism(),
    },
    throughput: {},
    idleClients: {},
  };
}

function runtimeName(): string {
  for (const name of ["deno", "bun"]) {
    const version = process.versions[name];
    if (version !== undefined) return `${name} ${version}`;
  }
  return `node ${process.versions.node}`;
}

run(process.argv.slice(2)).catch(fail);
