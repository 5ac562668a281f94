/** Terminal output: colours, escaping, and how values, sizes and errors are shown. */

import * as path from "node:path";
import { Chalk, type ChalkInstance, default as chalk, chalkStderr } from "chalk";
import { escapeControls, onOneLine } from "../../../base/codec/escape.ts";
import { messageOf } from "../../../base/errors.ts";
import { mayHaveSecret, REDACTED } from "../../../base/redact.ts";
import type { LeaderInfo } from "../../../client.ts";
import { inspectValue } from "./inspect-value.ts";

// Chalk respects FORCE_COLOR, but not NO_COLOR (https://no-color.org).
const isColourOff = (process.env["NO_COLOR"] ?? "") !== "" && process.env["FORCE_COLOR"] === undefined;
const plain = new Chalk({ level: 0 });

export const colours: ChalkInstance = isColourOff ? plain : chalk;
export const errorColours: ChalkInstance = isColourOff ? plain : chalkStderr;

/** The colours of processes. Red is left out, because it stands for errors. */
const PALETTE = ["cyan", "magenta", "yellow", "blue", "green", "cyanBright", "magentaBright", "blueBright"] as const;
const paletteOf = new Map<string, (typeof PALETTE)[number]>();

/** The colour of a node or another process, assigned at its first use. */
export function colourOf(name: string): (text: string) => string {
  const colour = paletteOf.get(name) ?? PALETTE[paletteOf.size % PALETTE.length] ?? "cyan";
  paletteOf.set(name, colour);
  return (text) => colours[colour](text);
}

/** Returns JSON on one line. Also escapes the control characters that `JSON.stringify` leaves as they are. */
export const jsonText = (value: unknown): string =>
  JSON.stringify(value).replace(/\p{Cc}/gu, (char) => `\\u00${char.charCodeAt(0).toString(16)}`);

/** Describes the damaged payloads that a backup or a snapshot lacks. */
export const describeMissingPayloads = (count: number): string =>
  `It lacks ${count} damaged ${count === 1 ? "payload" : "payloads"} of jobs. A job fails if no node has its data.`;

const ON_ONE_LINE = { depth: 8, breakLength: Number.POSITIVE_INFINITY, compact: true };
const utf8 = new TextDecoder("utf-8", { fatal: true });

/** Formats the value of a key. Quotes a string such as "10", to tell it from the number. */
export function valueText(value: unknown): string {
  if (typeof value === "string") return escapeControls(parseJson(value) === undefined ? value : JSON.stringify(value));
  if (!(value instanceof Uint8Array)) return escapeControls(inspectValue(value, ON_ONE_LINE));
  try {
    return escapeControls(utf8.decode(value));
  } catch {
    return `<${value.byteLength} bytes>`;
  }
}

/** Returns undefined if the text is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

export const revisionText = (revision: number): string => colours.dim(`revision ${revision}`);

export function leaderText(leader: LeaderInfo | null): string {
  if (leader === null) return colours.dim("no leader");
  return `leader: ${colourOf(leader.id)(leader.id)}, term ${leader.term}, ${leader.url}`;
}

/** An error on one line, with its code. @param place begins the message, such as "Line 3: " */
export function errorText(error: unknown, place = ""): string {
  const code = error instanceof Error && "code" in error ? String(error.code) : "INTERNAL";
  const message = redactArguments(messageOf(error)).replace(`${code}: `, "");
  return `${errorColours.red(code)} ${onOneLine(`${place}${cutMiddle(message)}`)}`;
}

const MAX_ERROR_CHARS = 4_000;

/** Leaves out the middle of a message that quotes a huge argument. The cause and the remedy are at its ends. */
const cutMiddle = (message: string): string =>
  message.length <= MAX_ERROR_CHARS ? message : `${message.slice(0, 500)}…${message.slice(-500)}`;

/**
 * Hides the arguments of this process that might contain a secret. Errors of commander and of the operating system
 * quote arguments, sometimes as a part of a path.
 */
const redactArguments = (text: string): string =>
  process.argv
    .slice(2)
    .flatMap((argument) => [argument, argument.replace(/^--[\w-]+=|^-\w/, "")])
    .filter(mayHaveSecret)
    .flatMap((value) => [value, path.join(value, ".")])
    .reduce((rest, value) => rest.replaceAll(value, REDACTED), text);
