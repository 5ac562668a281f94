/** The options of the main benchmark. */

import { existsSync, statSync } from "node:fs";
import { statfs } from "node:fs/promises";
import * as path from "node:path";
import { type Command, InvalidArgumentError } from "commander";
import { invalidArgument } from "../../src/base/errors.ts";
import { integerOption } from "../../src/tools/cli/processes/command.ts";
import { MIN_VALUE_BYTES } from "./ledger.ts";
import { COMPARISONS } from "./names.ts";
import { COMPARED, DEFAULT_WORKLOADS, WORKLOADS, workloadsNamed } from "./workloads.ts";

const MAX_NODES = 31;
const MAX_VALUE_BYTES = 1024 * 1024;
const MAX_SECONDS = 3_600;

const WORKLOADS_HELP = `
Throughput workloads, with connections x callers per connection:
  latency             puts, 1 x 1
  callers             puts, 64 x 1
  pipelined           puts, 10 x 100
  gets-latency, gets-callers, gets-pipelined
                      linearizable gets
  stale-latency, stale-callers, stale-pipelined
                      stale gets
  large               pipelined, with values of 1 KiB
  nodes-3, nodes-5, nodes-7
                      pipelined, with this number of nodes

Other workloads:
  transfer            the longest pauses of a writer while leadership is transferred ten times
  failover            the longest pauses of a writer while the leader is killed ten times
  idle                CPU time and memory of each node without load, for 20 s
  clients-1000        memory per idle client, and the time until all clients know a new leader
  clients-10000       the same with 10,000 clients; only with --only
  growth              speed and memory after 1, 2, 5 and 10 million commands; takes minutes, only with --only

All workloads take about four minutes, and two more with --ceiling. The exit code is 1 if a result was wrong.`;

const COMPARISONS_HELP = `
With a NAME, the command runs that benchmark instead. "NAME --help" lists the options.
${[...COMPARISONS].map(([name, about]) => `  ${name.padEnd(20)}${about}`).join("\n")}`;

export const define = (command: Command) =>
  command
    .usage("[NAME] [options]")
    .description(
      "Starts a cluster of real processes, measures it under load, and checks every result. Its data is in the " +
        "temporary folder, which should be on a real disk: TMPDIR=DIR selects another one.",
    )
    .option("--nodes <n>", "the number of nodes", integerOption(1, MAX_NODES), 3)
    .option("--value <bytes>", "the size of the values", integerOption(MIN_VALUE_BYTES, MAX_VALUE_BYTES), 64)
    .option("--seconds <n>", "the duration of each throughput workload", seconds, 5)
    .option(
      "--warm-up <n>",
      "the number of calls that one caller makes before each workload",
      integerOption(0, 1_000_000),
      5_000,
    )
    .option("--only <list>", 'only these workloads or groups; "gets" is gets-latency, gets-callers and gets-pipelined')
    .option("--json", "print the results as one JSON object")
    .option("--save <file>", "also write that object to a file")
    .option(
      "--ceiling <file>",
      "a program that replicates and flushes data without consensus. It runs before and after the workloads " +
        "that write, and their results are also shown relative to it",
    )
    .addHelpText("after", WORKLOADS_HELP)
    .addHelpText("after", COMPARISONS_HELP);

type BenchArguments = ReturnType<ReturnType<typeof define>["opts"]>;

export interface BenchPlan {
  readonly nodes: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpCalls: number;
  /** The names of the workloads, in the order in which they run. */
  readonly workloads: readonly string[];
  /** The program to compare with, or null. */
  readonly ceiling: string | null;
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function readPlan(values: BenchArguments): BenchPlan {
  const workloads = readWorkloads(values.only);
  if (values.ceiling !== undefined && !workloads.some((name) => COMPARED.includes(name))) {
    throw invalidArgument(`--ceiling needs one of these workloads: ${COMPARED.join(", ")}.`);
  }
  return {
    nodes: values.nodes,
    valueBytes: values.value,
    seconds: values.seconds,
    warmUpCalls: values.warmUp,
    workloads,
    ceiling: values.ceiling ?? null,
  };
}

/** The parser of an option that is a duration. */
export function seconds(text: string): number {
  const value = Number(text);
  if (value > 0 && value <= MAX_SECONDS) return value;
  throw new InvalidArgumentError(`Use a number above 0 to ${MAX_SECONDS}.`);
}

function readWorkloads(text: string | undefined): readonly string[] {
  if (text === undefined) return DEFAULT_WORKLOADS;
  const chosen = text.split(",").flatMap((name) => {
    const named = workloadsNamed(name.trim());
    if (named.length === 0) throw invalidArgument(`Unknown workload "${name}". Choose from ${WORKLOADS.join(", ")}.`);
    return named;
  });
  return WORKLOADS.filter((name) => chosen.includes(name));
}

/** The type of a file system in memory (TMPFS_MAGIC). */
const TMPFS = 0x0102_1994;

export async function warnAboutMemoryDisk(folder: string): Promise<void> {
  if (process.platform !== "linux" || (await statfs(folder)).type !== TMPFS) return;
  process.stderr.write(`${folder} is in memory, where writes are too fast. Use TMPDIR=DIR to select a disk.\n`);
}

/**
 * Checks the path of `--save` before the benchmark starts, not minutes later.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkSave(file: string): void {
  const folder = path.dirname(path.resolve(file));
  if (!existsSync(folder)) throw invalidArgument(`--save: the folder ${folder} does not exist.`);
  if (statSync(file, { throwIfNoEntry: false })?.isDirectory() === true) {
    throw invalidArgument(`--save: ${file} is a folder. Name a file.`);
  }
}
