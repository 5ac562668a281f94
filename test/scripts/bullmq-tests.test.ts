/** The arguments and the verdict of `npm run test:bullmq`. */

// @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { judge, type Run } from "../../scripts/bullmq-tests/verdict.ts";
import { suite } from "../support/suite.ts";

const test = suite("scripts: the verdict on BullMQ's tests");

const FILE = "/tests/flow.test.ts";
const KNOWN = [{ reason: "It needs Redis.", tests: ["flow: listed"], errors: ["flow: Channel closed"] }];

function verdictOn(statuses: Record<string, string>, more: Partial<Run> = {}) {
  const assertionResults = Object.entries(statuses).map(([fullName, status]) => ({
    fullName,
    status,
    failureMessages: [],
  }));
  return judge({ files: ["flow"], errors: [], testResults: [{ name: FILE, assertionResults }], ...more }, KNOWN);
}

test("listed failures are accepted, and a listed test that passes is named", () => {
  const errors = [{ file: FILE, message: "Channel closed" }];
  assert.equal(verdictOn({ listed: "failed", a: "passed", b: "skipped" }, { errors }), {
    problems: [],
    unexpectedPasses: [],
  });
  assert.equal(verdictOn({ listed: "passed" }), { problems: [], unexpectedPasses: ["flow: listed"] });
});

test("a run fails for an unlisted failure or error, an unfinished test, a missing file, or no test at all", () => {
  const verdicts = [
    verdictOn({ listed: "failed", other: "failed" }),
    verdictOn({ a: "passed" }, { errors: [{ file: FILE, message: "a hook has failed" }] }),
    verdictOn({ listed: "pending" }),
    verdictOn({ a: "passed" }, { files: ["flow", "worker"] }),
    verdictOn({ a: "skipped" }),
  ];
  assert.equal(
    verdicts.map(({ problems }) => problems.length),
    [1, 1, 1, 1, 1],
  );
});

test.full("the script rejects a folder that is not a built checkout, and names the missing file", () => {
  const { status, stderr } = spawnSync(process.execPath, ["scripts/bullmq-tests/run.ts", "src"], { encoding: "utf8" });
  assert.is(status, 1);
  assert.match(stderr, /src is not a built checkout of BullMQ, because .*vitest\.mjs is missing.*own instructions/);
});

test.run();
