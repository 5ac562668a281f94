/** The transitions of a replica, for every pair of state and event. */

import { readFileSync } from "node:fs";
import * as assert from "uvu/assert";
import { ALLOWED } from "../../src/server/node-state.ts";
import { nextReplicaState, type ReplicaEvent, type ReplicaState } from "../../src/server/replica-state.ts";
import { suite } from "../support/suite.ts";

const test = suite("node: states of a replica");

type Name = ReplicaState["name"];

const NAMES = ["replaying", "serving", "restoring", "diverged", "adopting", "stopping", "stopped"] as const;

/** The next state for each state in `NAMES`; "" if it stays. */
// biome-ignore format: a table
const EXPECTED: Readonly<Record<ReplicaEvent["type"], readonly (Name | "")[]>> = {
  "caught-up":        ["serving",   "",          "",          "",          "",          "",         ""],
  "restore-started":  ["restoring", "restoring", "",          "",          "",          "",         ""],
  restored:           ["",          "",          "replaying", "",          "",          "",         ""],
  differs:            ["diverged",  "diverged",  "diverged",  "",          "",          "diverged", ""],
  "adoption-started": ["",          "",          "",          "adopting",  "",          "",         ""],
  "adoption-failed":  ["",          "",          "",          "",          "diverged",  "",         ""],
  repaired:           ["",          "",          "",          "replaying", "replaying", "",         ""],
  close:              ["stopping",  "stopping",  "",          "",          "",          "",         ""],
  stop:               ["stopped",   "stopped",   "stopped",   "stopped",   "stopped",   "stopped",  ""],
};

test("every event leads from every state to the expected one", () => {
  for (const [type, expected] of Object.entries(EXPECTED)) {
    const actual = NAMES.map((name) => {
      const state = { name, index: 7 };
      const next = nextReplicaState(state, { type, index: 7 } as ReplicaEvent);
      return next === state ? "" : next.name;
    });
    assert.equal(actual, expected, type);
  }
});

test("a diverged replica keeps the highest index, so that only a snapshot from there on repairs it", () => {
  const after = (index: number) => nextReplicaState({ name: "diverged", index: 7 }, { type: "differs", index });
  assert.equal(
    [after(3), after(9)],
    [
      { name: "diverged", index: 7 },
      { name: "diverged", index: 9 },
    ],
  );
});

test("the table in the guide is the one that the node asserts", () => {
  const readme = readFileSync(new URL("../../src/guides/how-it-works/node-states.md", import.meta.url), "utf8");
  for (const [name, allowed] of Object.entries(ALLOWED)) {
    const cells = ALLOWED.serving.map((action) => (allowed.includes(action) ? "yes" : "no"));
    assert.match(readme, `| \`${name}\` | ${cells.join(" | ")} |`);
  }
});

test.run();
