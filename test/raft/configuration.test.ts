/** Configurations, and the changes that lead from one to the next (thesis, chapter 4). */

// @node-only

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import {
  applyChanges,
  encodeConfiguration,
  getVoterSets,
  getVoters,
  isJoint,
  isSameServer,
  leaveJoint,
  promoteLearners,
} from "../../src/raft/configuration.ts";
import {
  type ChangeRejection,
  type Configuration,
  type ConfigurationChange,
  createConfiguration,
  createMember,
  decodeConfiguration,
  EMPTY_CONFIGURATION,
  findMember,
  isVoter,
  type Member,
} from "../../src/raft/index.ts";
import { suite } from "../support/suite.ts";
import { textOfMembers } from "./golden/notation.ts";
import { quorumsOverlap, setsOf } from "./majorities.ts";
import { urlOf } from "./server.ts";

const test = suite("raft: configuration");

const instanceOf = (id: string, disk = 1) => ({ url: urlOf(id), incarnation: `${id}-${disk}` });
const voters = (...ids: string[]): Configuration => ({
  members: ids.map((id): Member => ({ ...createMember(id, urlOf(id), "voter"), ...instanceOf(id) })),
});
const ABC = voters("a", "b", "c");

const add = (id: string, votes = true): ConfigurationChange => ({
  type: "add",
  id,
  votes,
  priority: 0,
  ...instanceOf(id),
});
/** Adds a member whose incarnation is not known yet, because it has not been reached. */
const addUnreached = (id: string): ConfigurationChange => ({
  type: "add",
  id,
  votes: true,
  priority: 0,
  url: urlOf(id),
  incarnation: null,
});
const remove = (id: string): ConfigurationChange => ({ type: "remove", id });
const promote = (id: string): ConfigurationChange => ({ type: "promote", id });
const demote = (id: string): ConfigurationChange => ({ type: "demote", id });
const replace = (id: string, by: string): ConfigurationChange => ({ type: "replace", id, by, ...instanceOf(by) });
const updateInstance = (id: string, disk: number): ConfigurationChange => ({
  type: "update-instance",
  id,
  ...instanceOf(id, disk),
});
const setPriority = (id: string, priority: number): ConfigurationChange => ({ type: "set-priority", id, priority });

function after(before: Configuration, ...changes: ConfigurationChange[]): Configuration {
  const outcome = applyChanges(before, changes);
  if ("reason" in outcome) throw new Error(outcome.reason);
  return outcome;
}

test("in the initial configuration all members vote, and no incarnation is known", () => {
  const start = createConfiguration(["a", "b"].map((id) => ({ id, url: urlOf(id) })));
  assert.is(textOfMembers(start), "a,b");
  assert.ok(start.members.every(({ incarnation }) => incarnation === null));
});

test("a new member is a learner until it is promoted", () => {
  const withLearner = after(ABC, add("d"));
  assert.is(textOfMembers(withLearner), "a,b,c,d(learner:will-vote)");
  assert.not(isJoint(withLearner), "the voters are the same");
  const joint = promoteLearners(withLearner, () => true);
  assert.is(textOfMembers(joint), "a,b,c,d(incoming)");
  assert.equal(getVoterSets(joint), [
    ["a", "b", "c", "d"],
    ["a", "b", "c"],
  ]);
  assert.is(textOfMembers(leaveJoint(joint)), "a,b,c,d");
});

test("a member that was added without a vote stays a learner until it is to be promoted", () => {
  const withLearner = after(ABC, add("d", false));
  assert.is(
    promoteLearners(withLearner, () => true),
    withLearner,
  );
  assert.not(isVoter(withLearner, "d"));
  assert.is(textOfMembers(after(withLearner, promote("d"))), "a,b,c,d(learner:will-vote)");
});

test("all learners that keep up are promoted together, and the others stay learners", () => {
  const withLearner = after(ABC, add("d"), add("e"), add("f"));
  assert.is(
    promoteLearners(withLearner, () => false),
    withLearner,
  );
  assert.is(
    textOfMembers(promoteLearners(withLearner, (id) => id !== "e")),
    "a,b,c,d(incoming),e(learner:will-vote),f(incoming)",
  );
});

