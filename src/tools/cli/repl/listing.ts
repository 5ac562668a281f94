/** Commands that list things. Each describes its tables once: the REPL prints them, and the live page draws them. */

import { onOneLine } from "../../../base/codec/escape.ts";
import { isTemporal } from "../../../base/codec/temporal.ts";
import { invalidArgument, shorten } from "../../../base/errors.ts";
import { duration } from "../../../base/units.ts";
import type { Cell, CommandWords, Listing, ViewRow, ViewTable } from "../../../live-page/protocol.ts";
import { inspectValue } from "../output/inspect-value.ts";
import { fitTable, type TextTable, UNLIMITED_WIDTH } from "../output/layout.ts";
import { colours } from "../output/text.ts";
import { type Arguments, joinLine, parseInteger, type ReplCommand, type ReplContext } from "./command.ts";

export interface ListingCommand extends ReplCommand {
  /** @returns the tables, and the result for `--json` */
  read(args: Arguments, context: ReplContext): Promise<Listing & { readonly result: unknown }>;
}

export const listingCommand = (command: Omit<ListingCommand, "run">): ListingCommand => ({
  ...command,
  options: { ...command.options, ...FULL_OPTION },
  run: async (args, context) => {
    const { tables, result } = await command.read(args, context);
    const { width = UNLIMITED_WIDTH } = context;
    const sections = tables.map((one) =>
      toSection(width === UNLIMITED_WIDTH ? one : withoutBlank(one), tables.length > 1),
    );
    printTables(sections, isFull(args), context);
    return toJson(result);
  },
});

/** Saves the space of the minor columns that have only dashes. */
function withoutBlank(described: ViewTable): ViewTable {
  const { columns, rows, minorColumns = [] } = described;
  const isBlank = (column: string): boolean =>
    rows.every(({ cells }) => cells[columns.indexOf(column)]?.text === NOTHING);
  return withoutEmpty(minorColumns.filter(isBlank), described);
}

function toSection({ title, columns, rows, minorColumns, note, next }: ViewTable, hasTitle: boolean): Section {
  const needsAttention = (column: string): boolean => rows.some(({ cells }) => cells[columns.indexOf(column)]?.isBad);
  const notes = [note, next && `The next ones: ${joinLine(next)}`].filter((text) => text !== undefined);
  return {
    ...(hasTitle && { title: colours.bold(onOneLine(title)) }),
    columns,
    rows: rows.map(({ cells }) => cells.map(cellText)),
    minorColumns: minorColumns?.filter((column) => !needsAttention(column)),
    notes: notes.map((text) => colours.dim(onOneLine(text))),
  };
}

function cellText({ text, isBad, hasLines, branch = "" }: Cell): string {
  const tree = branch.replace(/./g, (char) => (char === "├" || char === "└" ? `${char}─ ` : `${char}  `));
  const lines = hasLines ? text.split(/\r?\n/) : [text];
  return lines.map((line) => tree + (isBad ? colours.red : String)(onOneLine(line))).join("\n");
}

/** The option of each command that prints a table. */
export const FULL_OPTION = { "--full": { help: "show all columns, also in a narrow terminal" } };
export const isFull = ({ options }: Arguments): boolean => options.has("--full");

/** A table, with the lines above and below it. */
export interface Section extends TextTable {
  readonly title?: string;
  readonly notes?: readonly string[];
}

/** Prints tables that fit the terminal, and then names the columns that only `--full` shows. */
export function printTables(sections: readonly Section[], showsAll: boolean, context: ReplContext): void {
  const incomplete = new Set<string>();
  const texts = sections.map((section) => {
    const { title, rows, notes = [] } = section;
    const fitted = rows.length > 0 ? fitTable(section, context.width ?? UNLIMITED_WIDTH, showsAll) : null;
    for (const column of fitted?.incomplete ?? []) incomplete.add(column);
    return [title, fitted?.text, ...notes].filter(Boolean);
  });
  context.print(texts.map((lines) => lines.join("\n")).join("\n\n"));
  const names = [...incomplete].join(", ");
  if (names !== "") context.print(colours.dim(`Left out or cut: ${names}. Add --full.`));
}

/** Deeper data is cut off, because a client can send data that is nested deeply enough to overflow the stack. */
const MAX_JSON_DEPTH = 500;

/** Converts the values that JSON lacks, such as those in the data of a job. */
export function toJson(value: unknown, depth = 0): unknown {
  if (depth > MAX_JSON_DEPTH) return "…";
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null || value instanceof Date) return value;
  if (isTemporal(value)) return String(value);
  if (value instanceof ArrayBuffer) return toJson(new Uint8Array(value));
  if (ArrayBuffer.isView(value)) {
    return { base64: Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString("base64") };
  }
  if (Array.isArray(value) || value instanceof Map || value instanceof Set)
    return [...value].map((part) => toJson(part, depth + 1));
  return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, toJson(part, depth + 1)]));
}

