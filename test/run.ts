/**
 * Runs the test files in a few processes, on the runtime that runs this file, and adds up the results that uvu reports.
 * With `--full`, each file has its own process. The last line is `N passed, N failed`.
 *
 *     node test/run.ts [PATTERN...] [--full] [--slow-only] [--without A,B]
 *
 * PATTERN selects files whose path contains it; `--without` excludes files by parts of their paths; `--full` includes
 * slow tests (`test.slow` in support/suite.ts); with `--slow-only` as well, only those run, and random tests with all values.
 */

import { readdirSync, readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { parseArgs } from "node:util";
import { type FileRun, TestProcess } from "./support/test-process.ts";

const PROCESSORS = os.availableParallelism();

interface Result {
  readonly passed: number;
  readonly skipped: number;
  readonly failed: number;
}

/** Their files take longest, so they start first. */
const SLOW_FOLDERS = /^(end-to-end|scripts|tools\/(simulation|cli)|platform\/(security|runtime))/;

/** Their slow tests use all processors or a browser, so each of these files runs alone. */
const RUN_ALONE = /^hosts|^deployments\/(?!bundlers|git|next|runtimes|windows)|^end-to-end\/page|security\/strangers/;

/** Matches the sources of files that change or measure their whole process. The comment goes on with the reason. */
const NEEDS_OWN_PROCESS = /^\/\/ Needs its own process: /m;
/** Matches the sources of files with slow tests. */
const SLOW_TESTS = /\.slow\b/;
/** Matches the sources of files whose other tests also do more with `--full`. */
const LONGER_TESTS = /\bruns\(|IS_QUICK_RUN|\/packed\.ts"|\/hosts\.ts"/;

const folder = import.meta.dirname;
const { positionals, values } = parseArgs({
  options: {
    full: { type: "boolean", default: false },
    "slow-only": { type: "boolean", default: false },
    without: { type: "string", default: "" },
  },
  allowPositionals: true,
});
const patterns = positionals.length === 0 ? [""] : positionals;
const without = values.without.split(",").filter((part) => part !== "");
const sourceOf = (file: string): string => readFileSync(path.join(folder, file), "utf8");
const files = readdirSync(folder, { recursive: true, encoding: "utf8" })
  .map((file) => file.replaceAll(path.sep, "/"))
  .filter((file) => file.endsWith(".test.ts") && patterns.some((pattern) => file.includes(pattern)))
  .filter((file) => !without.some((part) => file.includes(part)))
  .filter((file) => !values["slow-only"] || SLOW_TESTS.test(sourceOf(file)) || LONGER_TESTS.test(sourceOf(file)))
  .sort((a, b) => Number(SLOW_FOLDERS.test(b)) - Number(SLOW_FOLDERS.test(a)) || a.localeCompare(b));

const environment = {
  ...process.env,
  FORCE_COLOR: "0",
  // Loading the sources takes Node 0.6 s of CPU time without this cache, and 0.2 s with it. Scripts share it.
  NODE_COMPILE_CACHE: path.join(folder, "..", "node_modules", ".cache", "conclave"),
};
const numberAfter = (output: string, label: string): number => {
  const matches = [...output.matchAll(new RegExp(`^\\s*${label}:\\s+(\\d+)`, "gm"))];
  return matches.reduce((sum, match) => sum + Number(match[1]), 0);
};

/** Which tests of a file run: see support/suite.ts. */
function selectTests(file: string): "full" | "quick" | "slow" {
  if (!values.full) return "quick";
  return values["slow-only"] && !LONGER_TESTS.test(sourceOf(file)) ? "slow" : "full";
}

const results: Result[] = [];

function report(file: string, run: FileRun, earlierFiles: readonly string[]): void {
  const { output, hasExited, seconds, cpuSeconds } = run;
  const total = numberAfter(output, "Total");
  const passed = numberAfter(output, "Passed");
  const skipped = numberAfter(output, "Skipped");
  // A file also fails if its process crashes or runs no tests.
  const failed = Math.max(total - passed, hasExited || total + skipped === 0 ? 1 : 0);
  results.push({ passed, skipped, failed });
  const counts = [`${passed} passed`, skipped > 0 && `${skipped} skipped`, failed > 0 && `${failed} FAILED`];
  const times = `${seconds.toFixed(1)} s${cpuSeconds === null ? "" : `, CPU ${cpuSeconds.toFixed(1)} s`}`;
  console.log(`${failed > 0 ? "✘" : "✔"} ${file}: ${counts.filter(Boolean).join(", ")} (${times})`);
  if (failed > 0) {
    console.log(output);
    if (earlierFiles.length > 0) console.log(`  Its process had already run: ${earlierFiles.join(" ")}\n`);
    return;
  }
  const notes = output.split("\n").filter((line) => /^(skipped|note): /.test(line));
  for (const note of notes) console.log(`  ${note.replace(/^note: /, "")}`);
}

async function runFiles(queue: string[], atOnce: number): Promise<void> {
  const runQueue = async (): Promise<void> => {
    let shared: TestProcess | null = null;
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const start = (): TestProcess => new TestProcess({ ...environment, CONCLAVE_TESTS: selectTests(file) });
      const isShared = !values.full && !NEEDS_OWN_PROCESS.test(sourceOf(file));
      if (isShared) shared ??= start();
      const child = (isShared ? shared : null) ?? start();
      const run = await child.run(file);
      report(file, run, child.files.slice(0, -1));
      if (!isShared) child.close();
      else if (run.hasExited) shared = null;
    }
    shared?.close();
  };
  await Promise.all(Array.from({ length: atOnce }, runQueue));
}

const isAlone = (file: string): boolean => values.full && RUN_ALONE.test(file);
await runFiles(
  files.filter((file) => !isAlone(file)),
  // Slow tests mostly wait for sockets, disks and timers; the others mostly compute.
  values.full ? 2 * PROCESSORS : PROCESSORS + 1,
);
await runFiles(files.filter(isAlone), 1);

const sum = (pick: (result: Result) => number): number => results.reduce((total, result) => total + pick(result), 0);
const failed = sum((result) => result.failed);
console.log(`\nuvu on ${path.basename(process.execPath)}:`);
console.log(`  Total:     ${sum((result) => result.passed + result.failed)}`);
console.log(`  Passed:    ${sum((result) => result.passed)}`);
console.log(
  `  Skipped:   ${sum((result) => result.skipped)}${values.full ? "" : ' ("npm run test:full" includes slow tests)'}`,
);
console.log(`${sum((result) => result.passed)} passed, ${failed} failed`);
process.exitCode = failed > 0 || results.length === 0 ? 1 : 0;
