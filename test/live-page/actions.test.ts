/** The actions of the live page: when it allows them, and the consequences that it shows before. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { describeConsequence, processActions, whyReadOnly } from "../../src/live-page/browser/actions.ts";
import { momentAt } from "../../src/live-page/browser/moment.ts";
import type { AccessResponse, NodeAction } from "../../src/live-page/protocol.ts";
import { suite } from "../support/suite.ts";
import { healthyCluster, START_MS } from "./recordings.ts";

const test = suite("live page: actions");

const healthy = momentAt(healthyCluster(), START_MS + 500);

const down = healthy.nodes.map((node) => (node.id === "n3" ? { ...node, contact: "down" as const } : node));
const withoutN3 = { ...healthy, nodes: down, voters: down };

const consequences: readonly [string, NodeAction, typeof healthy, RegExp][] = [
  [
    "removing one of three",
    { type: "remove", id: "n3" },
    healthy,
    /^2 voters remain, and none of them may fail\. n3 stops/,
  ],
  ["removing the leader", { type: "remove", id: "n1" }, healthy, /The others elect a new leader/],
  ["removing a node that is down", { type: "remove", id: "n3" }, withoutN3, /^2 voters remain, and none/],
  ["removing one of two that work", { type: "remove", id: "n2" }, withoutN3, /too few of them work for a majority/],
  [
    "adding a fourth node",
    { type: "add", id: "n4", url: "ws://n4" },
    healthy,
    /Then there are 4 voters, and 1 of them may fail/,
  ],
  [
    "killing one of three",
    { type: "kill", id: "n2" },
    healthy,
    /^n2 ends as in a crash\. 2 of 3 voters are left, and no other may fail/,
  ],
  [
    "pausing one of two that work",
    { type: "pause", id: "n2" },
    withoutN3,
    /1 of 3 voters is left, and 2 are needed: nothing can be written/,
  ],
  [
    "isolating the leader",
    { type: "isolate", id: "n1" },
    healthy,
    /clients still reach it.*The others elect a new leader/,
  ],
];
for (const [name, action, moment, text] of consequences) {
  test(`the confirmation before ${name} says what follows`, () => {
    assert.match(describeConsequence(action, moment), text);
  });
}

test("the page changes members only if a command serves it, and only in the present", () => {
  const access: AccessResponse = { isAdmin: true, processes: null };
  assert.match(whyReadOnly(null) ?? "", /npx --no-install conclave ui/);
  assert.is(whyReadOnly(access), null);
});

test("the page offers for each process only what can happen to it now", () => {
  const processes = {
    n1: { isRunning: true, isPaused: false, isIsolated: false },
    n2: { isRunning: true, isPaused: true, isIsolated: true },
    n3: { isRunning: false, isPaused: false, isIsolated: false },
  };
  const offered = ["n1", "n2", "n3", "n4"].map((id) => processActions({ isAdmin: true, processes }, id).join(" "));
  assert.equal(offered, ["kill pause isolate", "kill resume reconnect", "restart isolate", ""]);
  assert.equal(processActions({ isAdmin: true, processes: null }, "n1"), []);
});

test.run();