test("a learner whose incarnation is not recorded is not promoted", () => {
  const withLearner = after(ABC, addUnreached("d"));
  assert.is(
    promoteLearners(withLearner, () => true),
    withLearner,
  );
  assert.is(
    textOfMembers(promoteLearners(after(withLearner, updateInstance("d", 1)), () => true)),
    "a,b,c,d(incoming)",
  );
});

test("a removed voter votes in the old set until the joint configuration ends; a learner is removed at once", () => {
  const joint = after(ABC, remove("c"));
  assert.is(textOfMembers(joint), "a,b,c(leaving)");
  assert.equal(getVoterSets(joint), [
    ["a", "b"],
    ["a", "b", "c"],
  ]);
  assert.is(textOfMembers(leaveJoint(joint)), "a,b");
  assert.is(textOfMembers(after(after(ABC, add("d")), remove("d"))), "a,b,c");
});

test("a demoted voter becomes a learner when the joint configuration ends", () => {
  const joint = after(ABC, demote("c"));
  assert.is(textOfMembers(joint), "a,b,c(demoting)");
  assert.is(textOfMembers(leaveJoint(joint)), "a,b,c(learner)");
});

test("a replacement takes over the vote and the priority when it keeps up, and the old member is removed", () => {
  const withLearner = after(after(ABC, setPriority("c", 7)), replace("c", "d"));
  assert.is(textOfMembers(withLearner), "a,b,c(voter:priority-7),d(learner:replaces-c:priority-7)");
  const joint = promoteLearners(withLearner, () => true);
  assert.is(textOfMembers(joint), "a,b,c(leaving:priority-7),d(incoming:priority-7)");
  assert.is(textOfMembers(leaveJoint(joint)), "a,b,d(voter:priority-7)");
});

test("a replacement becomes a voter even if the old member was demoted or removed in the meantime", () => {
  const withLearner = after(ABC, replace("c", "d"));
  const isD = (id: string): boolean => id === "d";
  assert.is(textOfMembers(promoteLearners(leaveJoint(after(withLearner, demote("c"))), isD)), "a,b,d(incoming)");
  assert.is(
    textOfMembers(promoteLearners(leaveJoint(after(withLearner, updateInstance("c", 2))), isD)),
    "a,b,d(incoming)",
  );
  assert.is(textOfMembers(promoteLearners(leaveJoint(after(withLearner, remove("c"))), isD)), "a,b,d(incoming)");
});

test("promoting a replacement does not change which member it replaces", () => {
  assert.is(textOfMembers(after(after(ABC, replace("c", "d")), promote("d"))), "a,b,c,d(learner:replaces-c)");
});

test("a learner is replaced at once, by a learner that will or will not vote like the old one", () => {
  assert.is(textOfMembers(after(after(ABC, add("d")), replace("d", "e"))), "a,b,c,e(learner:will-vote)");
  assert.is(textOfMembers(after(after(ABC, add("d", false)), replace("d", "e"))), "a,b,c,e(learner)");
});

test("a voter that has lost its disk becomes a learner, and a voter again when it keeps up", () => {
  const joint = after(ABC, updateInstance("c", 2));
  assert.is(textOfMembers(joint), "a,b,c(demoting:lost-disk)");
  assert.is(findMember(joint, "c")?.incarnation, "c-1", "the old disk still counts in the joint configuration");
  const withLearner = leaveJoint(joint);
  assert.is(textOfMembers(withLearner), "a,b,c(learner:will-vote)");
  assert.is(findMember(withLearner, "c")?.incarnation, "c-2");
  assert.is(textOfMembers(leaveJoint(promoteLearners(withLearner, () => true))), "a,b,c");
});

