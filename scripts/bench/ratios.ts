/** The results of a comparison, and their tables in Markdown. */

import { writeFileSync } from "node:fs";
import * as os from "node:os";
import { grouped, type Measurement, type Round } from "./comparison.ts";
import { median } from "./samples.ts";

/** The content of the file that `--save` writes. */
export interface Comparison {
  /** The versions of all programs, and the processors. */
  readonly setup: string;
  readonly cores: number;
  readonly seconds: number;
  /** The calls of the warm-up with one caller. Older results lack it: their warm-up lasted until the rate was steady. */
  readonly warm_up_calls?: number;
  readonly measurements: readonly Measurement[];
}

/** Prints the tables, and saves the results if the options name a file. */
export function report(
  setup: string,
  measurements: readonly Measurement[],
  { seconds, warmUp, save }: { readonly seconds: number; readonly warmUp: number; readonly save?: string },
  summaryText = ratiosText,
): void {
  const comparison: Comparison = {
    setup,
    cores: os.availableParallelism(),
    seconds,
    warm_up_calls: warmUp,
    measurements,
  };
  console.log(`${detailsText(comparison)}\n\n${summaryText(comparison)}`);
  const json = JSON.stringify(comparison, null, 2).replace(/\{[^{}]*\}/g, (round) => round.replace(/\s+/g, " "));
  if (save !== undefined) writeFileSync(save, `${json}\n`);
}

export const markdown = ([header = [], ...rows]: readonly (readonly string[])[]): string => {
  const widths = header.map((_, i) => Math.max(3, ...[header, ...rows].map((row) => row[i]?.length ?? 0)));
  return [header, widths.map((width) => "-".repeat(width)), ...rows]
    .map((row) => `| ${row.map((cell, i) => cell.padEnd(widths[i] ?? 0)).join(" | ")} |`)
    .join("\n");
};

/** Formats a number with two significant digits, because further digits would be noise. */
export const short = (value: number): string => grouped(Number(value.toPrecision(2)), 6);

const ratioText = (ratio: number): string => `${short(ratio)}×`;

/** Returns Conclave's rate as a multiple of each other system's rate, compared round by round. Conclave comes first. */
export const ratiosOf = ({ measurements }: Comparison) =>
  measurements.flatMap((other) => {
    const { work, callers, system, rounds } = other;
    const first = measurements.find((one) => one.work === work && one.callers === callers) ?? other;
    if (first === other) return [];
    const ratios = rounds.map(({ ops }, round) => (first.rounds[round]?.ops ?? 0) / ops);
    return [{ work, callers, system, ratio: median(ratios) }];
  });

const TIMES = ["twice", ...["three", "four", "five", "six", "seven", "eight", "nine", "ten"].map((n) => `${n} times`)];
/** A smaller difference between two systems is noise. */
const MIN_FACTOR = 1.1;

/** Says which system is faster, as in "Redis is five times as fast". @param ratio Conclave's rate divided by the rival's */
export function winnerText(ratio: number, rival: string): string {
  const [winner, factor] = ratio >= 1 ? ["Conclave", ratio] : [rival, 1 / ratio];
  if (factor < MIN_FACTOR) return "both are about equally fast";
  const shown = short(factor < 3 ? factor : Math.round(factor));
  return `${winner} is ${TIMES[Number(shown) - 2] ?? `${shown} times`} as fast`;
}

/** The ratios of one deployment of Conclave, with a column for each number of callers. */
export function ratiosText(comparison: Comparison): string {
  const ratios = ratiosOf(comparison);
  const loads = [...new Set(ratios.map(({ callers }) => callers))];
  const rows = new Map<string, string[]>();
  for (const { work, system, callers, ratio } of ratios) {
    const row = rows.get(`${work} ${system}`) ?? [work, system, ...loads.map(() => "")];
    rows.set(`${work} ${system}`, row.with(2 + loads.indexOf(callers), ratioText(ratio)));
  }
  const columns = loads.map((callers) => (callers === 1 ? "1 caller" : `${grouped(callers)} callers`));
  return markdown([["work", "against", ...columns], ...rows.values()]);
}

