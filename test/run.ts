/**
 * Runs the test files in a few processes, on the runtime that runs this file, and adds up the results that uvu reports.
 * The last line is `N passed, N failed`. Each file declares when and how it runs: see support/test-files.ts.
 *
 *     node test/run.ts [PATTERN...] [--full] [--slow-only] [--virtual-only] [--without TAG] [--list]
 *
 * Without arguments, it needs only the packages that `npm ci` installs, leaves out the files with the tag `@heavy`, and
 * prints one line for each folder.
 *
 * - PATTERN selects the files whose path contains it, and prints one line for each file.
 * - `--full` includes slow tests (`test.slow` in support/suite.ts), and gives random tests all their values.
 * - `--slow-only`, with `--full`, leaves out the tests that a run without `--full` covers.
 * - `--virtual-only` runs only the quick tests in virtual time, for example with another `CONCLAVE_TEST_SEED`.
 * - `--without` leaves out the files that have a tag. `--without full-tier` also leaves out each `test.full`.
 * - `--list` prints the selected files, and runs nothing.
 *
 * With a folder in `CONCLAVE_TEST_RECORD`, it runs only the files that have not passed before: see support/test-record.ts.
 */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { parseArgs } from "node:util";
import { ProgressLine } from "../scripts/bench/progress-line.ts";
import { installPackages } from "./packages/install.ts";
import { describeHeavyFiles } from "./support/heavy-files.ts";
import { findTestFiles, parseTag, readTestFile, type TestFile } from "./support/test-files.ts";
import { type FileRun, TestProcess } from "./support/test-process.ts";
import { type Result, readPass, recordResult } from "./support/test-record.ts";
import { type Selection, selectTests } from "./support/test-selection.ts";

const PROCESSORS = os.availableParallelism();
const RUNTIME = "Deno" in globalThis ? "deno" : "Bun" in globalThis ? "bun" : "node";
const SEED = process.env["CONCLAVE_TEST_SEED"];
const RECORD = process.env["CONCLAVE_TEST_RECORD"];

const { positionals, values } = parseArgs({
  options: {
    full: { type: "boolean", default: false },
    "slow-only": { type: "boolean", default: false },
    "virtual-only": { type: "boolean", default: false },
    without: { type: "string", multiple: true, default: [] },
    list: { type: "boolean", default: false },
  },
  allowPositionals: true,
});

const selection: Selection = {
  runtime: RUNTIME,
  isNamed: positionals.length > 0,
  full: values.full,
  slowOnly: values["slow-only"],
  virtualOnly: values["virtual-only"],
  without: values.without.map((word) => parseTag(word, "--without")),
};
const selected = findTestFiles()
  .filter((name) => !selection.isNamed || positionals.some((pattern) => name.includes(pattern)))
  .map(readTestFile)
  .filter((file) => selectTests(file, selection).length > 0)
  .sort((a, b) => Number(b.tags.has("long")) - Number(a.tags.has("long")) || a.name.localeCompare(b.name));
const results = selected.flatMap((file) => (RECORD && readPass(RECORD, file.name)) || []);
const files = selected.filter((file) => !results.some((result) => result.file === file.name));

/** The test files share this folder, so that the package is not built for each of them. */
const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-tests-"));
process.once("exit", () => rmSync(folder, { recursive: true, force: true }));

const environment = {
  ...process.env,
  FORCE_COLOR: "0",
  CONCLAVE_TEST_FOLDER: folder,
  // Loading the sources takes Node 0.6 s of CPU time without this cache, and 0.2 s with it. Scripts share it.
  NODE_COMPILE_CACHE: path.join(import.meta.dirname, "..", "node_modules", ".cache", "conclave"),
};
const numberAfter = (output: string, label: string): number => {
  const matches = [...output.matchAll(new RegExp(`^\\s*${label}:\\s+(\\d+)`, "gm"))];
  return matches.reduce((sum, match) => sum + Number(match[1]), 0);
};

const cpuSecondsByFile = new Map<string, number>();
const progress = new ProgressLine({ isSilent: process.stderr.isTTY !== true });
const showsEachFile = values.full || positionals.length > 0;

/** Returns `raft/` for `raft/golden.test.ts`. The files directly in test/ count as one folder. */
const folderOf = (file: string): string => /^[^/]+\//.exec(file)?.[0] ?? "*.test.ts";

const sum = (some: readonly Result[], count: Exclude<keyof Result, "file">): number =>
  some.reduce((total, result) => total + result[count], 0);

function summarize(title: string, some: readonly Result[]): string {
  const passed = sum(some, "passed");
  const skipped = sum(some, "skipped");
  const failed = sum(some, "failed");
  const counts = [`${passed} passed`, skipped > 0 && `${skipped} skipped`, failed > 0 && `${failed} FAILED`];
  return `${failed > 0 ? "✘" : "✔"} ${title}: ${counts.filter(Boolean).join(", ")}`;
}

