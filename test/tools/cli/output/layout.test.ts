/** Text and tables in the width of a terminal. */

// @heavy

import { stripVTControlCharacters } from "node:util";
import { Chalk } from "chalk";
import * as fc from "fast-check";
import * as assert from "uvu/assert";
import {
  fitTable,
  type TextTable,
  table,
  UNLIMITED_WIDTH,
  wrap,
  wrapAfter,
} from "../../../../src/tools/cli/output/layout.ts";
import { columnsOf } from "../../../end-to-end/terminal.ts";
import { suite } from "../../../support/suite.ts";

const test = suite("output: layout");

const { red, bold } = new Chalk({ level: 1 });
const linesOf = (text: string): string[] => stripVTControlCharacters(text).split("\n");

test("text wraps at words, keeps its indentation, and breaks only a word that is wider than a line", () => {
  assert.equal(linesOf(wrap(`one two three\n  four ${red("five six")} seven\n${"x".repeat(15)}`, 12)), [
    "one two",
    "three",
    "  four five",
    "  six seven",
    "x".repeat(12),
    "xxx",
  ]);
});

test("wrapping changes a value only by its line breaks", () => {
  const value = `${"e\u0301".repeat(12)}\u00a0x`;
  assert.equal(linesOf(wrap(value, 10)), ["e\u0301".repeat(10), "e\u0301e\u0301\u00a0x"]);
  const spaces = `a${" ".repeat(500_000)}b`;
  assert.ok(wrap(spaces, 80).replaceAll("\n", " ") === spaces);
});

test("a shortened cell ends its colour", () => {
  const { text } = fitTable({ columns: ["id", "reason"], rows: [["1", red("x".repeat(30))]] }, 24);
  assert.is(text.split("\n")[1], `1   ${red(`${"x".repeat(19)}…`)}`);
});

test("a command in quotes stays on one line", () => {
  assert.equal(linesOf(wrap('n3 is down: type "restart n3".', 26)), ["n3 is down: type", '"restart n3".']);
});

test("a message wraps below itself, or begins on the next line if its start takes most of the line", () => {
  assert.equal(linesOf(wrapAfter("12:00 n1 ", "lost the connection", 20)), [
    "12:00 n1 lost the",
    "         connection",
  ]);
  assert.equal(linesOf(wrapAfter("12:00 n1 ", "lost the connection", 15)), [
    "12:00 n1",
    "    lost the",
    "    connection",
  ]);
});

test("a table aligns cells with colours, with wide characters, and with several lines", () => {
  const rows = [
    ["node", "role"],
    [red("n1"), bold("leader")],
    ["日本🎉", "a\nb"],
  ];
  assert.equal(linesOf(table(rows)), ["node    role", "n1      leader", "日本🎉  a", "        b"]);
});

test("rows of a table can have missing cells, and lines have no trailing spaces", () => {
  assert.equal(linesOf(table([["a", "b", "c"], ["1"], ["", "", "3"]])), ["a  b  c", "1", "      3"]);
});

test("a table can have 200,000 rows", () => {
  const rows = Array.from({ length: 200_000 }, (_, i) => [`${i}`, "x"]);
  assert.is(linesOf(table(rows)).length, rows.length);
});

test("a very long cell does not widen its column", () => {
  const long = "x".repeat(101);
  assert.is(table([[], ["ab", "c"], [long, "d"]]), `ab  c\n${long}  d`);
});

const ID = "0b1f6c1e-7a52-4c3b-9d0e-5f8a2b7c4d19";
const REASON = "the server has responded with the status 503";
const JOBS: TextTable = {
  columns: ["id", "attempts", "group", "reason"],
  rows: [[ID, "5 of 5", "shop", REASON]],
  minorColumns: ["group", "attempts"],
};

function fitted(width: number, isFull = false): [lines: string[], incomplete: readonly string[]] {
  const { text, incomplete } = fitTable(JOBS, width, isFull);
  return [linesOf(text).map((line) => line.replace(/ {2,}/g, " | ")), incomplete];
}

test("a table leaves out its least important columns, and then shortens the others but keeps the id", () => {
  for (const width of [UNLIMITED_WIDTH, 99])
    assert.equal(fitted(width), [["id | attempts | group | reason", `${ID} | 5 of 5 | shop | ${REASON}`], []]);
  assert.equal(fitted(84), [
    ["id | attempts | reason", `${ID} | 5 of 5 | the server has responded with the s…`],
    ["group", "reason"],
  ]);
  assert.equal(fitted(60), [
    ["id | reason", `${ID} | the server has respon…`],
    ["attempts", "group", "reason"],
  ]);
});

test("a table shows each row as a block if it is asked for all columns, or if shortening is not enough", () => {
  const start = [`id | ${ID}`, "attempts | 5 of 5", "group | shop"];
  assert.equal(fitted(80, true), [[...start, `reason | ${REASON}`], []]);
  assert.equal(fitted(50), [[...start, "reason | the server has responded with the status", " | 503"], []]);
});

test("no text and no table is wider than the terminal, and wrapping loses only spaces", async () => {
  const part = fc.constantFrom("a", "word", " ", "  ", "\n", '"', "日本", "🎉", "x".repeat(40), red("bad news"));
  const text = fc.array(part, { maxLength: 20 }).map((parts) => parts.join(""));
  const rows = fc.array(fc.array(text, { minLength: 3, maxLength: 3 }), { minLength: 1, maxLength: 3 });
  const withoutSpaces = (one: string): string => stripVTControlCharacters(one).replace(/\s/g, "");
  const property = fc.property(
    text,
    rows,
    fc.integer({ min: 10, max: 130 }),
    fc.boolean(),
    (one, rows, width, isFull) => {
      const described = { columns: ["name", "a long heading", "日本"], rows, minorColumns: ["日本"] };
      const outputs = [wrap(one, width), fitTable(described, width, isFull).text];
      for (const line of outputs.flatMap(linesOf)) assert.ok(columnsOf(line) <= width, line);
      assert.is(withoutSpaces(wrap(one, width)), withoutSpaces(one));
    },
  );
  await fc.assert(property, { numRuns: 200 });
});

test.run();
