/**
 * Tests the simulator: breaks one rule of the real code after another, and counts the seeds until an invariant is violated.
 * Then the real code has to pass a multiple of the seeds that the most difficult mutant needed.
 *
 *     node scripts/simulate.ts --mutants --help
 *
 * `seeds.json` only saves time. With `--known`, a search starts at a seed that once detected the mutant. If a change of
 * the code has changed that run, the search continues with the next seeds, so no change has to update the file.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { Option } from "commander";
import { createCommand, integerOption, repeated } from "../../../src/tools/cli/processes/command.ts";
import { PROFILES, type Profile } from "../faults/profiles.ts";
import type { Detection, Task } from "./detect.ts";
import type { Mutant } from "./mutant.ts";
import { DETECTED_MUTANTS, MUTANTS } from "./mutants.ts";

interface MutantResult {
  readonly mutant: Mutant;
  readonly detections: readonly Detection[];
}

interface Settings {
  readonly mutants: readonly Mutant[];
  /** Replaces the profiles of the mutants. */
  readonly profile: Profile | undefined;
  /** The number of searches for each mutant. */
  readonly starts: number;
  readonly maxSeeds: number;
  readonly events: number;
  /** The real code has to pass this multiple of the most difficult mutant's seeds; 0 to omit it. */
  readonly survive: number;
  readonly maxSurvive: number;
  readonly known: boolean;
  readonly save: boolean;
}

const SEEDS_FILE = path.join(import.meta.dirname, "seeds.json");
const readSeeds = (): Record<string, number> => JSON.parse(readFileSync(SEEDS_FILE, "utf8"));

/** Saves each process most of the time for loading the sources. */
const COMPILE_CACHE = path.join(import.meta.dirname, "..", "..", "..", "node_modules", ".cache", "conclave");

/**
 * The default length of a search. It must be far above the average that the hardest mutants need, or searches fail by
 * chance. If one of 300 seeds detects a mutant, 37 % of searches of 300 seeds miss it, and 0.005 % of searches of 3,000.
 */
const MAX_SEEDS = 3_000;
/** The distance between the first seeds of two searches. */
const START_STEP = 1_000_000;
/** The first seed for the real code, which no mutant uses. */
const REAL_CODE_START = 500_000_000;

/** @returns the exit code: 0 if every mutant was detected, and the real code passed */
export async function runMutants(args: readonly string[]): Promise<number> {
  const settings = readSettings(args);
  const results: MutantResult[] = [];
  for (const mutant of settings.mutants) {
    const result = await testMutant(mutant, settings);
    results.push(result);
    console.log(formatResult(result));
    if (settings.save) saveSeed(result);
  }
  const missed = results.filter((result) => !isDetected(result));
  for (const { mutant } of missed) console.log(`NOT CAUGHT: ${mutant.name}`);
  console.log(`${results.length - missed.length} of ${results.length} mutants caught`);
  const passes = settings.survive === 0 || (await testRealCode(results, settings));
  return missed.length === 0 && passes ? 0 : 1;
}

function readSettings(args: readonly string[]): Settings {
  const count = integerOption(1, Number.MAX_SAFE_INTEGER);
  const values = createCommand("node scripts/simulate.ts --mutants")
    .description("Breaks one rule of the code after the other, and counts the seeds until the simulator detects it.")
    .option("--only <name>", "only this mutant, even if it is rare or redundant; can be repeated", repeated)
    .option("--part <i/n>", "only one of N parts of the mutants", "1/1")
    .addOption(new Option("--profile <name>", "replaces the profiles of the mutants").choices(PROFILES))
    .option("--starts <n>", "the number of searches for each mutant", count, 5)
    .option("--seeds <n>", "the most seeds of a search", count, MAX_SEEDS)
    .option("--events <n>", "the number of events of a seed", count, 10_000)
    .option(
      "--survive <n>",
      "the real code has to pass N times the seeds of the hardest mutant",
      integerOption(0, 1e6),
      200,
    )
    .option("--max-survive <n>", "the most seeds for the real code", count)
    .option("--known", "start with the seeds in seeds.json", false)
    .option("--save", "write the detecting seeds to seeds.json", false)
    .parse(args, { from: "user" })
    .opts();
  const { only, profile, starts, events, survive, maxSurvive = Infinity, known, save } = values;
  const unknown = only?.find((name) => !MUTANTS.some((mutant) => mutant.name === name));
  if (unknown !== undefined) throw new RangeError(`there is no mutant ${unknown}`);
  const selected = only === undefined ? DETECTED_MUTANTS : MUTANTS.filter(({ name }) => only.includes(name));
  const omitted = MUTANTS.length - selected.length;
  if (only === undefined) console.log(`Omitting ${omitted} mutants that are marked as rare or redundant.`);
  // `--part 1/2` and `--part 2/2` can run at the same time, one on each core.
  const [part = 1, parts = 1] = values.part.split("/").map(Number);
  return {
    mutants: selected.filter((_, i) => i % parts === part - 1),
    profile,
    starts,
    maxSeeds: values.seeds,
    events,
    survive,
    maxSurvive,
    known,
    save,
  };
}

