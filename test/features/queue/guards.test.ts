/** A guard with `job.patched` never swaps the results of parallel branches whose steps share a name. */

// @heavy

import * as assert from "uvu/assert";
import type { Job } from "../../../src/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { withBranches } from "./branches.ts";
import { withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: guards");

const DEPLOYMENTS: readonly (readonly [before: string, after: string, end: "completes" | "is blocked"])[] = [
  ["- -", "p -", "completes"],
  ["- -", "P -", "is blocked"],
  ["- -", "P P", "completes"],
  ["- -", "P: - -", "completes"],
  ["- -", "- P", "completes"],
  ["m m", "Pm m", "is blocked"],
  ["m -", "m P", "is blocked"],
  ["- m -", "P m P", "is blocked"],
  ["- - -", "P PP P", "is blocked"],
  ["l l", "Pl l", "is blocked"],
  ["l l", "Pl Pl", "completes"],
  ["l l", "lP l", "is blocked"],
  ["s s", "Ps s", "is blocked"],
  ["s s", "ps s", "completes"],
  ["s s", "Ps Ps", "completes"],
  ["Ps s", "Ps s", "completes"],
  ["Ps s", "ps s", "is blocked"],
  ["P -", "P -", "completes"],
  ["P -", "p -", "is blocked"],
  ["P -", "- -", "is blocked"],
  ["P - -", "P P -", "is blocked"],
  ["m p m", "m P m", "is blocked"],
  ["p: P -", "p: - P", "is blocked"],
  ["p -", "- -", "completes"],
  ["p -", "P -", "is blocked"],
  ["P P", "p p", "completes"],
  ["P: - -", "- -", "completes"],
];

for (const [before, after, end] of DEPLOYMENTS) {
  test(`a job that has started as "${before}" ${end} as "${after}"`, () =>
    withWorkflow(async ({ queue, start, deploy, blocked, waitsIn }) => {
      await start(withBranches(before));
      await waitsIn("go");
      await deploy(withBranches(after));
      await queue.send("a", "go", true);
      if (end === "is blocked") {
        assert.match(await blocked(), /job.step\("label"\), and might swap their results.* without `await`/);
        await deploy(withBranches(before));
      }
      const labels = (await queue.result("a")) as number[];
      assert.equal(labels, [...labels.keys()]);
    }));
}

test("a new guard before a receive in a helper function does not block parallel steps after it", () =>
  withWorkflow(async ({ queue, start, deploy, waitsIn }) => {
    const toRun = (isNew: boolean) => async (job: Job<unknown>) => {
      if (isNew) job.patched("check");
      await (async () => job.receive("approval"))();
      return withBranches("- -")(job);
    };
    await start(toRun(false));
    await queue.send("a", "approval", true).then(() => waitsIn("go"));
    await deploy(toRun(true));
    await queue.send("a", "go", true);
    assert.equal(await queue.result("a"), [0, 1]);
  }));

test("`patched` returns a boolean, which is false at the start of a job that has stored steps", () =>
  withWorkflow(async ({ queue, start, deploy, waitsIn }) => {
    await start((job) => job.receive("go"));
    await waitsIn("go");
    await deploy(async (job) => [job.patched("early"), await job.receive("go"), job.patched("late")]);
    await queue.send("a", "go", "sent");
    assert.equal(await queue.result("a"), [false, "sent", true]);
  }));

test.run();
