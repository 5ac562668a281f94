/** Fits text and tables into the width of a terminal. Widths count columns: a wide character has two, a colour none. */

import widthOf from "fast-string-width";
import { colours } from "./text.ts";

/** The width of a pipe or a file. */
export const UNLIMITED_WIDTH = Number.POSITIVE_INFINITY;

/** Returns the current width of a stream. A pseudo-terminal whose size was never set reports 0. */
export const widthOfStream = ({ columns }: { readonly columns?: number | undefined }): number =>
  columns || UNLIMITED_WIDTH;

/** Wraps each line that is too wide at its words, and keeps its indentation. */
export function wrap(text: string, width: number): string {
  if (width === UNLIMITED_WIDTH) return text;
  return text
    .split("\n")
    .map((line) => wrapAfter("", line, width))
    .join("\n");
}

/** Wraps a text for the standard error. */
export const wrapError = (text: string): string => wrap(text, widthOfStream(process.stderr));

const NARROW_INDENT = "    ";

/** Returns `start`, followed by a line of text that wraps below itself. If `start` is too wide for that, the text begins below it. */
export function wrapAfter(start: string, text: string, width: number): string {
  if (width === UNLIMITED_WIDTH || widthOf(start + text) <= width) return start + text;
  const startWidth = widthOf(start);
  if (startWidth > width / 2) {
    const first = start.trim() === "" ? [] : wrapWords(start.trimEnd(), width);
    return [...first, wrapAfter(width < 2 * NARROW_INDENT.length ? "" : NARROW_INDENT, text, width)].join("\n");
  }
  const spaces = Math.min(Math.max(0, text.search(/[^ ]/)), Math.floor(width / 2) - startWidth);
  const indent = startWidth + spaces;
  return start + text.slice(0, spaces) + wrapWords(text.slice(spaces), width - indent).join(`\n${" ".repeat(indent)}`);
}

/**
 * Breaks a line into lines. A break replaces at most one space, and nothing else changes, because the line can be a value.
 * A short text in quotes counts as one word, because it is usually a command to copy.
 */
function wrapWords(text: string, width: number): string[] {
  const spaceAndWord = new RegExp(`(?: |^)(?:"[^"]{0,${Math.floor(width / 2)}}")?[^ ]*`, "g");
  const lines = [""];
  let free = width;
  for (const { 0: word, index } of text.matchAll(spaceAndWord)) {
    free -= widthOf(word);
    if (free >= 0) {
      lines[lines.length - 1] += word;
      continue;
    }
    if (index === 0) lines.pop();
    for (const piece of breakWord(index === 0 ? word : word.slice(1), width)) lines.push(piece);
    free = width - widthOf(lines.at(-1) ?? "");
  }
  return lines;
}

