/** The output of `simulate`: traces, violations, progress and summary. */

import { escapeControls, onOneLine } from "../../../src/base/codec/escape.ts";
import { describeEvent } from "../../../src/tools/cli/output/events.ts";
import { logLine, messageText } from "../../../src/tools/cli/output/log.ts";
import { colours } from "../../../src/tools/cli/output/text.ts";
import { type Coverage, NO_COVERAGE, sumOperations } from "../coverage.ts";
import { INVARIANTS } from "../invariants.ts";
import type { SimulationOptions, SimulationResult, TraceLine, Violation } from "../types.ts";

/** The sums of all runs. */
export interface Totals {
  seeds: number;
  events: number;
  virtualMs: number;
  /** The number of faults of each kind. */
  readonly faults: Record<string, number>;
  readonly coverage: Record<keyof Coverage, number>;
}

export const createTotals = (): Totals => ({
  seeds: 0,
  events: 0,
  virtualMs: 0,
  faults: {},
  coverage: { ...NO_COVERAGE },
});

export function addResult(totals: Totals, { events, virtualMs, faultCounts, coverage }: SimulationResult): void {
  totals.seeds++;
  totals.events += events;
  totals.virtualMs += virtualMs;
  addCounts(totals.faults, faultCounts);
  addCounts(totals.coverage, coverage);
}

function addCounts(sums: Record<string, number>, counts: Readonly<Record<string, number>>): void {
  for (const [name, count] of Object.entries(counts)) sums[name] = (sums[name] ?? 0) + count;
}

/** The options that determine a run. */
export type RunOptions = Pick<
  SimulationOptions,
  "seed" | "profile" | "nodes" | "events" | "features" | "faultKinds" | "relays" | "faults"
>;

export const PROGRAM = "node scripts/simulate.ts";

/** Returns the command that repeats a run. */
export function formatCommand(options: RunOptions): string {
  const { seed, profile = "adversarial", nodes, events, features, faultKinds, relays, faults } = options;
  const words = [PROGRAM, `--seed ${seed}`, `--profile ${profile}`];
  if (nodes !== undefined) words.push(`--nodes ${nodes}`);
  if (events !== undefined) words.push(`--events ${events}`);
  if (features !== undefined) words.push(`--features ${features.join(",")}`);
  if (faultKinds !== undefined) words.push(`--fault-kinds ${faultKinds.join(",")}`);
  if (relays !== undefined) words.push(relays ? "--relays" : "--no-relays");
  if (faults !== undefined) words.push(`--faults ${faults.length === 0 ? "none" : faults.join(",")}`);
  return words.join(" ");
}

/** Formats a line of a trace like a line of the log. */
export function formatTraceLine(line: TraceLine): string {
  const time = formatTime(line.atMs);
  if (line.type === "event") return logLine(time, line.process, colours.dim(line.kind));
  if (line.type === "log") return logLine(time, line.process, messageText(describeEvent(line.event)));
  const name = colours.red(`fault ${line.number}`.padEnd(9));
  return `${colours.dim(time)} ${name} ${line.kind} ${onOneLine(line.detail)}`.trimEnd();
}

/** Formats a violation: what happened before, which invariant was violated, and how to repeat the run. */
export function formatViolation(options: RunOptions, violation: Violation, recentTrace: readonly TraceLine[]): string {
  const { invariant, detail, atMs, event } = violation;
  const { seed, profile = "adversarial" } = options;
  return [
    ...recentTrace.map(formatTraceLine),
    "",
    `${colours.red(`✘ ${invariant}`)}: ${INVARIANTS[invariant]}`,
    `  ${escapeControls(detail).replaceAll("\n", "\n  ")}`,
    `  seed ${seed}, profile ${profile}, ${formatTime(atMs)}, event ${formatNumber(event)}`,
    `  ${colours.bold(formatCommand(options))}`,
  ].join("\n");
}

/** Formats one line, with the most important numbers first, because a terminal may cut it off. */
export function formatProgress(totals: Totals, elapsedMs: number): string {
  const { seeds, faults, coverage, virtualMs } = totals;
  return [
    `${formatNumber(seeds)} ${seeds === 1 ? "seed" : "seeds"}`,
    `${formatNumber(eventsPerSecond(totals, elapsedMs))} events per second`,
    `virtual time ${formatTime(virtualMs)}`,
    formatCounts(coverage),
    `${formatNumber(sumOf(faults))} faults: ${formatCounts(faults)}`,
  ].join("; ");
}

export function formatSummary(totals: Totals, elapsedMs: number): string {
  const { seeds, events, virtualMs, faults, coverage } = totals;
  const faultCount = sumOf(faults);
  const { operations, mainShare } = sumOperations(coverage);
  const { actorCalls, actorResponses, actorMoves, jobsAdded, jobsCompleted, jobAttemptsFailed, ...others } = coverage;
  const rows = [
    ["seeds", formatNumber(seeds)],
    ["events", `${formatNumber(events)}, ${formatNumber(eventsPerSecond(totals, elapsedMs))} per second`],
    ["time", `${formatTime(virtualMs)} (virtual)`],
    [
      "clients",
      `${formatNumber(operations)} operations, ${Math.round(100 * mainShare)} % of them actor calls and jobs`,
    ],
    ["actors", formatCounts({ calls: actorCalls, responses: actorResponses, moves: actorMoves })],
    ["jobs", formatCounts({ added: jobsAdded, completed: jobsCompleted, failedAttempts: jobAttemptsFailed })],
    ["faults", faultCount === 0 ? "none" : `${formatNumber(faultCount)}: ${formatCounts(faults)}`],
    ["coverage", formatCounts(others)],
  ];
  return rows.map(([name = "", text = ""]) => `${colours.dim(name.padEnd(8))} ${wrap(text)}`).join("\n");
}

/** Breaks a list into lines of at most 90 characters, and indents all but the first. */
const wrap = (text: string): string => text.replace(/(?=.{91})(.{1,89},) /g, "$1\n         ");

/** Formats a duration as `01:02:03.004`, as wide as the time in a log. */
function formatTime(ms: number): string {
  const pad = (value: number, width = 2): string => String(value).padStart(width, "0");
  const whole = Math.floor(ms);
  const [hours, minutes, seconds] = [whole / 3_600_000, (whole / 60_000) % 60, (whole / 1_000) % 60].map(Math.floor);
  return `${pad(hours ?? 0)}:${pad(minutes ?? 0)}:${pad(seconds ?? 0)}.${pad(whole % 1_000, 3)}`;
}

export const eventsPerSecond = ({ events }: Totals, elapsedMs: number): number =>
  Math.round((events * 1_000) / (elapsedMs || 1));

const sumOf = (counts: Readonly<Record<string, number>>): number => Object.values(counts).reduce((a, b) => a + b, 0);
const formatNumber = (value: number): string => value.toLocaleString("en-US");

/** Sorts by count, and separates the words of each name: `tornWrites` becomes `torn writes`. */
const formatCounts = (counts: Readonly<Record<string, number>>): string =>
  Object.entries(counts)
    .sort(([, a], [, b]) => b - a)
    .map(([name, count]) => {
      const words = name.replace(/[A-Z]/g, (capital) => ` ${capital.toLowerCase()}`);
      return `${words} ${formatNumber(count)}`;
    })
    .join(", ");