/** Reads the file again, because the process of another part may have changed it. */
function saveSeed(result: MutantResult): void {
  const seed = result.detections[0]?.violation?.seed;
  if (seed === undefined || !isDetected(result)) return;
  const seeds = Object.entries({ ...readSeeds(), [result.mutant.name]: seed })
    .filter(([name]) => MUTANTS.some((mutant) => mutant.name === name))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  // The process of another part must never read a file that is half written.
  const temporary = `${SEEDS_FILE}.${process.pid}`;
  writeFileSync(temporary, `${JSON.stringify(Object.fromEntries(seeds), null, 2)}\n`);
  renameSync(temporary, SEEDS_FILE);
}

async function testMutant(given: Mutant, settings: Settings): Promise<MutantResult> {
  const { starts, maxSeeds, events, known } = settings;
  const mutant = { ...given, profile: settings.profile ?? given.profile };
  const { name, profile } = mutant;
  const first = known ? (readSeeds()[name] ?? 1) : 1;
  const firstSeeds = Array.from({ length: starts }, (_, i) => first + i * START_STEP);
  return { mutant, detections: await runTask({ mutant: name, profile, firstSeeds, maxSeeds, events }) };
}

/** Tests each profile with a number of seeds that depends on its most difficult mutant. */
async function testRealCode(results: readonly MutantResult[], settings: Settings): Promise<boolean> {
  const { survive, maxSurvive, events } = settings;
  let passes = true;
  for (const profile of PROFILES) {
    const hardest = Math.max(0, ...results.filter(({ mutant }) => mutant.profile === profile).map(getMedian));
    const maxSeeds = Math.min(maxSurvive, Math.ceil(survive * hardest));
    if (maxSeeds === 0) continue;
    const [result] = await runTask({ mutant: null, profile, firstSeeds: [REAL_CODE_START], maxSeeds, events });
    const { seeds = 0, ms = 0, violation = null } = result ?? {};
    if (result === undefined || violation !== null) passes = false;
    const verdict =
      violation === null
        ? "no violation"
        : `VIOLATION: seed ${violation.seed}, ${violation.invariant}: ${violation.detail}`;
    console.log(`real code, ${profile}: ${seeds} seeds, ${formatSeconds(ms)}, ${verdict}`);
  }
  return passes;
}

/** Runs a task in a new process. */
async function runTask(task: Task): Promise<Detection[]> {
  const child = spawn(process.execPath, [path.join(import.meta.dirname, "detect.ts"), JSON.stringify(task)], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, NODE_COMPILE_CACHE: COMPILE_CACHE },
  });
  const closed = once(child, "close");
  const detections: Detection[] = [];
  for await (const line of createInterface({ input: child.stdout })) detections.push(JSON.parse(line));
  const [code] = await closed;
  if (code === 0 && detections.length === task.firstSeeds.length) return detections;
  throw new Error(`the test of ${task.mutant ?? "the real code"} exited with code ${code}`);
}

const isDetected = ({ detections }: MutantResult): boolean => detections.every(({ violation }) => violation !== null);

function getMedian({ detections }: MutantResult): number {
  const seeds = detections.map((detection) => detection.seeds).sort((a, b) => a - b);
  const middle = seeds.length >> 1;
  const [low = 0, high = 0] = seeds.length % 2 === 0 ? seeds.slice(middle - 1) : [seeds[middle], seeds[middle]];
  return (low + high) / 2;
}

const getInvariants = ({ detections }: MutantResult): string[] =>
  [...new Set(detections.map(({ violation }) => violation?.invariant ?? "none"))].sort();

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`;

function formatResult(result: MutantResult): string {
  const { mutant, detections } = result;
  const ms = detections.reduce((sum, detection) => sum + detection.ms, 0);
  const seeds = detections.map((detection) => detection.seeds).join(" ");
  const columns = `${mutant.name.padEnd(34)} ${mutant.profile.padEnd(11)} median ${getMedian(result)} (${seeds})`;
  return `${columns} ${formatSeconds(ms)}: ${getInvariants(result).join(", ")}`;
}

if (import.meta.main) process.exitCode = await runMutants(process.argv.slice(2));
