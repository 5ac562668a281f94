/** Fits text and tables into the width of a terminal. Widths count columns: a wide character has two, a colour none. */

import widthOf from "fast-string-width";
import { wrapAnsi } from "fast-wrap-ansi";
import { colours } from "./text.ts";

/** The width of a pipe or a file. */
export const UNLIMITED = Number.POSITIVE_INFINITY;

/** Returns the current width of a stream. A pseudo-terminal whose size was never set reports 0. */
export const widthOfStream = ({ columns }: { readonly columns?: number | undefined }): number => columns || UNLIMITED;

/** Wraps each line that is too wide at its words, and keeps its indentation. */
export function wrap(text: string, width: number): string {
  if (width === UNLIMITED) return text;
  const wrapLine = (line: string): string => {
    const indent = line.length - line.trimStart().length;
    return wrapAfter(line.slice(0, indent), line.slice(indent), width);
  };
  return text.split("\n").map(wrapLine).join("\n");
}

/** Wraps a text for the standard error. */
export const wrapError = (text: string): string => wrap(text, widthOfStream(process.stderr));

/** Returns `start`, followed by a line of text. The text wraps below itself, unless that would make it too narrow. */
export function wrapAfter(start: string, text: string, width: number): string {
  if (width === UNLIMITED || widthOf(start + text) <= width) return start + text;
  const indent = widthOf(start);
  if (indent > width / 2) return wrapWords(start + text, width);
  return start + wrapWords(text, width - indent).replaceAll("\n", `\n${" ".repeat(indent)}`);
}

const NO_BREAK_SPACE = "\u00a0";

/** Keeps a short text in quotes on one line, because it is usually a command to copy. */
function wrapWords(line: string, width: number): string {
  const joined = line.replace(/"[^"]*"/g, (quoted) =>
    quoted.length > width / 2 ? quoted : quoted.replaceAll(" ", NO_BREAK_SPACE),
  );
  return wrapAnsi(joined, width, { hard: true }).replaceAll(NO_BREAK_SPACE, " ");
}

/** Ends a line with "…" if it is too wide. */
function cut(line: string, width: number): string {
  if (widthOf(line) <= width) return line;
  const start = line.slice(0, 10 * width); // A value can have a megabyte, of which only the start is needed.
  return `${wrapAnsi(start, width - 1, { hard: true, wordWrap: false, trim: false }).split("\n")[0]}…`;
}

/** Cells can have colours and several lines. */
type Rows = readonly (readonly string[])[];

const GAP = "  ";
const pad = (line: string, width: number): string => line + " ".repeat(Math.max(0, width - widthOf(line)));

/** Returns the width of each column. Ignores the lines that are wider than `maxWidth`. */
function measure(rows: Rows, maxWidth = UNLIMITED): number[] {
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
export function fields(rows: Rows, width: number): string {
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
  if (columns.length === 0) return { text: fields(rows, width), incomplete: [] };
  const all = [columns, ...rows];
  if (width === UNLIMITED) return { text: table(all), incomplete: [] };
  let shown = measure(all).map((natural, index) => ({ index, natural }));
  const limitTo = (max: number): number[] =>
    shown.map(({ index, natural }) => Math.min(natural, index === 0 ? Math.max(max, GOOD_COLUMN_WIDTH) : max));
  const fits = (max: number): boolean => limitTo(max).reduce((sum, one) => sum + GAP.length + one) <= width;

  for (const minor of isFull ? [] : minorColumns) {
    if (!fits(GOOD_COLUMN_WIDTH)) shown = shown.filter(({ index }) => columns[index] !== minor);
  }
  if (!fits(isFull ? UNLIMITED : MIN_COLUMN_WIDTH)) return { text: blocks(columns, rows, width), incomplete: [] };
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
  return rows.map((row) => fields(fieldsOf(row), width)).join("\n\n");
}