test("a new URL or a first incarnation does not change the role of a member", () => {
  const withUrl = after(ABC, { type: "update-instance", id: "c", url: "ws://other", incarnation: "c-1" });
  assert.equal(findMember(withUrl, "c"), { ...findMember(ABC, "c"), url: "ws://other" });
  const recorded = after(createConfiguration([{ id: "a", url: urlOf("a") }]), updateInstance("a", 1));
  assert.equal([textOfMembers(recorded), recorded.members[0]?.incarnation], ["a", "a-1"]);
  const learner = after(after(ABC, add("d")), updateInstance("d", 2));
  assert.equal([textOfMembers(learner), findMember(learner, "d")?.incarnation], ["a,b,c,d(learner:will-vote)", "d-2"]);
});

test("several changes take effect together, or are rejected together", () => {
  assert.is(
    textOfMembers(after(ABC, add("d"), remove("c"), setPriority("a", 2))),
    "a(voter:priority-2),b,c(leaving),d(learner:will-vote)",
  );
  const rejections: [ConfigurationChange[], ChangeRejection][] = [
    [[add("d"), add("a")], { reason: "member-exists", id: "a" }],
    [[replace("a", "b")], { reason: "member-exists", id: "b" }],
    [[replace("a", "a")], { reason: "member-exists", id: "a" }],
    [[remove("a"), add("a")], { reason: "member-exists", id: "a" }],
    [[remove("x")], { reason: "unknown-member", id: "x" }],
    [[replace("x", "d")], { reason: "unknown-member", id: "x" }],
    [[promote("a")], { reason: "not-a-learner", id: "a" }],
    [[addUnreached("d"), promote("d")], { reason: "never-reached", id: "d" }],
    [[add("d"), demote("d")], { reason: "not-a-voter", id: "d" }],
    [[remove("a"), demote("b"), updateInstance("c", 2)], { reason: "no-voters-left" }],
    [[add("d"), remove("a"), remove("b"), remove("c")], { reason: "no-voters-left" }],
  ];
  for (const [changes, rejection] of rejections) assert.equal(applyChanges(ABC, changes), rejection);
});

test("changes that make no difference return the same configuration", () => {
  for (const changes of [[], [setPriority("a", 0)], [updateInstance("a", 1)]])
    assert.is(applyChanges(ABC, changes), ABC);
});

test("a change is rejected while the configuration is joint", () => {
  assert.equal(applyChanges(after(ABC, remove("c")), [add("d")]), { reason: "in-progress" });
});

test("a member with another incarnation is another server, unless no incarnation was recorded", () => {
  const [, b, c] = ABC.members;
  assert.ok(isSameServer(b, b));
  assert.not(isSameServer(b, c));
  assert.not(isSameServer(undefined, b));
  assert.not(isSameServer(c, { ...createMember("c", urlOf("c"), "voter"), ...instanceOf("c", 2) }));
  assert.ok(isSameServer(createMember("c", urlOf("c"), "voter"), c));
});

const NAMES = ["a", "b", "c", "d", "e", "f"];
const anyName = fc.constantFrom(...NAMES);
const anyChange: fc.Arbitrary<ConfigurationChange> = fc.oneof(
  fc.record({ id: anyName, votes: fc.boolean() }).map(({ id, votes }) => add(id, votes)),
  anyName.map(remove),
  anyName.map(promote),
  anyName.map(demote),
  fc.record({ id: anyName, by: anyName }).map(({ id, by }) => replace(id, by)),
  fc.record({ id: anyName, disk: fc.integer({ min: 1, max: 3 }) }).map(({ id, disk }) => updateInstance(id, disk)),
  fc.record({ id: anyName, priority: fc.nat(3) }).map(({ id, priority }) => setPriority(id, priority)),
);
/** A request for changes, learners that keep up, or the commit of the current configuration. */
const anyEvent = fc.oneof(
  fc.record({ changes: fc.array(anyChange, { minLength: 1, maxLength: 4 }) }),
  fc.record({ ready: fc.subarray(NAMES) }),
  fc.constant({ committed: true }),
);
type Event = { changes: ConfigurationChange[] } | { ready: string[] } | { committed: boolean };

