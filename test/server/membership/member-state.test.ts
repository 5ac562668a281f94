/** Every pair of a member's state and an event. */

// @deno-in-full

import * as assert from "uvu/assert";
import { type MemberState, nextMemberState } from "../../../src/server/node-state.ts";
import { suite } from "../../support/suite.ts";

const test = suite("node: member state");

const EVENTS = ["cluster-found", "added", "dropped", "leave", "removed"] as const;
const NEXT: Record<MemberState, readonly MemberState[]> = {
  "first-start": ["joining", "member", "first-start", "leaving", "removed"],
  bootstrapping: ["joining", "member", "bootstrapping", "leaving", "removed"],
  joining: ["joining", "member", "joining", "leaving", "removed"],
  member: ["member", "member", "joining", "leaving", "removed"],
  leaving: ["leaving", "leaving", "leaving", "leaving", "removed"],
  removed: ["removed", "removed", "removed", "removed", "removed"],
};

test("no event takes a node back to its first start, or into a cluster that it leaves", () => {
  for (const [state, expected] of Object.entries(NEXT)) {
    const next = EVENTS.map((event) => nextMemberState(state as MemberState, event));
    assert.equal(next, expected, state);
  }
});

test.run();
