/** `npm run bench:job`: compares the cost of a plain job in the working tree with its cost at an earlier commit. */

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, symlinkSync } from "node:fs";
import * as path from "node:path";
import { createCommand, integer } from "../../src/tools/cli/processes/command.ts";
import { startProcesses } from "./compare/conclave.ts";
import { grouped, onProgress, setupText } from "./comparison.ts";
import type { JobCost } from "./job-cost/app-process.ts";
import { markdown } from "./ratios.ts";
import { median } from "./samples.ts";
import { nextFolder, runProgram, withSystems } from "./systems.ts";

const { against, jobs, rounds } = createCommand("npm run bench:job --")
  .description("Measures the CPU time, log entries and memory of a job, now and at an earlier commit, in turns.")
  .option("--against <commit>", "the earlier commit", "HEAD")
  .option("--jobs <n>", "the number of jobs in each measurement", integer(100, 1_000_000), 20_000)
  .option("--rounds <n>", "how often each version is measured", integer(1, 1_000), 5)
  .parse()
  .opts();

const PROJECT = path.join(import.meta.dirname, "..", "..");
const PROGRAM = path.join(import.meta.dirname, "job-cost", "app-process.ts");
const FIGURES: Readonly<Record<keyof JobCost, string>> = {
  cpuUs: "µs of CPU for a job, with 64 at a time",
  entries: "log entries for a job that is alone",
  waitingHeapBytes: "bytes of heap for a waiting job",
  waitingQuotaBytes: "bytes of quota for a waiting job",
  keptHeapBytes: "bytes of heap for a completed job",
  keptQuotaBytes: "bytes of quota for a completed job",
};

/** Returns a folder with the sources of a commit, and with the installed packages. */
function checkOut(commit: string): string {
  const folder = nextFolder();
  mkdirSync(folder, { recursive: true });
  const archive = path.join(folder, "sources.tar");
  execFileSync("git", ["archive", "--output", archive, commit, "src", "package.json"], { cwd: PROJECT });
  execFileSync("tar", ["-xf", archive], { cwd: folder });
  symlinkSync(path.join(PROJECT, "node_modules"), path.join(folder, "node_modules"));
  return folder;
}

/** Each measurement has a new process, because V8 optimizes each process a little differently. */
function measure(project: string): Promise<JobCost> {
  const dataDir = nextFolder();
  const start = () => startProcesses(dataDir, PROGRAM, [{ project, dataDir, jobs }], { NODE_OPTIONS: "--expose-gc" });
  return withSystems([start], async ([app]) => {
    const [child] = app?.children ?? [];
    if (child === undefined) throw new Error("No process was started.");
    const ended = once(child, "exit").then(() => Promise.reject(new Error("The measured process has ended.")));
    return (await Promise.race([once(child, "message"), ended]))[0];
  });
}

await runProgram(async () => {
  const before = { project: checkOut(against), costs: [] as JobCost[] };
  const now = { project: PROJECT, costs: [] as JobCost[] };
  for (let round = 1; round <= rounds; round++) {
    onProgress(`round ${round} of ${rounds}`);
    for (const { project, costs } of round % 2 === 0 ? [now, before] : [before, now])
      costs.push(await measure(project));
  }
  const rows = (Object.keys(FIGURES) as (keyof JobCost)[]).map((name) => {
    const ratios = now.costs.map((cost, round) => cost[name] / Number(before.costs[round]?.[name]));
    return [
      FIGURES[name],
      ...[before, now].map(({ costs }) => grouped(median(costs.map((cost) => cost[name])), 1)),
      `${median(ratios).toFixed(2)} x`,
      `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`,
    ];
  });
  console.log(`${setupText([])}.\n\n${markdown([["", against, "now", "ratio", "range"], ...rows])}`);
});