const isConclave = ({ system }: Measurement): boolean => system.startsWith("Conclave");

/** Returns each measurement of Conclave, with its ratios to the other systems that did the same work. */
const deploymentsOf = (comparison: Comparison) =>
  comparison.measurements.filter(isConclave).map((own) => {
    const rivals = comparison.measurements.filter(
      (other) => !isConclave(other) && other.work === own.work && other.callers === own.callers,
    );
    const cells = [own.work, grouped(own.callers), own.system];
    return { cells, ratios: ratiosOf({ ...comparison, measurements: [own, ...rivals] }) };
  });

/** The ratios of several deployments of Conclave, with a column for each other system. */
export function backendsText(comparison: Comparison): string {
  const deployments = deploymentsOf(comparison);
  const rows = deployments.map(({ cells, ratios }) => [...cells, ...ratios.map(({ ratio }) => ratioText(ratio))]);
  const columns = new Set(deployments.flatMap(({ ratios }) => ratios.map(({ system }) => `against ${system}`)));
  const hasOneWork = new Set(rows.map(([work]) => work)).size === 1;
  return markdown([["work", "callers", "system", ...columns], ...rows].map((row) => row.slice(hasOneWork ? 1 : 0)));
}

/** The ratios of kinds of work that each have their own rivals, with a row for each ratio. */
export function featuresText(comparison: Comparison): string {
  const rows = deploymentsOf(comparison).flatMap(({ cells, ratios }) =>
    ratios.map(({ system, ratio }) => [...cells, system, ratioText(ratio)]),
  );
  return markdown([["work", "callers", "system", "against", "ratio"], ...rows]);
}

/**
 * A process counts as the bottleneck if it uses this share of one core, and the host if it uses this share of all
 * cores.
 */
const BUSY = 0.85;

function limitOf(measurement: Measurement, cores: number): string {
  const coresOf = (name: "client_us" | "servers_us"): number =>
    median(measurement.rounds.map((round) => (round.ops * round[name]) / 1e6));
  if (coresOf("client_us") > BUSY) return "the client's CPU";
  return coresOf("client_us") + coresOf("servers_us") > BUSY * cores ? "all cores" : "";
}

const rangeOf = (rates: readonly number[]): string =>
  `${grouped(Math.min(...rates))} to ${grouped(Math.max(...rates))}`;

/** The medians of each system, and the range of its rates. */
export function detailsText({ setup, cores, seconds, warm_up_calls, measurements }: Comparison): string {
  const medianOf = ({ rounds }: Measurement, name: keyof Round): number => median(rounds.map((round) => round[name]));
  const rows = measurements.map((measurement) => [
    measurement.work,
    grouped(measurement.callers),
    measurement.system,
    grouped(measurement.cold),
    grouped(medianOf(measurement, "ops")),
    rangeOf(measurement.rounds.map(({ ops }) => ops)),
    ...(["p50_ms", "p99_ms", "client_us", "servers_us"] as const)
      .map((name) => medianOf(measurement, name))
      .map((value) => (value === 0 ? "-" : short(value))),
    limitOf(measurement, cores),
  ]);
  const header = [
    "work",
    "callers",
    "system",
    "cold",
    "per second",
    "range",
    "p50 ms",
    "p99 ms",
    "client µs",
    "servers µs",
    "limit",
  ];
  const rounds = `Rounds of ${seconds} s: ${measurements[0]?.rounds.length}`;
  const warmUp = warm_up_calls === undefined ? "until the rate was steady" : `${grouped(warm_up_calls)} calls`;
  return `${setup}. Warm-up: ${warmUp}. ${rounds}.\n\n${markdown([header, ...rows])}`;
}