/**
 * Returns the words of a command. Inserts `--` if an argument looks like an option. Options whose value is undefined
 * are left out, and an option whose value is true gets no value.
 */
export function commandOf(
  name: string,
  words: readonly string[],
  options: Readonly<Record<string, string | true | undefined>> = {},
): CommandWords {
  const given = Object.entries(options).flatMap(([option, value]) =>
    value === undefined ? [] : value === true ? [option] : [option, value],
  );
  return words.some((word) => word.startsWith("--")) ? [name, ...given, "--", ...words] : [name, ...words, ...given];
}

export const row = (cells: readonly (Cell | string | number)[], buttons: ViewRow["buttons"] = []): ViewRow => ({
  cells: cells.map((cell) => (typeof cell === "object" ? cell : { text: String(cell) })),
  buttons,
});

export const NOTHING = "–";
const MAX_CELL_LENGTH = 80;

/** Leaves out each `optional` column that has only zeros and dashes, because its feature is not in use. */
export function withoutEmpty(optional: readonly string[], described: ViewTable): ViewTable {
  const { columns, rows } = described;
  const hasValue = (i: number): boolean =>
    rows.some(({ cells }) => cells[i]?.link || !["0", NOTHING].includes(cells[i]?.text ?? ""));
  const isHidden = columns.map((column, i) => optional.includes(column) && !hasValue(i));
  const shown = <T>(all: readonly T[]): T[] => all.filter((_, i) => !isHidden[i]);
  return { ...described, columns: shown(columns), rows: rows.map((one) => ({ ...one, cells: shown(one.cells) })) };
}

/** Returns a value as a short string: bytes as hexadecimal digits, objects as JavaScript shows them. */
export function textOf(value: unknown, maxLength = MAX_CELL_LENGTH): string {
  const oneLine = { breakLength: Number.POSITIVE_INFINITY, compact: true, depth: 8, maxStringLength: maxLength };
  const text =
    value instanceof Uint8Array
      ? `0x${Buffer.from(value.subarray(0, maxLength)).toString("hex")}`
      : typeof value === "string"
        ? value
        : inspectValue(value, oneLine);
  return shorten(text, maxLength);
}

/** Returns true for the end of an infinite delay, which is beyond the range of `Date`. */
export const isNever = (atMs: number): boolean => Number.isNaN(new Date(atMs).getTime());

/** Returns `3 s ago` or `in 3 s`, by the clock of this host. */
export function agoText(atMs: number, { clock }: ReplContext): string {
  if (isNever(atMs)) return "never";
  const ms = clock.timeMs() - atMs;
  return Math.abs(ms) < 1_000 ? "now" : ms < 0 ? `in ${duration(-ms)}` : `${duration(ms)} ago`;
}

/** Returns a time in UTC, for searching logs, followed by how long ago it was. */
export const timeText = (atMs: number, context: ReplContext): string =>
  isNever(atMs) ? "never" : `${new Date(atMs).toJSON()} (${agoText(atMs, context)})`;

const LIMIT = 50;
const MAX_LIMIT = 1_000;
/** The most names that are read to complete a word. */
export const MAX_COMPLETIONS = 100;
export const LIMIT_OPTION = { "--limit": { value: "N", help: "show at most N rows" } };
export const PAGE_OPTIONS = { ...LIMIT_OPTION, "--after": { value: "LAST", help: "continue after an earlier page" } };

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function limitOf({ options }: Arguments): number {
  const limit = parseInteger(options.get("--limit") ?? String(LIMIT), "--limit");
  if (limit < 1 || limit > MAX_LIMIT) throw invalidArgument(`--limit has to be from 1 to ${MAX_LIMIT}.`);
  return limit;
}

export interface Page<Item> {
  readonly items: readonly Item[];
  readonly more: boolean;
}

/**
 * Describes how to list the named items of a machine, such as its locks, for a command with a prefix and
 * `PAGE_OPTIONS`.
 */
export interface NamedList<Item> {
  /** The name of the machine, and of the command. */
  readonly machine: string;
  read(prefix: string, page: { readonly after: string; readonly limit: number }): Promise<Page<Item>>;
}

/** Reads one page of the items whose names start with the first argument. */
export async function readNames<Item extends { readonly name: string }>(
  args: Arguments,
  { machine, read }: NamedList<Item>,
): Promise<Page<Item> & Pick<ViewTable, "next"> & Required<Pick<Listing, "search">>> {
  const { words, options } = args;
  const [text = ""] = words;
  const after = options.get("--after") ?? "";
  const page = await read(text, { after, limit: limitOf(args) });
  const rest = { "--limit": options.get("--limit"), "--after": page.items.at(-1)?.name };
  const next = page.more ? commandOf(machine, words, rest) : undefined;
  return { ...page, next, search: { label: "Start of the name", text, command: [machine, "--", null] } };
}

/** Returns the arguments with which a listing shows the names that start with `text`. */
export const startingWith = (text: string): Arguments => ({ words: [text], options: new Map() });
