/** The log of a job: lines of text that stay with the job through all its attempts, and are deleted with it. */

import { sizeOfText } from "../../../machine/size.ts";
import type { JobLog, OfJob, OpenJob } from "../records.ts";
import { MAX_LOG_LINES } from "./arguments.ts";
import { openQueue } from "./settle.ts";
import type { Context, State } from "./state.ts";
import { amend } from "./transition.ts";

/** The maximum memory of one job's log. A whole log also fits into one response. */
const MAX_LOG_BYTES = 256 * 1024;
/** Memory estimates: an empty log, and the entry of a line in it. */
const NO_LINES: JobLog = { lines: [], bytes: 80 };
const ENTRY_BYTES = 8;

export interface LogRequest extends OfJob {
  readonly line: string;
  /** The number of newest lines that stay. */
  readonly keep?: number | undefined;
  /** If given, the line is only added while the attempt with this fencing token has the job. */
  readonly token?: number | undefined;
}

export interface Logged {
  /** The number of lines that the log has now. */
  readonly count: number;
  /** True if the log is full, so that old lines were dropped which `keep` would have kept. */
  readonly isFull: boolean;
}

export const logCommands = {
  /** Adds a line to the log of a job in any state. Returns null if there is no such job or attempt. */
  log(state: State, request: LogRequest, context: Context): Logged | null {
    const { line, keep = Number.POSITIVE_INFINITY, token } = request;
    const job = state.findJob(request);
    if (job?.data === undefined || (token !== undefined && token !== (job as OpenJob).taken?.token)) return null;
    const { lines, bytes } = job.log ?? NO_LINES;
    const log = trimmed({ lines: [...lines, line], bytes: bytes + sizeOfLine(line) }, Math.min(keep, MAX_LOG_LINES));
    amend(openQueue(state, request.queue), { ...job, log }, context);
    const count = log?.lines.length ?? 0;
    return { count, isFull: count < Math.min(keep, lines.length + 1) };
  },
};

export const logQueries = {
  /**
   * The lines of a job's log from `start` up to and including `end`, and the number of all its lines. Negative indexes
   * count from the end. Null if there is no such job.
   */
  logs(state: State, request: OfJob & { readonly start: number; readonly end: number }) {
    const job = state.findJob(request);
    if (job?.data === undefined) return null;
    const { lines } = job.log ?? NO_LINES;
    return { lines: lines.slice(request.start, request.end + 1 || undefined), count: lines.length };
  },
};

const sizeOfLine = (line: string): number => ENTRY_BYTES + sizeOfText(line);

export function trimmed({ lines, bytes }: JobLog, keep: number): JobLog | undefined {
  let first = 0;
  while (lines.length - first > keep || bytes > MAX_LOG_BYTES) bytes -= sizeOfLine(lines[first++] as string);
  return first === lines.length ? undefined : { lines: first === 0 ? lines : lines.slice(first), bytes };
}
