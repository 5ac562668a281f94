/** The events that the demo shows. */

import * as assert from "uvu/assert";
import { type LogOptions, logEntry } from "../../../../src/tools/cli/console/index.ts";
import { formatDemoLog } from "../../../../src/tools/cli/demo/events.ts";
import { suite } from "../../../support/suite.ts";
import { SAMPLE_EVENTS } from "../console/sample-events.ts";

const test = suite("demo: events");

const TYPES = [
  "configuration-changed",
  "leader-announced",
  "leader-elected",
  "leadership-transfer-failed",
  "quota-changed",
];

/** Returns those of `TYPES` that the demo shows. */
function shown(changes: Partial<LogOptions>, isStopping = false): string[] {
  const options = { logFormat: "pretty", logLevel: "info", ...changes } as const;
  const events = SAMPLE_EVENTS.filter((event) => formatDemoLog(options, logEntry("n1", event), isStopping) !== null);
  return TYPES.filter((type) => events.some((event) => event.type === type));
}

test("the demo shows elections and failures, and the quota and the members only at the level debug", () => {
  assert.equal(shown({}), ["leader-announced", "leader-elected", "leadership-transfer-failed"]);
  assert.equal(shown({ logLevel: "debug" }), TYPES);
  assert.ok(shown({ logFormat: "json" }).includes("quota-changed"));
});

test("while the whole cluster stops, the demo does not warn that the leader has no successor", () => {
  assert.equal(shown({}, true), []);
  assert.not(shown({ logLevel: "debug" }, true).includes("leadership-transfer-failed"));
});

test.run();
