/** Majorities and quorums, also of joint configurations (thesis, 4.3). */

// @node-only

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { type Configuration, createMember, type MemberRole } from "../../src/raft/index.ts";
import { countVotes, getMajority, getQuorumValue, hasQuorum, type VoteResult } from "../../src/raft/quorum.ts";
import { suite } from "../support/suite.ts";
import { SETS, setsOf } from "./majorities.ts";
import { urlOf } from "./server.ts";

const test = suite("raft: quorum");

const members = (roles: Readonly<Record<string, MemberRole>>): Configuration => ({
  members: Object.entries(roles).map(([id, role]) => createMember(id, urlOf(id), role)),
});

/** Returns a configuration with the voters s0, s1, and so on. */
const votersOnly = (count: number): Configuration =>
  members(Object.fromEntries(Array.from({ length: count }, (_, i) => [`s${i}`, "voter"])));

const anyConfiguration = fc
  .array(fc.constantFrom<MemberRole>("voter", "voter", "learner", "incoming", "demoting", "leaving"), {
    minLength: 1,
    maxLength: 7,
  })
  .map((roles) => members(Object.fromEntries(roles.map((role, i) => [`s${i}`, role]))))
  .filter(({ members }) => members.some(({ role }) => SETS[role].includes("new")))
  .filter(({ members }) => members.some(({ role }) => SETS[role].includes("old")));

test("a majority is the smallest number of servers such that any two majorities share one", () => {
  assert.equal([1, 2, 3, 4, 5, 6, 7].map(getMajority), [1, 2, 2, 3, 3, 4, 4]);
  for (let count = 1; count < 100; count++) {
    assert.ok(2 * getMajority(count) > count);
    assert.ok(2 * (getMajority(count) - 1) <= count);
  }
});

test("the quorum value is the largest value that a majority has reached", async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(20), { minLength: 1, maxLength: 9 }), (values) => {
      const quorumValue = getQuorumValue(votersOnly(values.length), (id) => values[Number(id.slice(1))] ?? 0);
      const countReached = (value: number): number => values.filter((other) => other >= value).length;
      assert.ok(countReached(quorumValue) >= getMajority(values.length));
      assert.ok(countReached(quorumValue + 1) < getMajority(values.length));
    }),
  );
});

test("a quorum of a joint configuration is a majority of the old set and one of the new (4.3)", () => {
  const joint = members({ a: "voter", b: "leaving", c: "demoting", d: "incoming", e: "incoming", f: "learner" });
  const isQuorum = (...ids: string[]): boolean => hasQuorum(joint, (id) => ids.includes(id));

  assert.ok(isQuorum("a", "b", "d"));
  assert.not(isQuorum("a", "b", "c"), "all old voters, but only one new voter");
  assert.not(isQuorum("a", "d", "e"), "all new voters, but only one old voter");
  assert.not(isQuorum("b", "d", "f"), "one voter of each set, and a learner");
  assert.ok(isQuorum("b", "c", "d", "e"), "without the voter that is in both sets");
});

test("the quorum value of any configuration is the largest value that a majority of both sets has reached (4.3)", async () => {
  await fc.assert(
    fc.property(anyConfiguration, fc.array(fc.nat(5), { minLength: 7, maxLength: 7 }), (configuration, values) => {
      const getValue = (id: string): number => values[Number(id.slice(1))] ?? 0;
      const quorumValue = getQuorumValue(configuration, getValue);
      const majoritiesReach = (value: number): boolean =>
        setsOf(configuration).every(
          (ids) => ids.filter((id) => getValue(id) >= value).length >= getMajority(ids.length),
        );
      assert.ok(majoritiesReach(quorumValue));
      assert.not(majoritiesReach(quorumValue + 1));
    }),
  );
});

test("an election is won by majorities of grants, and lost when one of them can't come together any more", async () => {
  await fc.assert(
    fc.property(anyConfiguration, fc.array(fc.option(fc.boolean()), { maxLength: 7 }), (configuration, responses) => {
      const votes = new Map<string, boolean>(
        responses.flatMap((response, i) => (response === null ? [] : [[`s${i}`, response] as const])),
      );
      const results = setsOf(configuration).map((ids): VoteResult => {
        const granted = ids.filter((id) => votes.get(id) === true).length;
        const unknown = ids.filter((id) => !votes.has(id)).length;
        if (granted >= getMajority(ids.length)) return "won";
        return granted + unknown < getMajority(ids.length) ? "lost" : "pending";
      });
      const expected = results.includes("lost") ? "lost" : results.includes("pending") ? "pending" : "won";
      assert.is(countVotes(configuration, votes), expected);
    }),
  );
});

test("votes of learners and unknown servers do not count", () => {
  const votes = new Map(["a", "x", "y", "z"].map((id) => [id, true] as const));
  assert.is(countVotes(members({ a: "voter", b: "voter", c: "voter", z: "learner" }), votes), "pending");
});

test("a configuration without voters has no quorum", () => {
  assert.not(hasQuorum({ members: [] }, () => true));
  assert.is(countVotes({ members: [] }, new Map([["a", true]])), "lost");
});

test.run();
