import * as assert from "uvu/assert";
import { limitWarnings } from "../../src/base/warning.ts";
import { suite } from "../support/suite.ts";

const test = suite("warnings");

function createLog() {
  const time = { ms: 0 };
  const lines: string[] = [];
  const warn = limitWarnings({ nowMs: () => time.ms }, (text, detail) => lines.push(`${text}\n${detail}`.trimEnd()));
  return { time, lines, warn };
}

test("a flood of one kind of warning is cut off with a note, and hides no other kind", () => {
  const { lines, warn } = createLog();
  for (let i = 0; i < 1_000; i++) warn("actor-failed", `call ${i}`);
  warn("node-stopped", "stopped");
  assert.equal(lines.slice(8), [
    "call 8",
    "call 9\n  More warnings of this kind are left out for up to a minute.",
    "stopped",
  ]);
});

test("the next warning of a kind says how many were left out", () => {
  const { time, lines, warn } = createLog();
  for (let i = 0; i < 1_000; i++) warn("job-failed", `job ${i}`);
  time.ms = 3_600_000;
  warn("node-stopped", "stopped");
  for (const text of ["next", "last"]) warn("job-failed", text);
  const next = "next\n  Warnings of this kind that were left out since the previous one: 990.";
  assert.equal(lines.slice(10), ["stopped", next, "last"]);
});

test("a failure that lasts is reported once in each minute, also after a flood of its kind", () => {
  const { time, lines, warn } = createLog();
  for (; time.ms < 180_000; time.ms += 1_000) {
    warn("actor-failed", "again");
    warn("actor-failed", `at ${time.ms}`);
  }
  assert.equal([lines.length, lines.filter((line) => line.startsWith("again")).length], [30, 3]);
});

test("text from a client can't forge a line of the log, control the terminal, or be long", () => {
  const { lines, warn } = createLog();
  const text = "a\nConclaveWarning: b\r\u001b[2J\u2028";
  warn("actor-failed", text, text);
  assert.equal(lines[0]?.split("\n"), [
    "a\\nConclaveWarning: b\\x0d\\x1b[2J\\u2028",
    "  a",
    "  ConclaveWarning: b\\x0d\\x1b[2J\\u2028",
  ]);
  warn("actor-failed", "x".repeat(1e6), "x".repeat(1e6));
  assert.is(lines[1]?.length, 4_005);
});

test.run();
