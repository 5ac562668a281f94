/** Log messages, and `src/guides/reference/log-events.md`, which lists them. `EVENTS=write node test/tools/cli/output/events.test.ts` updates it. */

// @deno-in-full

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { describeEvent, type ProcessEvent } from "../../../../src/tools/cli/output/events.ts";
import { suite } from "../../../support/suite.ts";
import { SAMPLE_EVENTS } from "./sample-events.ts";

const test = suite("output: events");

const FILE = path.join(import.meta.dirname, "..", "..", "..", "..", "src/guides/reference/log-events.md");

const fieldsOf = ({ type: _, ...fields }: ProcessEvent): string[] => Object.keys(fields);

function listOfEvents(): string {
  const rows = [...SAMPLE_EVENTS]
    .sort((a, b) => (a.type < b.type ? -1 : Number(a.type > b.type)))
    .map((event) => {
      const { level, text } = describeEvent(event);
      const message = stripVTControlCharacters(text).replaceAll("|", "\\|");
      return `| \`${event.type}\` | ${level} | ${fieldsOf(event).join(", ")} | ${message} |`;
    });
  return `# Log events

This page lists every event that a node, a directory or \`conclave start\` can log. Use it to look up a line of a log, or
to choose the events on which you alert. [Monitor a cluster](../how-to/monitor-a-cluster.md#log-events) shows how to get
the events.

The option \`--log-level\` selects the lowest level that is shown: \`debug\`, \`info\` (the default), \`warn\` or \`error\`. With
\`--log-format json\`, each line is an object with \`time\`, \`level\`, \`process\`, \`type\`, and the fields of the event:

\`\`\`json
{"time":"2026-01-02T03:04:05.678Z","level":"info","process":"n1","type":"following","term":3,"leader":"n2"}
\`\`\`

Programs get the same events from the option \`onEvent\` of \`join\`, with \`level\`, \`message\`, \`type\` and the fields.

| event | level | fields | message, with sample values |
| --- | --- | --- | --- |
${rows.join("\n")}
`;
}

test("log-events.md lists every event with its level, its fields and its message", () => {
  const text = listOfEvents();
  if (process.env["EVENTS"] === "write") writeFileSync(FILE, text);
  assert.ok(
    readFileSync(FILE, "utf8") === text,
    "out of date: run EVENTS=write node test/tools/cli/output/events.test.ts",
  );
});

for (const event of SAMPLE_EVENTS) {
  test(`the message of "${event.type}" is one line without missing values`, () => {
    const { text } = describeEvent(event);
    assert.not.match(text, /\n|undefined|NaN|\[object/);
  });
}

test("no event has a field that its level or its message would replace", () => {
  assert.equal(
    SAMPLE_EVENTS.filter((event) => "level" in event || "message" in event),
    [],
  );
});

test("text from other processes cannot forge a log line or control the terminal", () => {
  const forged = "bye\n12:00:00.000 n1 leader of term 9\r\u001b[2J\u0007";
  const events: readonly ProcessEvent[] = [
    { type: "link-lost", peer: "n2", code: 1000, reason: forged },
    { type: "link-rejected", peer: forged, code: 4003, reason: "no" },
    { type: "member-registered", name: forged, url: "ws://127.0.0.1:1" },
    { type: "no-leader", reason: forged },
  ];
  for (const event of events) {
    const text = describeEvent(event).text.replaceAll(new RegExp(`${"\u001b"}\\[[\\d;]*m`, "g"), "");
    assert.is(/\p{Cc}/u.exec(text), null, JSON.stringify(text));
  }
});

test.run();