/** Prints the line of a folder, if all of its files have run. A folder with only slow tests gets no line. */
function reportFolder(name: string): void {
  const finished = results.filter(({ file }) => folderOf(file) === name);
  if (finished.length < selected.filter((file) => folderOf(file.name) === name).length) return;
  if (sum(finished, "passed") + sum(finished, "failed") > 0) console.log(summarize(name, finished));
}

function report(file: string, run: FileRun, earlierFiles: readonly string[]): void {
  const { output, hasExited, seconds, cpuSeconds } = run;
  const total = numberAfter(output, "Total");
  const passed = numberAfter(output, "Passed");
  // uvu also calls the tests of other tiers skipped.
  const notRun = numberAfter(output, "Skipped");
  const skipped = output.match(/^skipped: /gm)?.length ?? 0;
  // A file also fails if its process crashes or runs no tests.
  const failed = Math.max(total - passed, hasExited || total + notRun === 0 ? 1 : 0);
  const result = { file, passed, skipped, leftOut: notRun - skipped, failed };
  results.push(result);
  if (RECORD) recordResult(RECORD, result, output);
  if (cpuSeconds !== null) cpuSecondsByFile.set(file, cpuSeconds);
  progress.clear();
  const times = `${seconds.toFixed(1)} s${cpuSeconds === null ? "" : `, CPU ${cpuSeconds.toFixed(1)} s`}`;
  if (showsEachFile || failed > 0) console.log(`${summarize(file, [result])} (${times})`);
  if (failed > 0) {
    console.log(output);
    if (!hasExited && total + notRun === 0) console.log("  The file has run no test. Does it end with `test.run()`?");
    if (SEED !== undefined) console.log(`  To repeat it: CONCLAVE_TEST_SEED=${SEED} node test/${file}`);
    if (earlierFiles.length > 0) console.log(`  Its process had already run: ${earlierFiles.join(" ")}\n`);
  } else if (showsEachFile) {
    const notes = output.split("\n").filter((line) => /^(skipped|note): /.test(line));
    for (const note of notes) console.log(`  ${note.replace(/^note: /, "")}`);
  }
  if (!showsEachFile) reportFolder(folderOf(file));
  progress.show(() => `${results.length} of ${selected.length} files have run`);
}

async function runFiles(queue: TestFile[], atOnce: number): Promise<void> {
  const runQueue = async (): Promise<void> => {
    /** By the kinds of tests that they run. */
    const shared = new Map<string, TestProcess>();
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const kinds = selectTests(file, selection).join();
      const isShared = !file.tags.has("own-process") && !(values.full && file.hasSlowRealTests);
      const env = { ...environment, CONCLAVE_TESTS: kinds };
      const child = (isShared ? shared.get(kinds) : null) ?? new TestProcess(env, isShared);
      const run = await child.run(file.name);
      report(file.name, run, child.files.slice(0, -1));
      if (!isShared) child.close();
      else if (run.hasExited) shared.delete(kinds);
      else shared.set(kinds, child);
    }
    for (const child of shared.values()) child.close();
  };
  await Promise.all(Array.from({ length: atOnce }, runQueue));
}

const isAlone = (file: TestFile): boolean => values.full && file.tags.has("alone");
if (selected.length === 0) {
  console.error("No test file is selected. Check the pattern, and the tags of the files that it matches.");
  process.exit(1);
}
if (values.list) {
  const lines = files.map((file) => `${file.name} ${selectTests(file, selection)}${isAlone(file) ? " alone" : ""}`);
  console.log(lines.join("\n"));
  process.exit(0);
}

if (results.length > 0) console.log(`${results.length} of ${selected.length} files have passed before.`);
const isWholePlainRun = RUNTIME === "node" && process.argv.length === 2 && results.length === 0;
if (values.full || files.some((file) => file.tags.has("other-packages"))) installPackages();
await runFiles(
  files.filter((file) => !isAlone(file)),
  // Slow tests mostly wait for sockets, disks and timers; the others mostly compute.
  values.full ? 2 * PROCESSORS : PROCESSORS + 1,
);
await runFiles(files.filter(isAlone), 1);

progress.clear();
if (isWholePlainRun) for (const line of describeHeavyFiles(cpuSecondsByFile)) console.log(line);
const passed = sum(results, "passed");
const skipped = sum(results, "skipped");
const failed = sum(results, "failed");
console.log(`\nuvu on ${path.basename(process.execPath)}:`);
console.log(`  Total:     ${passed + failed}`);
console.log(`  Passed:    ${passed}`);
if (skipped > 0) console.log(`  Skipped:   ${skipped}, which can't run on this host`);
if (!values.full && sum(results, "leftOut") > 0)
  console.log('  These were the quick tests. "npm run test:full" adds the slow ones.');
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed > 0 ? 1 : 0;
