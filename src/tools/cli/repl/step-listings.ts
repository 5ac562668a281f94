/** Describes the timeline of a job's steps, and what a suspended job waits for. */

import { hasCode, invalidArgument } from "../../../base/errors.ts";
import { duration } from "../../../base/units.ts";
import type { StepInfo } from "../../../client.ts";
import type { Cell, CommandWords, ViewRow, ViewTable } from "../../../live-page/protocol.ts";
import { type Arguments, joinLine, parseInteger, type ReplContext } from "./command.ts";
import { commandOf, isNever, limitOf, NOTHING, row, textOf, timeText, withoutEmpty } from "./listing.ts";

const MAX_SHOWN_WAITS = 5;
const MAX_ERROR_LENGTH = 200;

/** Returns true for a sleep, a receive or a child that a suspended job waits for. */
export const isAwaited = ({ type, state }: StepInfo): boolean => state === "waiting" && type !== "message";

/** Returns one sentence for each message, child and sleep that a job waits for. Messages are first, because they need a sender. */
export function describeWaits(steps: readonly StepInfo[], context: ReplContext): string[] {
  const waits = ["receive", "child", "sleep"].flatMap((type) =>
    steps.filter((step) => isAwaited(step) && step.type === type),
  );
  const lines = waits.slice(0, MAX_SHOWN_WAITS).map(({ type, name, dueAt }) => {
    if (type === "child") return `its child "${textOf(name)}" has not finished`;
    const until = dueAt === null || isNever(dueAt) ? null : ` until ${timeText(dueAt, context)}`;
    return type === "receive"
      ? `it needs the message "${textOf(name)}", and waits${until ?? " without a timeout"}`
      : `its sleep "${textOf(name)}" lasts${until ?? " forever"}`;
  });
  const rest = waits.length - lines.length;
  return rest === 0 ? lines : [...lines, `it has ${rest} more ${rest === 1 ? "wait" : "waits"}`];
}

function stateCell({ type, state, error, hasTimedOut }: StepInfo): Cell {
  if (type === "message") return { text: state === "completed" ? "received" : "not received" };
  if (hasTimedOut) return { text: "timed out" };
  if (state === "unfinished" && error !== null) return { text: "attempt failed", isBad: true };
  return { text: state, isBad: state === "failed" };
}

function durationText(step: StepInfo, { clock }: ReplContext): string {
  const { type, state, startedAt, finishedAt } = step;
  const text = (ms: number): string => (ms < 10 ? `${Math.max(0, Math.round(ms))} ms` : duration(ms));
  if (type === "message" || type === "patched") return NOTHING;
  if (finishedAt !== null) return text(finishedAt - startedAt);
  return state === "running" || state === "waiting" ? `${text(clock.timeMs() - startedAt)} so far` : NOTHING;
}

function stepRow(step: StepInfo, index: number, context: ReplContext): ViewRow {
  const { type, name, startedAt, attempts, error } = step;
  return row([
    index + 1,
    type,
    textOf(name),
    stateCell(step),
    new Date(startedAt).toJSON(),
    durationText(step, context),
    type === "step" || type === "undo" ? attempts : NOTHING,
    error === null ? NOTHING : { text: textOf(error, MAX_ERROR_LENGTH), isBad: true },
  ]);
}

/** Returns the indexes of the steps to show: half for the first that have not completed, the rest for the newest. */
function summarize(steps: readonly StepInfo[], limit: number): number[] {
  const open = [...steps.keys()].filter((i) => ["running", "waiting", "failed"].includes(steps[i]?.state ?? ""));
  const shown = new Set(open.slice(0, limit / 2));
  for (let i = steps.length - 1; i >= 0 && shown.size < limit; i--) shown.add(i);
  return [...shown].sort((a, b) => a - b);
}

/**
 * Returns the timeline for the command `job`. A long timeline has gaps, and `--after` shows it page by page.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function stepTable(steps: readonly StepInfo[], args: Arguments, context: ReplContext): ViewTable {
  const { words, options } = args;
  const limit = limitOf(args);
  const afterText = options.get("--after");
  const after = afterText === undefined ? null : parseInteger(afterText, "--after");
  if (after !== null && after < 0) throw invalidArgument("--after has to be the number of a step, or 0.");
  const pageAfter = (count: number): CommandWords =>
    commandOf("job", words, { "--limit": options.get("--limit"), "--after": String(count) });
  const shown = after === null ? summarize(steps, limit) : [...steps.keys()].slice(after, after + limit);
  const columns = ["#", "type", "name", "state", "started", "duration", "attempts", "error"];
  const rows = shown.flatMap((index, i) => {
    const first = (shown[i - 1] ?? (after ?? 0) - 1) + 1;
    const gap = ["…", "", { text: `${index - first} more`, link: pageAfter(first) }, "", "", "", "", NOTHING];
    return [...(index > first ? [row(gap)] : []), stepRow(steps[index] as StepInfo, index, context)];
  });
  const hint = after === null ? ` From the start: ${joinLine(pageAfter(0))}` : "";
  const note = shown.length < steps.length ? `${shown.length} of ${steps.length} are shown.${hint}` : undefined;
  const next = after !== null && after + limit < steps.length ? pageAfter(after + limit) : undefined;
  return withoutEmpty(["error"], { title: "Steps", columns, minorColumns: ["started", "attempts"], rows, note, next });
}

/** Returns the steps of a job, or why they can't be read. The rest of the job is shown in either case. */
export async function readSteps(queue: string, id: string, { client, signal }: ReplContext) {
  try {
    return [(await client.queue(queue).getJobSteps(id, { signal })) ?? [], null] as const;
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT", "BUSY")) throw error;
    return [[], error.message] as const;
  }
}
