/** The log of a process: lines for people, or JSON for programs. */

import * as v from "valibot";
import type { LogLevel } from "../../../server/event-messages.ts";
import { describeEvent, LOG_LEVELS, type LogMessage, type ProcessEvent } from "./events.ts";
import { colourOf, colours } from "./text.ts";

export const LOG_FORMATS = ["pretty", "json"] as const;

export interface LogEntry {
  /** ISO 8601 with milliseconds, in UTC. */
  readonly time: string;
  /** The name of the process that reports the event: a node's id, or `directory`. */
  readonly process: string;
  readonly event: ProcessEvent;
}

/** The values of `--log-format` and `--log-level`. */
export interface LogOptions {
  readonly logFormat: (typeof LOG_FORMATS)[number];
  /** Events below this level are left out. */
  readonly logLevel: LogLevel;
}

export const logEntry = (process: string, event: ProcessEvent): LogEntry => ({
  time: new Date().toISOString(),
  process,
  event,
});

/**
 * A log line, or null if the event's level is too low.
 *
 * @param join joins the time and the process with the message, in a line for people
 */
export function formatLog(
  { logFormat, logLevel }: LogOptions,
  { time, process, event }: LogEntry,
  join = (start: string, text: string) => start + text,
): string | null {
  const message = describeEvent(event);
  const { level } = message;
  if (LOG_LEVELS.indexOf(level) < LOG_LEVELS.indexOf(logLevel)) return null;
  if (logFormat === "json") return JSON.stringify({ time, level, process, ...event });
  return join(logLine(localTime(new Date(time)), process, ""), messageText(message));
}

const NAME_WIDTH = 9;

/** A line for people. `text` must not have line breaks. */
export const logLine = (time: string, process: string, text: string): string =>
  `${colours.dim(time)} ${colourOf(process)(process.padEnd(NAME_WIDTH))} ${text}`;

/** The message, preceded by its level if it needs attention. */
export function messageText({ level, text }: LogMessage): string {
  if (level === "error") return `${colours.red("ERROR")} ${text}`;
  if (level === "warn") return `${colours.yellow("WARN")} ${text}`;
  return level === "debug" ? colours.dim(text) : text;
}

function localTime(date: Date): string {
  const pad = (value: number, width = 2): string => String(value).padStart(width, "0");
  return `${pad(date.getHours())}:${pad(date.getMinutes())}:${pad(date.getSeconds())}.${pad(date.getMilliseconds(), 3)}`;
}

const jsonLineSchema = v.looseObject({ time: v.string(), level: v.string(), process: v.string(), type: v.string() });

/** Reads a line that `formatLog` wrote as JSON. Returns null for any other line. */
export function parseLog(line: string): LogEntry | null {
  try {
    const { time, level: _, process, ...event } = v.parse(jsonLineSchema, JSON.parse(line));
    return { time, process, event: event as unknown as ProcessEvent };
  } catch {
    return null;
  }
}