function next(before: Configuration, event: Event): Configuration {
  if ("ready" in event) return promoteLearners(before, (id) => event.ready.includes(id));
  if ("committed" in event) return isJoint(before) ? leaveJoint(before) : before;
  const outcome = applyChanges(before, event.changes);
  return "reason" in outcome ? before : outcome;
}

/** The configurations of a cluster that starts with one to five voters. */
const anyHistory = fc
  .record({ voterCount: fc.integer({ min: 1, max: 5 }), events: fc.array(anyEvent, { maxLength: 25 }) })
  .map(({ voterCount, events }) => {
    const history = [voters(...NAMES.slice(0, voterCount))];
    for (const event of events) history.push(next(history.at(-1) ?? EMPTY_CONFIGURATION, event));
    return history;
  });

test.random(
  "after any changes, names are unique, there are voters, and a joint configuration can end",
  async (runs) => {
    await fc.assert(
      fc.property(anyHistory, (history) => {
        for (const configuration of history) {
          const ids = configuration.members.map(({ id }) => id);
          assert.is(new Set(ids).size, ids.length);
          for (const set of setsOf(configuration)) assert.ok(set.length > 0);
          assert.equal([...getVoters(configuration)].sort(), [...new Set(setsOf(configuration).flat())].sort());
          const [newSet, oldSet = newSet] = getVoterSets(configuration);
          assert.equal([oldSet, newSet], setsOf(configuration));
          assert.not(isJoint(leaveJoint(configuration)));
          assert.equal(getVoterSets(leaveJoint(configuration)), [newSet], "the new set remains");
          const votingMembers = configuration.members.filter(({ role }) => role !== "learner");
          assert.ok(votingMembers.every(({ promotion }) => promotion === null));
        }
      }),
      { numRuns: runs(500) },
    );
  },
);

test.random("the quorums of consecutive configurations overlap (4.3)", async (runs) => {
  await fc.assert(
    fc.property(anyHistory, (history) => {
      history.forEach((configuration, i) => {
        const before = history[i - 1];
        if (before !== undefined)
          assert.ok(
            quorumsOverlap(before, configuration),
            `${textOfMembers(before)} | ${textOfMembers(configuration)}`,
          );
      });
    }),
    { numRuns: runs(500) },
  );
});

test("without a joint configuration, the quorums might not overlap", () => {
  assert.not(quorumsOverlap(ABC, voters("c", "d", "e")));
  assert.not(quorumsOverlap(ABC, voters("a")));
  assert.ok(quorumsOverlap(ABC, voters("a", "b", "c", "d")), "one server at a time is safe (4.1)");
});

test("an encoded configuration can be decoded", async () => {
  await fc.assert(
    fc.property(anyHistory, (history) => {
      for (const one of history) assert.equal(decodeConfiguration(encodeConfiguration(one)), one);
    }),
  );
});

test("decoding throws if the bytes are not a valid configuration", () => {
  const [member] = ABC.members;
  const invalid: unknown[] = [
    null,
    [],
    "members",
    {},
    { members: {} },
    { members: [null] },
    { members: [member, member] },
    ...["id", "url", "incarnation", "role", "priority", "promotion", "successor"].flatMap((field) => [
      { members: [{ ...member, [field]: undefined }] },
      { members: [{ ...member, [field]: true }] },
    ]),
    { members: [{ ...member, role: "king" }] },
    { members: [{ ...member, promotion: { replaces: 1 } }] },
    { members: [{ ...member, successor: { url: "ws://a" } }] },
  ];
  for (const value of invalid) {
    const bytes = new TextEncoder().encode(JSON.stringify(value));
    assert.throws(() => decodeConfiguration(bytes), /invalid configuration/, JSON.stringify(value));
  }
  assert.throws(() => decodeConfiguration(new Uint8Array([0xff, 0xfe])), /not JSON/);
  assert.throws(() => decodeConfiguration(new TextEncoder().encode("{")), /not JSON/);
});

test.run();
