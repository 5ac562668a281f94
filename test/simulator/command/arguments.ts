/** The command-line arguments of `simulate`. */

import { type Command, InvalidArgumentError, Option } from "commander";
import { invalidArgument } from "../../../src/base/errors.ts";
import { integerOption } from "../../../src/tools/cli/processes/command.ts";
import { FAULT_PROFILES, type FaultKind, PROFILES, type Profile } from "../faults/profiles.ts";
import type { RunOptions } from "./report.ts";

/** Seeds have 32 bits. A series of seeds wraps around from the highest seed to 0. */
export const SEEDS_END = 2 ** 32;
const MAX_COUNT = 1e9;
/** Smaller clusters cannot tolerate any fault. */
const MIN_NODES = 3;
const MAX_NODES = 9;
const MINUTES_DEFAULT = 1;
/** `replicas` and `slow-links` run in every second round, because one of their seeds takes as long as three others. */
const PROFILES_IN_TURN = [...PROFILES, ...PROFILES.filter((profile) => profile in FAULT_PROFILES)];

export const define = (command: Command) =>
  command
    .description(
      "Tests simulated clusters with failures, and checks every invariant.\n\n" +
        "The exit code is 1 if an invariant was violated, and 130 after Ctrl-C.",
    )
    .option(
      "--seed <n>",
      "the first seed, random by default; without --seeds and --minutes the only one",
      integerOption(0, SEEDS_END - 1),
    )
    .option("--seeds <n>", "the number of seeds", integerOption(1, MAX_COUNT))
    .option("--minutes <m>", "start no new seed after M minutes; default 1 without --seed and --seeds", parseMinutes)
    .option(
      "--events <n>",
      "the number of events with faults, before the cluster has to recover; default 10,000",
      integerOption(1, MAX_COUNT),
    )
    .option(
      "--nodes <n>",
      "the number of nodes; default 3 or 5, depending on the seed",
      integerOption(MIN_NODES, MAX_NODES),
    )
    .addOption(
      new Option(
        "--profile <name>",
        "the selection of faults; default adversarial for one seed, and all in turn for several",
      ).choices(PROFILES),
    )
    .option(
      "--features <list>",
      "the features that the clients use, such as locks,queues; by default each seed picks a few",
    )
    .option(
      "--fault-kinds <list>",
      "the kinds of faults, such as crash,slow-disk; by default each seed picks a few of its profile",
    )
    .option("--relays", "some clients reach the cluster only through relays; by default the seed decides")
    .option("--no-relays", "all clients can dial all nodes")
    .option("--faults <list>", "inject only the faults with these numbers, such as 3,17,40; or none", parseFaults)
    .option(
      "--shrink",
      "after a violation, search for a run with fewer faults and events that violates the same invariant",
    )
    .addOption(new Option("--trace", "print every event of one seed").conflicts("json"))
    .option("--json", "print one JSON object at the end")
    .option("--ui", "show the run of one seed in the browser afterwards, with its elections and messages");

export type SimulateArguments = ReturnType<ReturnType<typeof define>["opts"]>;

/** The seeds to run, and the options for all of them. */
export interface SimulationPlan {
  /** Null if the first seed is random. */
  readonly firstSeed: number | null;
  readonly maxSeeds: number;
  readonly maxMinutes: number;
  /** The seeds use these profiles in turn. */
  readonly profiles: readonly Profile[];
  readonly options: Omit<RunOptions, "seed" | "profile">;
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function readPlan(args: SimulateArguments): SimulationPlan {
  const { seed, seeds, minutes, events, nodes, profile, faults, faultKinds: kinds } = args;
  const isSingle = seed !== undefined && seeds === undefined && minutes === undefined;
  for (const name of ["trace", "faults", "ui"] as const) {
    if (args[name] !== undefined && !isSingle) {
      throw invalidArgument(`--${name} concerns a single run: use it with --seed, and without --seeds and --minutes.`);
    }
  }
  const isEndless = seed === undefined && seeds === undefined;
  return {
    firstSeed: seed ?? null,
    maxSeeds: seeds ?? (isSingle ? 1 : Number.POSITIVE_INFINITY),
    maxMinutes: minutes ?? (isEndless ? MINUTES_DEFAULT : Number.POSITIVE_INFINITY),
    profiles: profile !== undefined ? [profile] : isSingle ? ["adversarial"] : PROFILES_IN_TURN,
    options: {
      ...(events === undefined ? {} : { events }),
      ...(nodes === undefined ? {} : { nodes }),
      // The names are not checked here, because `simulate` rejects unknown names.
      ...(args.features === undefined ? {} : { features: args.features.split(",") }),
      ...(kinds === undefined ? {} : { faultKinds: kinds.split(",") as FaultKind[] }),
      ...(args.relays === undefined ? {} : { relays: args.relays }),
      ...(faults === undefined ? {} : { faults }),
    },
  };
}

function parseMinutes(text: string): number {
  const value = Number(text);
  if (value > 0 && value <= MAX_COUNT) return value;
  throw new InvalidArgumentError("Use a number above 0.");
}

function parseFaults(text: string): number[] {
  if (text === "none") return [];
  if (/^\d+(,\d+)*$/.test(text)) return text.split(",").map(Number);
  throw new InvalidArgumentError("Use numbers separated by commas, or none.");
}
