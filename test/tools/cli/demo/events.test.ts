/** The events that the demo shows. */

import * as assert from "uvu/assert";
import { term } from "../../../../src/raft/index.ts";
import { DemoLog } from "../../../../src/tools/cli/demo/events.ts";
import { type LogOptions, logEntry } from "../../../../src/tools/cli/output/log.ts";
import { suite } from "../../../support/suite.ts";
import { SAMPLE_EVENTS } from "../output/sample-events.ts";

const test = suite("demo: events");

const DEFAULTS: LogOptions = { logFormat: "pretty", logLevel: "info" };

const TYPES = [
  "configuration-changed",
  "leader-announced",
  "leader-elected",
  "leadership-transfer-failed",
  "quota-changed",
];

/** Returns those of `TYPES` that the demo shows. */
function shown(changes: Partial<LogOptions>, isStopping = false): string[] {
  const log = new DemoLog({ ...DEFAULTS, ...changes });
  const events = SAMPLE_EVENTS.filter((event) => log.format(logEntry("n1", event), isStopping) !== null);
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

test("the demo shows that a node has a majority again only if it has shown the loss", () => {
  const log = new DemoLog(DEFAULTS);
  const isLossShown = (node: string, isStarting: boolean): boolean =>
    log.format(logEntry(node, { type: "quorum-lost", term: term(1), reachable: [node], isStarting }), false) !== null;
  const isRecoveryShown = (node: string): boolean =>
    log.format(logEntry(node, { type: "quorum-regained", term: term(2) }), false) !== null;
  assert.equal([isLossShown("n1", true), isLossShown("n2", false)], [false, true]);
  assert.equal([isRecoveryShown("n1"), isRecoveryShown("n2")], [false, true]);
});

test("the demo shows a pre-vote that a node repeats in vain only once", () => {
  const log = new DemoLog(DEFAULTS);
  const isShown = (node: string, number: number): boolean =>
    log.format(logEntry(node, { type: "pre-vote-started", term: term(number), reason: "election-timeout" }), false) !==
    null;
  assert.equal([isShown("n1", 1), isShown("n1", 1), isShown("n2", 1), isShown("n1", 2)], [true, false, true, true]);
});

test.run();
