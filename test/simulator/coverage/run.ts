/**
 * Prints, for each feature of the product, the share of its functions that the simulator calls.
 *
 *     node scripts/simulate.ts --coverage --help
 *
 * V8 counts the calls. It knows the functions inside a function only if that was called: a function that is not reached
 * counts as one, whatever it contains.
 */

import { readdirSync, readFileSync } from "node:fs";
import { Session } from "node:inspector/promises";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { Command } from "commander";
import type { ClusterSettings } from "../cluster/settings.ts";
import type { SimulationOptions } from "../types.ts";
import { EXCLUDED, EXCLUDED_FUNCTIONS, getRow } from "./rows.ts";

const SRC = path.join(import.meta.dirname, "..", "..", "..", "src");
const MIN_PERCENT = 90;
/** Each round simulates every feature and every profile once. Further ones follow only while a row is too low. */
const MAX_ROUNDS = 4;
const EVENTS = 5_000;
const SEEDS_PER_ROUND = 1_000;
/** Situations that few seeds have. */
const RARE_RUNS: readonly Run[] = [
  { features: ["key-value"], faultKinds: ["full-disk", "disk-error", "no-descriptors"] },
  { features: ["key-value"], faultKinds: ["bit-rot", "disk-corruption", "disk-loss"] },
  { features: ["key-value"], faultKinds: ["snapshot-crash", "isolation", "connection-reset"] },
  { features: ["key-value"], faultKinds: ["address-change", "membership-change", "directory-crash"] },
  { features: ["key-value"], faultKinds: ["cloned-disk"], profile: "faulty" },
  { features: ["key-value"], faultKinds: ["rolled-back-disk"], profile: "faulty" },
  { features: ["queue-workers"], faultKinds: ["client-pause", "client-crash", "shutdown"] },
  { features: ["queue-backlogs"], faultKinds: ["payload-damage", "isolation", "snapshot-crash", "full-disk"] },
  { features: ["backups"], faultKinds: ["kill", "connection-reset", "shutdown"] },
  { features: ["backups"], faultKinds: ["power-loss", "partition"] },
  // A seed uses only some parts of these two workloads, such as one-way calls or the loss of a majority.
  ...Array<Run>(4).fill({ features: ["actors"] }),
  ...Array<Run>(4).fill({ profile: "replicas", faultKinds: ["disk-loss", "shutdown", "membership-change"] }),
  { features: ["key-value"], faultKinds: ["isolated-relay", "kill"], relays: true },
  // Only some seeds have a slow browser, a viewer, or a token that changes.
  ...Array<Run>(4).fill({ features: ["browsers"] }),
  ...Array<Run>(2).fill({ features: ["browser-users"] }),
  // About one seed in fifteen floods a rate limiter with keys that have to be merged. This is one of them.
  { features: ["quota"], profile: "calm", seed: 8 },
  // A seed uses only some kinds of locks.
  ...Array<Run>(3).fill({ features: ["locks"] }),
];

type Run = Partial<Pick<SimulationOptions, "profile" | "features" | "faultKinds" | "relays" | "seed">>;

/** For each file, whether each of its functions was called, by its offset and name. */
type Functions = Map<string, Map<string, boolean>>;

interface Row {
  readonly name: string;
  readonly total: number;
  readonly percent: number;
  /** The functions that were not called, with file and line. */
  readonly missed: readonly string[];
}

/** @returns the exit code: 0 if no invariant was violated, and every row has at least 90 % */
export async function runCoverage(args: readonly string[]): Promise<number> {
  // Not `createCommand`: no source file may be loaded before the measurement.
  const values = new Command("node scripts/simulate.ts --coverage")
    .description("Prints the share of each feature's functions that the simulator reaches.")
    .option("--list", "show the functions that it does not reach", false)
    .option("--rounds <n>", "simulate every feature and profile at least N times", "1")
    .parse(args, { from: "user" })
    .opts();
  const minRounds = Number(values.rounds);
  const files = readdirSync(SRC, { recursive: true, encoding: "utf8" })
    .map((file) => file.replaceAll("\\", "/"))
    .filter((file) => file.endsWith(".ts") && getRow(file) !== null)
    .sort();
  const functions: Functions = new Map(files.map((file) => [file, new Map()]));
  const session = new Session();
  session.connect();
  await session.post("Profiler.enable");
  await session.post("Profiler.startPreciseCoverage", { callCount: false, detailed: false });
  // V8 lists only the functions of files that are loaded.
  for (const file of files) await import(getUrl(file));
  const early = new Set(files).difference(await collect(session, functions));
  if (early.size > 0) throw new Error(`These files were loaded before the measurement: ${[...early].join(", ")}`);

  let rows: Row[] = [];
  const isTooLow = ({ percent }: Row): boolean => percent < MIN_PERCENT;
  for (let round = 0; round === 0 || round < minRounds || (round < MAX_ROUNDS && rows.some(isTooLow)); round++) {
    if (!(await simulateRound(round))) return 1;
    await collect(session, functions);
    rows = getRows(functions);
    const low = rows.filter(isTooLow).map(({ name, percent }) => `${name} ${percent} %`);
    if (low.length > 0) console.log(`after round ${round + 1}: ${low.join(", ")}`);
  }
  for (const row of rows) {
    const share = `${row.total - row.missed.length} of ${row.total}`.padStart(12);
    console.log(`${isTooLow(row) ? "✘" : "✔"} ${row.name.padEnd(20)} ${`${row.percent}`.padStart(3)} % ${share}`);
    if (values.list) for (const missed of row.missed) console.log(`    ${missed}`);
  }
  console.log("\nNot counted:");
  for (const [reason, prefixes] of Object.entries(EXCLUDED)) console.log(`  ${reason}: ${prefixes.join(" ")}`);
  for (const [reason, { source }] of Object.entries(EXCLUDED_FUNCTIONS)) console.log(`  ${reason}: ${source}`);
  if (!rows.some(isTooLow)) return 0;
  console.log(`\nThe simulator reaches less than ${MIN_PERCENT} % of a feature. --list shows the functions.`);
  return 1;
}

