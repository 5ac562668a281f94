/** The process warnings of a node without `onEvent`. */

// @own-process: it replaces the output of warnings.

import * as assert from "uvu/assert";
import { warningOutput } from "../../src/base/warning.ts";
import { toLogEvent, warnOfFailures } from "../../src/join/warnings.ts";
import { suite } from "../support/suite.ts";

const test = suite("join: warnings");

test("failing snapshots cause one warning with their reason, and a disk quota of 0 names them as its cause", () => {
  const warnings: string[] = [];
  warningOutput.emit = (text, detail) => void warnings.push(text + detail);
  for (const index of [7, 8]) warnOfFailures({ type: "snapshot-failed", reason: `no space for snapshot ${index}` });
  for (const diskQuotaBytes of [0, 100])
    warnOfFailures({ type: "disk-quota-nearly-used", diskBytes: 70, diskQuotaBytes });
  assert.is(warnings.length, 3);
  assert.match(warnings[0] ?? "", /can't save a snapshot.*no space for snapshot 7/);
  assert.match(warnings[1] ?? "", /^The disk quota is 0.* can't save snapshots/);
  assert.match(warnings[2] ?? "", /^The cluster nears its disk quota/);
});

test("a full disk causes a warning", () => {
  const warnings: string[] = [];
  warningOutput.emit = (text) => void warnings.push(text);
  warnOfFailures({ type: "disk-full" });
  assert.match(warnings.join(), /^The disk of the node is full/);
});

test("the message of an event has the text and the detail of its warning, on one line", () => {
  const { level, message } = toLogEvent({ type: "snapshot-failed", reason: "no\nspace" });
  assert.is(level, "error");
  assert.match(message, /^The node can't save a snapshot\..* \(no.+space\)$/);
});

test.run();