const COLOUR = /\p{Cc}\[[\d;]*m/gu;
/** A colour, or a character with its accents. */
const UNBREAKABLE = new RegExp(`${COLOUR.source}|.\\p{M}*`, "gsu");

/** Yields the pieces of a word, each as wide as possible. */
function* breakWord(word: string, width: number): Generator<string> {
  let start = 0;
  let used = 0;
  for (const { 0: part, index } of word.matchAll(UNBREAKABLE)) {
    const partWidth = widthOf(part);
    if (used > 0 && used + partWidth > width) {
      yield word.slice(start, index);
      start = index;
      used = 0;
    }
    used += partWidth;
  }
  yield word.slice(start);
}

/** Ends a line with "…" if it is too wide. Keeps the codes that end its colours. */
function cut(line: string, width: number): string {
  if (widthOf(line) <= width) return line;
  const [start = ""] = breakWord(line, width - 1);
  return `${start}…${line.slice(start.length).match(COLOUR)?.join("") ?? ""}`;
}

/** Cells can have colours and several lines. */
type Rows = readonly (readonly string[])[];

const GAP = "  ";
const pad = (line: string, width: number): string => line + " ".repeat(Math.max(0, width - widthOf(line)));

/** Returns the width of each column. Ignores the lines that are wider than `maxWidth`. */
function measure(rows: Rows, maxWidth = UNLIMITED_WIDTH): number[] {
  const widths: number[] = [];
  for (const row of rows) {
    for (const [i, cell] of row.entries()) {
      for (const line of cell.split("\n")) {
        const width = widthOf(line);
        widths[i] = Math.max(widths[i] ?? 0, width > maxWidth ? 0 : width);
      }
    }
  }
  return widths;
}

/** @param format receives each line of a cell, and the width of its column */
function align([header = [], ...body]: Rows, widths: readonly number[], format = pad): string {
  const linesOf = (row: readonly string[]): string[] => {
    const cells = row.map((cell) => cell.split("\n"));
    return Array.from({ length: Math.max(0, ...cells.map(({ length }) => length)) }, (_, n) =>
      cells
        .map((lines, i) => format(lines[n] ?? "", widths[i] ?? 0))
        .join(GAP)
        .trimEnd(),
    );
  };
  return [...linesOf(header).map((line) => colours.dim(line)), ...body.flatMap(linesOf)].join("\n");
}

/** A cell that is wider than this does not widen its column. It only pushes the rest of its own row to the right. */
const MAX_COLUMN_WIDTH = 100;

/** Aligns columns, however wide they are. The first row is the header, unless it is empty. */
export const table = (rows: Rows): string => align(rows, measure(rows, MAX_COLUMN_WIDTH));

/** Aligns names and their values. It wraps the values, and so leaves out nothing. */
export function alignFields(rows: Rows, width: number): string {
  const [nameWidth = 0] = measure(rows.map((row) => row.slice(0, 1)));
  const linesOf = ([name = "", value = ""]: readonly string[]): string[] =>
    value.split("\n").map((line, n) => wrapAfter(pad(n === 0 ? name : "", nameWidth) + GAP, line, width).trimEnd());
  return rows.flatMap(linesOf).join("\n");
}

export interface TextTable {
  /** The headings. Empty if each row is a name and its value. */
  readonly columns: readonly string[];
  readonly rows: Rows;
  /** The headings of the columns that a narrow terminal can leave out, the least important first. */
  readonly minorColumns?: readonly string[] | undefined;
}

export interface FittedTable {
  readonly text: string;
  /** The headings of the columns that are left out or shortened. */
  readonly incomplete: readonly string[];
}

/**
 * The length of a UUID. Minor columns are left out before another column gets narrower than this. The first column never
 * does, because it has the name or the id that the next command needs.
 */
const GOOD_COLUMN_WIDTH = 36;
/** A column that is shortened to less than this would say too little. */
const MIN_COLUMN_WIDTH = 16;

/**
 * Fits a table into a width. First leaves out minor columns, and then shortens the widest columns. If that is not
 * enough, it shows each row as a block with one line for each column, as the expanded display of `psql` does.
 *
 * @param isFull uses the blocks instead of leaving out or shortening anything
 */
export function fitTable({ columns, rows, minorColumns = [] }: TextTable, width: number, isFull = false): FittedTable {
  if (columns.length === 0) return { text: alignFields(rows, width), incomplete: [] };
  const all = [columns, ...rows];
  if (width === UNLIMITED_WIDTH) return { text: table(all), incomplete: [] };
  let shown = measure(all).map((natural, index) => ({ index, natural }));
  const limitTo = (max: number): number[] =>
    shown.map(({ index, natural }) => Math.min(natural, index === 0 ? Math.max(max, GOOD_COLUMN_WIDTH) : max));
  const fits = (max: number): boolean => limitTo(max).reduce((sum, one) => sum + GAP.length + one) <= width;

  for (const minor of isFull ? [] : minorColumns) {
    if (!fits(GOOD_COLUMN_WIDTH)) shown = shown.filter(({ index }) => columns[index] !== minor);
  }
  if (!fits(isFull ? UNLIMITED_WIDTH : MIN_COLUMN_WIDTH)) return { text: blocks(columns, rows, width), incomplete: [] };
  let max = width;
  while (!fits(max)) max--;
  const widths = limitTo(max);
  const complete = shown.filter(({ natural }, i) => natural === widths[i]).map(({ index }) => index);
  const cells = all.map((row) => shown.map(({ index }) => row[index] ?? ""));
  return {
    text: align(cells, widths, (line, columnWidth) => pad(cut(line, columnWidth), columnWidth)),
    incomplete: columns.filter((_, index) => !complete.includes(index)),
  };
}

function blocks(columns: readonly string[], rows: Rows, width: number): string {
  const names = columns.map((heading) => colours.dim(heading.replaceAll("\n", " ")));
  const fieldsOf = (row: readonly string[]): Rows => row.flatMap((cell, i) => (cell ? [[names[i] ?? "", cell]] : []));
  return rows.map((row) => alignFields(fieldsOf(row), width)).join("\n\n");
}
