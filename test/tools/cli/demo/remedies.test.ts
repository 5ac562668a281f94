/** The demo's errors name the demo's remedies. */

import * as assert from "uvu/assert";
import { ConclaveError, type ErrorCode, hasCode } from "../../../../src/base/errors.ts";
import type { ProcessState } from "../../../../src/live-page/protocol.ts";
import { Remedies } from "../../../../src/tools/cli/demo/remedies.ts";
import { logEntry } from "../../../../src/tools/cli/output/log.ts";
import { suite } from "../../../support/suite.ts";

const test = suite("demo: remedies");

const UP: ProcessState = { isRunning: true, isPaused: false, isIsolated: false };
const [DOWN, PAUSED, ISOLATED] = [
  { ...UP, isRunning: false },
  { ...UP, isPaused: true },
  { ...UP, isIsolated: true },
];
const MESSAGE = "It has failed at 127.0.0.1. Restore a backup, or use --force-new-cluster.";
const MAJORITY = "A leader needs a majority of the nodes.";

const remediesWith = (changed: Readonly<Record<string, ProcessState>>): Remedies =>
  new Remedies("node scripts/client.ts", () => ({ n1: UP, n2: UP, n3: UP, n4: UP, ...changed }));

const CASES: readonly (readonly [ErrorCode, Readonly<Record<string, ProcessState>>, string])[] = [
  ["NO_LEADER", { n1: DOWN, n3: DOWN }, `${MAJORITY} n1, n3 are down: type "restart".`],
  [
    "UNKNOWN_OUTCOME",
    { n1: PAUSED, n2: ISOLATED },
    `${MAJORITY} n1 is paused: type "resume n1". n2 is isolated: type "reconnect n2".`,
  ],
  ["TRANSFER_FAILED", { n2: DOWN }, 'n2 is down: type "restart n2".'],
  ["NO_LEADER", {}, 'Type "status" to see the nodes.'],
  ["DATA_CORRUPT", {}, "Start the demo again with --fresh, which deletes the data of all nodes."],
  [
    "DATA_LOCKED",
    {},
    'If the demo runs already, connect to it with "node scripts/client.ts". Otherwise stop the other process, or pass another --data-dir.',
  ],
];

for (const [code, nodes, remedy] of CASES) {
  test(`${code} says: ${remedy}`, () => {
    const explained = remediesWith(nodes).explain(new ConclaveError(code, MESSAGE));
    assert.is(hasCode(explained, code) && explained.message, `It has failed at 127.0.0.1. ${remedy}`);
  });
}

test("an error that the failure of nodes can't cause stays as it is", () => {
  for (const error of [new ConclaveError("INVALID_ARGUMENT", MESSAGE), new Error(MESSAGE)]) {
    assert.is(remediesWith({ n1: DOWN }).explain(error), error);
  }
});

test("the log has the demo's remedy for a node that exits", () => {
  const { event } = remediesWith({}).explainEntry(logEntry("n1", { type: "failed", code: "REMOVED", error: MESSAGE }));
  assert.match(event.type === "failed" ? event.error : "", /127\.0\.0\.1\. Start the demo again with --fresh/);
});

test.run();
