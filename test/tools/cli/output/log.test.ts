/** Log lines as text and as JSON. */

// @deno-in-full

import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { describeEvent } from "../../../../src/tools/cli/output/events.ts";
import { formatLog, logEntry, parseLog } from "../../../../src/tools/cli/output/log.ts";
import { suite } from "../../../support/suite.ts";
import { SAMPLE_EVENTS } from "./sample-events.ts";

const test = suite("output: log");
const TIME = "2026-01-02T03:04:05.678Z";

test("a line for people has the time, the process, and the level if it needs attention", () => {
  const lineOf = (event: Parameters<typeof describeEvent>[0]): string | null => {
    const line = formatLog({ logFormat: "pretty", logLevel: "debug" }, { time: TIME, process: "n1", event });
    return line && stripVTControlCharacters(line);
  };
  assert.match(lineOf({ type: "stopping" }) ?? "", /^\d\d:\d4:05\.678 n1 {8}stopping$/);
  assert.match(lineOf({ type: "removed" }) ?? "", / n1 {8}WARN removed from the cluster/);
  assert.match(lineOf({ type: "disk-full" }) ?? "", / n1 {8}ERROR The disk of the node is full/);
});

for (const event of SAMPLE_EVENTS) {
  test(`"${event.type}" is one line of JSON with its level and fields, and can be parsed again`, () => {
    const line = formatLog({ logFormat: "json", logLevel: "debug" }, { time: TIME, process: "n1", event }) ?? "";
    assert.not.match(line, "\n");
    assert.equal(JSON.parse(line), { time: TIME, level: describeEvent(event).level, process: "n1", ...event });
    assert.equal(parseLog(line), { time: TIME, process: "n1", event });
  });
}

test("events below the chosen level are left out", () => {
  const count = (level: "debug" | "info" | "warn" | "error"): number =>
    SAMPLE_EVENTS.filter((event) => formatLog({ logFormat: "pretty", logLevel: level }, logEntry("n1", event)) !== null)
      .length;
  assert.is(count("debug"), SAMPLE_EVENTS.length);
  assert.ok(count("debug") > count("info") && count("info") > count("warn") && count("warn") > count("error"));
  assert.is(formatLog({ logFormat: "json", logLevel: "info" }, logEntry("n1", { type: "link-up", peer: "n2" })), null);
});

test("no event has a field with the name of a common field", () => {
  for (const event of SAMPLE_EVENTS) {
    for (const name of ["time", "level", "process"]) assert.not(name in event, `${event.type} has ${name}`);
  }
});

test("a log entry has the current time in UTC", () => {
  const { time } = logEntry("n1", { type: "stopped" });
  assert.is(new Date(time).toISOString(), time);
  assert.ok(Math.abs(Date.now() - Date.parse(time)) < 60_000);
});

for (const line of ["", "Warning: something", "{", "null", "[]", "{}", '{"time":1,"process":"n1","type":"stopped"}']) {
  test(`a line that is not a log entry is ignored: ${JSON.stringify(line)}`, () => assert.is(parseLog(line), null));
}

test.run();
