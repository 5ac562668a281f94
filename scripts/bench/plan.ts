/** The options of `node scripts/bench.ts`. */

import { invalidArgument } from "../../src/tools/cli/console/index.ts";
import { helpFor, integerOption } from "../../src/tools/cli/processes/command.ts";
import { VALUE_BYTES_MIN } from "./ledger.ts";
import { COMPARED, DEFAULT_WORKLOADS, WORKLOADS, workloadsNamed } from "./workloads.ts";

export const help = (command: string): string =>
  helpFor(
    command,
    ["[--nodes 3] [--value 64] [--seconds 5] [--warm-up 5] [--only W1,W2] [--json]", "[--save FILE] [--ceiling FILE]"],
    `Starts a cluster of real processes, measures it under load, and checks every result. Its data is in the temporary
folder, which should be on a real disk: TMPDIR=DIR selects another one.

  --nodes N       the number of nodes; by default 3
  --value BYTES   the size of the values; by default 64
  --seconds N     the duration of each throughput workload; by default 5
  --warm-up N     seconds before each measurement, in which V8 compiles the code; by default 5
  --only W1,W2    only these workloads or groups; "gets" is gets-latency, gets-callers and gets-pipelined
  --json          print the results as one JSON object
  --save FILE     also write that object to a file; scripts/bench/print-chart.ts draws it
  --ceiling FILE  a program that replicates and flushes data without consensus. It runs before and after the workloads
                  that write, and their results are also shown relative to it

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

All workloads take about four minutes, and two more with --ceiling. The exit code is 1 if a result was wrong.`,
  );

/** For `parseOptions`. */
export const OPTIONS = {
  nodes: { type: "string" },
  value: { type: "string" },
  seconds: { type: "string" },
  "warm-up": { type: "string" },
  only: { type: "string" },
  json: { type: "boolean" },
  save: { type: "string" },
  ceiling: { type: "string" },
} as const;

/** The options as `parseOptions` returns them. */
export type BenchArguments = {
  readonly [Name in keyof typeof OPTIONS]?:
    | ((typeof OPTIONS)[Name]["type"] extends "boolean" ? boolean : string)
    | undefined;
};

export interface BenchPlan {
  readonly nodes: number;
  readonly valueBytes: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  /** The names of the workloads, in the order in which they run. */
  readonly workloads: readonly string[];
  /** The program to compare with, or null. */
  readonly ceiling: string | null;
}

const NODES_MAX = 31;
const VALUE_BYTES_MAX = 1024 * 1024;
const SECONDS_MAX = 3_600;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function readPlan(values: BenchArguments): BenchPlan {
  const workloads = readWorkloads(values.only);
  if (values.ceiling !== undefined && !workloads.some((name) => COMPARED.includes(name))) {
    throw invalidArgument(`--ceiling needs one of these workloads: ${COMPARED.join(", ")}.`);
  }
  return {
    nodes: integerOption("nodes", values.nodes ?? "3", 1, NODES_MAX),
    valueBytes: integerOption("value", values.value ?? "64", VALUE_BYTES_MIN, VALUE_BYTES_MAX),
    seconds: secondsOption("seconds", values.seconds ?? "5", { canBeZero: false }),
    warmUpSeconds: secondsOption("warm-up", values["warm-up"] ?? "5", { canBeZero: true }),
    workloads,
    ceiling: values.ceiling ?? null,
  };
}

function secondsOption(name: string, text: string, { canBeZero }: { readonly canBeZero: boolean }): number {
  const value = Number(text);
  if (text.trim() !== "" && (value > 0 || (canBeZero && value === 0)) && value <= SECONDS_MAX) return value;
  throw invalidArgument(
    `--${name} has to be a number ${canBeZero ? "from" : "above"} 0 to ${SECONDS_MAX}, not "${text}".`,
  );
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