const getUrl = (file: string): string => pathToFileURL(path.join(SRC, file)).href;

/** Returns false if an invariant was violated. */
async function simulateRound(round: number): Promise<boolean> {
  const { Prng } = await import("../engine/prng.ts");
  const { PROFILES } = await import("../faults/profiles.ts");
  const { simulate } = await import("../simulate.ts");
  const { pickSettings } = await import("../cluster/settings.ts");
  const { EXCLUSIVE, FEATURES } = await import("../workloads/features.ts");
  const runs: Run[] = [
    ...FEATURES.map((feature) => ({ features: [feature] })),
    // The feature "administration" lists what the others hold.
    { profile: "faulty", features: FEATURES.filter((feature) => !EXCLUSIVE.includes(feature)) },
    ...PROFILES.map((profile) => ({ profile, features: ["key-value"] })),
    ...RARE_RUNS,
  ];
  let seed = round * SEEDS_PER_ROUND;
  for (const run of runs) {
    const needsSecrets = run.features?.includes("clients") === true;
    // Leaves out the seeds with a slow timing, in which few things happen.
    const isSuitable = ({ hasSecrets, timeScale }: ClusterSettings): boolean =>
      timeScale === 1 && (hasSecrets || !needsSecrets);
    do seed++;
    while (!isSuitable(pickSettings(new Prng(seed).fork())));
    const options = { relays: false, seed, ...run, events: EVENTS };
    const { violation } = await simulate(options);
    if (violation === null) continue;
    console.log(`✘ ${violation.invariant}: ${violation.detail}\n  simulate(${JSON.stringify(options)})`);
    return false;
  }
  return true;
}

/** Adds the functions that V8 reports, which it does once. Returns the files that were loaded since the last call. */
async function collect(session: Session, functions: Functions): Promise<Set<string>> {
  const loaded = new Set<string>();
  const { result } = await session.post("Profiler.takePreciseCoverage");
  const scripts = new Map(result.map((script) => [script.url, script.functions]));
  for (const [file, known] of functions) {
    for (const { functionName, ranges } of scripts.get(getUrl(file)) ?? []) {
      const { startOffset = 0, count = 0 } = ranges[0] ?? {};
      if (startOffset === 0 && count > 0) loaded.add(file);
      // The module itself, and the initializers of fields, are not functions of the source text.
      if (startOffset === 0 || functionName.startsWith("<")) continue;
      if (Object.values(EXCLUDED_FUNCTIONS).some((pattern) => pattern.test(`${file} ${functionName}`))) continue;
      const key = `${startOffset} ${functionName || "(anonymous)"}`;
      known.set(key, count > 0 || known.get(key) === true);
    }
  }
  return loaded;
}

function getRows(functions: Functions): Row[] {
  const byRow = Map.groupBy(functions, ([file]) => getRow(file) ?? "");
  const rows = [...byRow].map(([name, files]) => {
    const total = files.reduce((sum, [, known]) => sum + known.size, 0);
    const missed = files.flatMap(([file, known]) => describeMissed(file, known));
    return { name, total, missed, percent: Math.floor(100 * (1 - missed.length / Math.max(1, total))) };
  });
  return rows.sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Node replaces types by spaces, so the offsets are those of the source text. */
function describeMissed(file: string, known: ReadonlyMap<string, boolean>): string[] {
  const text = readFileSync(path.join(SRC, file), "utf8");
  return [...known].flatMap(([key, isCalled]) => {
    const line = text.slice(0, Number.parseInt(key, 10)).split("\n").length;
    return isCalled ? [] : [`src/${file}:${line}${key.slice(key.indexOf(" "))}`];
  });
}
