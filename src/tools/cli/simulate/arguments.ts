/** The command-line arguments of `simulate`. */

import { ConclaveError } from "../../../platform/errors.ts";
import { type FaultKind, PROFILES, type Profile } from "../../simulation/index.ts";
import { NODES_MIN } from "../../simulation/simulate.ts";
import { helpFor } from "../processes/command.ts";
import type { RunOptions } from "./report.ts";

export const help = (command: string): string =>
  helpFor(
    command,
    [
      "[--seed N] [--seeds N] [--minutes M] [--events N] [--nodes N] [--profile NAME]",
      "[--features LIST] [--fault-kinds LIST] [--faults LIST]",
      "[--shrink] [--trace] [--json] [--ui]",
    ],
    `  --seed N        the first seed, random by default; without --seeds and --minutes the only one
  --seeds N       the number of seeds
  --minutes M     start no new seed after M minutes; default 1 without --seed and --seeds
  --events N      the number of events with faults, before the cluster has to recover; default 10,000
  --nodes N       the number of nodes; default 3 or 5, depending on the seed
  --profile NAME  the selection of faults: calm, faulty, partitioned, diverging, adversarial or bootstrapped; default
                  adversarial for one seed, and all in turn for several
  --features LIST
                  the features that the clients use, such as locks,queues; by default each seed picks a few
  --fault-kinds LIST
                  the kinds of faults, such as crash,slow-disk; by default each seed picks a few of its profile
  --faults LIST   inject only the faults with these numbers, such as 3,17,40; or none
  --shrink        after a violation, search for a run with fewer faults and events that violates the same invariant
  --trace         print every event of one seed
  --json          print one JSON object at the end
  --ui            show the run of one seed in the browser afterwards, with its elections and messages

The exit code is 1 if an invariant was violated, and 130 after Ctrl-C.`,
  );

/** For `parseArgs`. */
export const OPTIONS = {
  seed: { type: "string" },
  seeds: { type: "string" },
  minutes: { type: "string" },
  events: { type: "string" },
  nodes: { type: "string" },
  profile: { type: "string" },
  features: { type: "string" },
  "fault-kinds": { type: "string" },
  faults: { type: "string" },
  shrink: { type: "boolean" },
  trace: { type: "boolean" },
  json: { type: "boolean" },
  ui: { type: "boolean" },
} as const;

/** The result of `parseArgs`. */
export type SimulateArguments = {
  readonly [Name in keyof typeof OPTIONS]?:
    | ((typeof OPTIONS)[Name]["type"] extends "boolean" ? boolean : string)
    | undefined;
};

/** The seeds to run, and the options for all of them. */
export interface SimulationPlan {
  /** Null for a random one. */
  readonly firstSeed: number | null;
  readonly seedsMax: number;
  readonly minutesMax: number;
  /** Used in turn. */
  readonly profiles: readonly Profile[];
  readonly options: Omit<RunOptions, "seed" | "profile">;
}

/** Seeds have 32 bits. After the last one follows the first. */
export const SEEDS_END = 2 ** 32;
const COUNT_MAX = 1e9;
const NODES_MAX = 9;
const MINUTES_DEFAULT = 1;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function readPlan(args: SimulateArguments): SimulationPlan {
  const seed = readInteger("seed", args.seed, 0, SEEDS_END - 1);
  const seeds = readInteger("seeds", args.seeds, 1, COUNT_MAX);
  const minutes = readMinutes(args.minutes);
  const isSingle = seed !== undefined && seeds === undefined && minutes === undefined;
  for (const name of ["trace", "faults", "ui"] as const) {
    if (args[name] !== undefined && !isSingle) {
      throw invalid(`--${name} concerns a single run: use it with --seed, and without --seeds and --minutes.`);
    }
  }
  if (args.trace === true && args.json === true) throw invalid("--trace and --json cannot be combined.");
  const [events, nodes, faults] = [
    readInteger("events", args.events, 1, COUNT_MAX),
    readInteger("nodes", args.nodes, NODES_MIN, NODES_MAX),
    readFaults(args.faults),
  ];
  const kinds = args["fault-kinds"];
  const isEndless = seed === undefined && seeds === undefined;
  return {
    firstSeed: seed ?? null,
    seedsMax: seeds ?? (isSingle ? 1 : Number.POSITIVE_INFINITY),
    minutesMax: minutes ?? (isEndless ? MINUTES_DEFAULT : Number.POSITIVE_INFINITY),
    profiles: readProfiles(args.profile, isSingle),
    options: {
      ...(events === undefined ? {} : { events }),
      ...(nodes === undefined ? {} : { nodes }),
      // `simulate` rejects unknown names.
      ...(args.features === undefined ? {} : { features: args.features.split(",") }),
      ...(kinds === undefined ? {} : { faultKinds: kinds.split(",") as FaultKind[] }),
      ...(faults === undefined ? {} : { faults }),
    },
  };
}

const invalid = (message: string): ConclaveError => new ConclaveError("INVALID_ARGUMENT", message);

function readInteger(name: string, text: string | undefined, min: number, max: number): number | undefined {
  if (text === undefined) return undefined;
  const value = Number(text);
  if (/^\d+$/.test(text) && value >= min && value <= max) return value;
  throw invalid(`--${name} must be an integer from ${min} to ${max}, not "${text}".`);
}

function readMinutes(text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  const value = Number(text);
  if (value > 0 && value <= COUNT_MAX) return value;
  throw invalid(`--minutes must be a number above 0, not "${text}".`);
}

function readProfiles(text: string | undefined, isSingle: boolean): readonly Profile[] {
  if (text === undefined) return isSingle ? ["adversarial"] : PROFILES;
  const profile = PROFILES.find((name) => name === text);
  if (profile !== undefined) return [profile];
  throw invalid(`--profile must be one of ${PROFILES.join(", ")}, not "${text}".`);
}

function readFaults(text: string | undefined): number[] | undefined {
  if (text === undefined) return undefined;
  if (text === "none") return [];
  if (/^\d+(,\d+)*$/.test(text)) return text.split(",").map(Number);
  throw invalid(`--faults must be numbers separated by commas, or none, not "${text}".`);
}
