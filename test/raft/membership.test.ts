/** Membership changes in a running cluster (thesis, chapter 4). */

// @node-only

import * as assert from "uvu/assert";
import { encodeConfiguration } from "../../src/raft/configuration.ts";
import {
  type Configuration,
  type ConfigurationChange,
  createConfiguration,
  createMember,
  type Entry,
  EntryKind,
  findMember,
  getConfiguration,
  logIndex,
  type MemberRole,
  type NodeId,
  type Snapshot,
  term,
} from "../../src/raft/index.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { textOfMembers } from "./golden/notation.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  first,
  heartbeat,
  heartbeatResponse,
  ofType,
  recipientsOf,
  requestVote,
  requestVoteResponse,
  single,
  timeoutNow,
} from "./messages.ts";
import { commandsOf, EMPTY_SNAPSHOT, makeLeader, Server, serverA, urlOf } from "./server.ts";

const test = suite("raft: membership");

const instanceOf = (id: NodeId, disk = `${id}-disk`) => ({ url: urlOf(id), incarnation: disk });
const add = (id: NodeId, votes = true): ConfigurationChange => ({
  type: "add",
  id,
  votes,
  priority: 0,
  ...instanceOf(id),
});
const remove = (id: NodeId): ConfigurationChange => ({ type: "remove", id });
const updateInstance = (id: NodeId, disk: string): ConfigurationChange => ({
  type: "update-instance",
  id,
  ...instanceOf(id, disk),
});

const membersOf = (server: Server): string => textOfMembers(getConfiguration(server.raft));

/** Returns server "a", the leader of term 1, which has committed its no-op. It also has links to d and e. */
function leaderA(voters?: readonly NodeId[]): Server {
  const a = serverA({}, {}, voters);
  makeLeader(a);
  for (const peer of a.voters.slice(1)) a.receive(peer, appendEntriesAccepted(1, 1));
  for (const peer of ["d", "e"]) a.step({ type: "link-up", peer });
  a.outgoing = [];
  return a;
}

const configurationOf = (roles: Readonly<Record<NodeId, MemberRole>>): Configuration => ({
  members: Object.entries(roles).map(([id, role]) => ({ ...createMember(id, urlOf(id), role), ...instanceOf(id) })),
});

const configurationEntry = (index: number, inTerm: number, roles: Readonly<Record<NodeId, MemberRole>>): Entry => ({
  index: logIndex(index),
  term: term(inTerm),
  kind: EntryKind.configuration,
  data: encodeConfiguration(configurationOf(roles)),
});

/** Returns server "a", a follower of b in term 1. Its second and last entry is this configuration. */
function followerWith(roles: Readonly<Record<NodeId, MemberRole>>, commit = 1): Server {
  const a = serverA();
  const entries = [...appendEntries({ term: 1, prev: [0, 0], entries: [1] }).entries, configurationEntry(2, 1, roles)];
  a.receive("b", { ...appendEntries({ term: 1, prev: [0, 0], commit }), entries });
  a.outgoing = [];
  return a;
}

test("a server uses a configuration as soon as it is in its log, committed or not (4.1)", () => {
  const a = leaderA();
  const sent = a.change(add("d"));
  assert.equal(a.changes, [{ ticket: 0, index: 2, term: 1 }]);
  assert.is(a.raft.commitIndex, 1);
  assert.equal(recipientsOf(sent, "append-entries"), ["b", "c", "d"], "the new member receives the log");

  const follower = followerWith({ a: "voter", b: "voter", c: "voter", d: "voter", e: "voter" });
  assert.is(follower.raft.commitIndex, 1);
  assert.is(membersOf(follower), "a,b,c,d,e");
  for (const peer of ["d", "e"]) follower.step({ type: "link-up", peer });
  assert.equal(recipientsOf(follower.waitForDeadline(), "request-vote"), ["b", "c", "d", "e"]);
});

test("when a configuration entry is replaced, the previous configuration applies again (4.1; canonical/raft#354)", () => {
  const a = followerWith({ a: "voter", b: "voter", d: "incoming" });
  assert.is(membersOf(a), "a,b,d(incoming)");
  a.receive("c", appendEntries({ term: 2, prev: [1, 1], entries: [2] }));

  assert.is(membersOf(a), "a,b,c");
  assert.equal(a.events.at(-1), { type: "configuration-rolled-back", term: 2, index: 2 });
  a.restart();
  assert.is(membersOf(a), "a,b,c");
});

test("several uncommitted configurations can be rolled back at once", () => {
  const a = followerWith({ a: "voter", b: "voter", c: "voter", d: "learner" }, 2);
  const more = [
    configurationEntry(3, 1, { a: "voter", b: "voter", c: "leaving", d: "learner" }),
    configurationEntry(4, 1, { a: "voter", b: "voter", d: "learner" }),
  ];
  a.receive("b", { ...appendEntries({ term: 1, prev: [2, 1], commit: 2 }), entries: more });
  assert.is(membersOf(a), "a,b,d(learner)");
  a.receive("c", appendEntries({ term: 2, prev: [2, 1], entries: [2] }));
  assert.is(membersOf(a), "a,b,c,d(learner)");
});

test("a restarted server finds its configuration in the log or in the snapshot (scylladb#9551)", () => {
  const a = followerWith({ a: "voter", b: "voter", c: "voter", d: "learner" }, 2);
  a.restart();
  assert.is(membersOf(a), "a,b,c,d(learner)");
  a.takeSnapshot();
  a.compact();
  assert.is(a.durableTerms.length, 0);
  a.restart();
  assert.is(membersOf(a), "a,b,c,d(learner)");
});

test("a snapshot contains the configuration at its last entry, not a later one", () => {
  const a = followerWith({ a: "voter", b: "voter", c: "voter", d: "learner" }, 1);
  a.takeSnapshot();
  assert.is(textOfMembers(a.snapshot.configuration), "a,b,c");
  a.receive("c", appendEntries({ term: 2, prev: [1, 1], entries: [2] }));
  assert.is(membersOf(a), "a,b,c");
});

test("a leader rejects changes before it has committed an entry of its own term (openraft#2051, etcd#7625)", () => {
  const a = serverA({ log: [1, 1] });
  makeLeader(a);
  a.change(add("d"));
  assert.equal(a.changes, [{ ticket: 0, rejection: { reason: "not-ready" } }]);
  assert.equal(a.terms, [1, 1, 2]);

  a.receive("b", appendEntriesAccepted(2, 3));
  a.change(add("d"));
  assert.equal(a.changes.at(-1), { ticket: 0, index: 4, term: 2 });
});

test("a leader rejects a change while the previous one is not committed", () => {
  const a = leaderA();
  a.change(add("d"));
  a.change(add("e"));
  assert.equal(a.changes.at(-1), { ticket: 0, rejection: { reason: "in-progress" } });
  a.receive("b", appendEntriesAccepted(1, 2));
  a.change(add("e"));
  assert.equal(a.changes.at(-1), { ticket: 0, index: 3, term: 1 });
});

test("changes are rejected by followers, and by a leader during a leadership transfer", () => {
  const follower = serverA();
  follower.change(add("d"));
  assert.equal(follower.changes, [{ ticket: 0, rejection: "not-leader" }]);
  const a = leaderA();
  a.step({ type: "transfer", to: "b" });
  a.change(add("d"));
  assert.equal(a.changes, [{ ticket: 0, rejection: "transferring" }]);
});

test("an impossible change is rejected, and a change that makes no difference appends no entry", () => {
  const a = leaderA();
  a.change(remove("x"));
  a.change({ type: "set-priority", id: "b", priority: 0 });
  assert.equal(a.changes, [
    { ticket: 0, rejection: { reason: "unknown-member", id: "x" } },
    { ticket: 0, index: null, term: 1 },
  ]);
  assert.is(a.terms.length, 1);
});

test("a change is rejected if the leader has stepped down in the same step", () => {
  const a = leaderA();
  a.step({ type: "message", from: "b", message: heartbeat(2) }, { type: "change", ticket: 5, changes: [add("d")] });
  assert.equal(a.changes, [{ ticket: 5, rejection: "not-leader" }]);
});

test("a change is rolled back if another leader's entry replaces it in the same step", () => {
  const a = leaderA();
  a.step(
    { type: "change", ticket: 5, changes: [add("d")] },
    { type: "message", from: "b", message: appendEntries({ term: 2, prev: [1, 1], entries: [2] }) },
  );
  assert.equal(a.changes, [{ ticket: 5, index: 2, term: 1 }]);
  assert.is(membersOf(a), "a,b,c");
  assert.equal(a.durableTerms, [1, 2]);
});

test("a learner receives the log, but does not count towards a majority, nor in elections (4.2.1)", () => {
  const a = leaderA();
  a.change(add("d", false));
  assert.is(a.raft.commitIndex, 1);
  a.receive("d", appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 1, "a and d are not a majority");
  a.receive("b", appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 2);

  const b = followerWith({ a: "voter", b: "voter", c: "voter", d: "learner" });
  b.step({ type: "link-up", peer: "d" });
  assert.equal(recipientsOf(b.waitForDeadline(), "request-vote"), ["b", "c"]);
  b.receive("d", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(b.role, "pre-candidate");
});

test("a learner starts no election, even after TimeoutNow, but votes if a candidate asks (4.1)", () => {
  const a = followerWith({ a: "learner", b: "voter", c: "voter" }, 2);
  assert.equal(a.waitForDeadline(), []);
  a.receive("b", appendEntries({ term: 1, prev: [2, 1], commit: 2 }), timeoutNow(1));
  assert.equal([a.role, a.raft.term], ["follower", 1]);
  a.clock.nowMs += a.config.electionTimeoutMaxMs;
  assert.equal(single(a.receive("c", requestVote({ term: 2, last: [2, 1] }))), requestVoteResponse({ term: 2 }));
});

test("a server that has yet to join starts no election and does not vote", () => {
  const d = new Server({ id: "d", voters: [], clock: { nowMs: 0 }, isAdmitted: false });
  for (let i = 0; i < 5; i++) assert.equal(d.waitForDeadline(), []);
  assert.equal(d.receive("a", requestVote({ term: 1, last: [9, 1] })), [], "it may have lost its disk");
  assert.equal(d.receive("a", appendEntries({ term: 1, prev: [5, 1] })), [
    { to: "a", message: appendEntriesRejected(1, 5, 1) },
  ]);
});

test("a learner that keeps up becomes a voter, by way of a joint configuration (4.3)", () => {
  const a = leaderA();
  a.change(add("d"));
  a.receive("b", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(learner:will-vote)");
  a.receive("d", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(incoming)");
  for (const peer of ["b", "c", "d"]) a.receive(peer, appendEntriesAccepted(1, 3));
  assert.is(membersOf(a), "a,b,c,d");
});

test("a learner is promoted once a round of catching up takes less than an election timeout (4.2.1)", () => {
  const a = leaderA();
  for (let i = 0; i < 4; i++) a.propose(`x = ${i}`);
  a.receive("b", appendEntriesAccepted(1, 5));
  a.change(add("d"));
  a.receive("b", appendEntriesAccepted(1, 6));
  /** After `tookMs` the learner acknowledges entries up to `matchIndex`, while the leader appends another one. */
  const round = (matchIndex: number, tookMs: number): string => {
    a.propose("y");
    a.receive("b", appendEntriesAccepted(1, a.raft.log.lastIndex));
    a.clock.nowMs += tookMs;
    a.receive("d", appendEntriesAccepted(1, matchIndex));
    return membersOf(a);
  };
  for (const peer of ["b", "c"]) a.receive(peer, heartbeatResponse(1, 0));
  assert.is(round(3, 50), "a,b,c,d(learner:will-vote)", "the round is not complete");
  assert.is(round(6, 60), "a,b,c,d(learner:will-vote)", "the round took 110 ms");
  a.receive("b", heartbeatResponse(1, 0));
  assert.is(round(8, 90), "a,b,c,d(incoming)", "the round took 90 ms");
});

test("a learner is not promoted while it has no link or does not respond", () => {
  const a = leaderA();
  a.change(add("d"));
  a.receive("d", appendEntriesAccepted(1, 2));
  a.step({ type: "link-lost", peer: "d" });
  a.receive("b", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(learner:will-vote)");
  a.step({ type: "link-up", peer: "d" });
  assert.is(membersOf(a), "a,b,c,d(learner:will-vote)");
  a.receive("d", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(incoming)");

  const other = leaderA();
  other.change(add("d"));
  other.receive("d", appendEntriesAccepted(1, 2));
  const silentMs = other.clock.nowMs + other.config.electionTimeoutMinMs;
  while (other.clock.nowMs < silentMs) {
    other.waitForDeadline();
    other.receive("c", heartbeatResponse(1, 0));
  }
  other.receive("b", appendEntriesAccepted(1, 2));
  assert.is(membersOf(other), "a,b,c,d(learner:will-vote)");
});

test("a learner that has the whole log is promoted, no matter how long it took", () => {
  const a = leaderA();
  a.change(add("d"));
  a.receive("b", appendEntriesAccepted(1, 2));
  for (let i = 0; i < 10; i++) {
    a.waitForDeadline();
    a.receive("b", heartbeatResponse(1, 0));
  }
  a.receive("d", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(incoming)");
});

test("a leader promotes no learners during a leadership transfer", () => {
  const a = leaderA();
  a.change(add("d"));
  a.receive("b", appendEntriesAccepted(1, 2));
  a.step({ type: "transfer", to: "c" });
  a.receive("d", appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(learner:will-vote)");
});

test("in a joint configuration an entry needs a majority of the old voters and a majority of the new ones (4.3)", () => {
  const a = leaderA();
  a.change(add("d"), add("e"));
  for (const peer of ["d", "e", "b"]) a.receive(peer, appendEntriesAccepted(1, 2));
  assert.is(membersOf(a), "a,b,c,d(incoming),e(incoming)");
  assert.is(a.raft.commitIndex, 2);
  for (const peer of ["d", "e"]) a.receive(peer, appendEntriesAccepted(1, 3));
  assert.is(a.raft.commitIndex, 2, "a, d and e are three of five new voters, but only one of three old voters");
  a.receive("b", appendEntriesAccepted(1, 3));
  assert.is(a.raft.commitIndex, 3);

  const shrinking = leaderA(["a", "b", "c", "d", "e"]);
  shrinking.change(remove("d"), remove("e"));
  for (const peer of ["d", "e"]) shrinking.receive(peer, appendEntriesAccepted(1, 2));
  assert.is(shrinking.raft.commitIndex, 1, "a, d and e are three of five old voters, but only one of three new voters");
  shrinking.receive("b", appendEntriesAccepted(1, 2));
  assert.is(shrinking.raft.commitIndex, 2);
});

test("in a joint configuration a leader needs both majorities to be elected and not to step down (4.3)", () => {
  const joint = (): Server => {
    const a = followerWith({ a: "voter", b: "leaving", c: "leaving", d: "incoming", e: "incoming" });
    for (const peer of ["d", "e"]) a.step({ type: "link-up", peer });
    a.waitForDeadline();
    return a;
  };
  for (const peers of [
    ["b", "c"],
    ["d", "e"],
  ]) {
    const a = joint();
    for (const peer of peers) a.receive(peer, requestVoteResponse({ term: 2, isPreVote: true }));
    assert.is(a.role, "pre-candidate", `${peers}`);
  }
  const a = joint();
  for (const peer of ["b", "d"]) a.receive(peer, requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.role, "candidate");
  for (const peer of ["b", "d"]) a.receive(peer, requestVoteResponse({ term: 2 }));
  assert.is(a.role, "leader");
  const endMs = a.clock.nowMs + 2 * a.config.electionTimeoutMinMs;
  while (a.clock.nowMs < endMs) {
    a.waitForDeadline();
    for (const peer of ["d", "e"]) a.receive(peer, heartbeatResponse(2, 0));
  }
  assert.is(a.role, "follower", "the majority of the old voters does not respond");
});

test("in a joint configuration a read needs responses from both majorities (4.3)", () => {
  const a = leaderA();
  a.change(add("d"), add("e"));
  for (const peer of ["d", "e", "b"]) a.receive(peer, appendEntriesAccepted(1, 2));
  a.read(1);
  const round = a.raft.role.name === "leader" ? a.raft.role.heartbeatRound : 0;
  for (const peer of ["d", "e"]) a.receive(peer, heartbeatResponse(1, round));
  assert.equal(a.reads, []);
  a.receive("b", heartbeatResponse(1, round));
  assert.is(a.reads.length, 1);
});

test("if the leader crashes during a change, the next leader completes it (4.3)", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.join("d");
  cluster.run(50);
  a.change({ type: "replace", id: "a", by: "d", ...instanceOf("d") });
  cluster.deliverAll(["a", "b", "c"]);
  assert.is(membersOf(cluster.at("b")), "a,b,c,d(learner:replaces-a)");
  cluster.crash("a");
  cluster.elect("b");
  cluster.run(100);
  for (const id of ["b", "c", "d"]) assert.is(membersOf(cluster.at(id)), "b,c,d", id);
});

test("after the leader has crashed during a change, all servers have the same configuration (4.3)", () => {
  for (const reached of [[], ["b", "d"]]) {
    const cluster = new Cluster(["a", "b", "c", "d"]);
    const a = cluster.elect("a");
    cluster.run(50);
    a.change(remove("c"));
    for (const peer of reached) cluster.deliver("a", peer);
    cluster.crash("a");
    cluster.run(1000);

    const isCompleted = reached.length > 0;
    for (const id of ["b", "d"]) assert.is(membersOf(cluster.at(id)), isCompleted ? "a,b,d" : "a,b,c,d", id);
    cluster.restart("a");
    cluster.run(1000);
    assert.is(membersOf(a), isCompleted ? "a,b,d" : "a,b,c,d");
  }
});

test("a removed leader leads until the new configuration is committed, and does not count itself (4.2.2)", () => {
  const a = leaderA();
  a.change(remove("a"));
  assert.is(membersOf(a), "a(leaving),b,c");
  a.receive("b", appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 1, "b is one of two new voters");
  a.receive("c", appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 2);
  assert.is(membersOf(a), "b,c");
  a.receive("b", appendEntriesAccepted(1, 3));
  assert.equal([a.role, a.raft.commitIndex], ["leader", 2], "b is one of two voters");
  const sent = a.receive("c", appendEntriesAccepted(1, 3));
  assert.equal([a.role, a.raft.commitIndex], ["follower", 3]);
  assert.ok(a.events.some((event) => event.type === "stepped-down" && event.reason === "removed"));
  assert.is(ofType(sent, "timeout-now").length, 1, "it asks another server to take over");
});

test("a leader rejects a change in the step that commits its own removal, and steps down", () => {
  const a = leaderA();
  a.change(remove("a"));
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 2));
  a.receive("b", appendEntriesAccepted(1, 3));
  a.step(
    { type: "message", from: "c", message: appendEntriesAccepted(1, 3) },
    { type: "change", ticket: 1, changes: [remove("b")] },
  );
  assert.equal(a.changes.at(-1), { ticket: 1, rejection: { reason: "in-progress" } });
  assert.equal([a.role, membersOf(a)], ["follower", "b,c"]);
});

test("a removed leader asks the reachable voter with the most complete log to take over", () => {
  for (const isCut of [false, true]) {
    const a = leaderA();
    a.change(remove("a"));
    for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 2));
    a.propose("x = 1");
    a.receive("c", appendEntriesAccepted(1, 4));
    if (isCut) a.step({ type: "link-lost", peer: "c" });
    assert.equal(recipientsOf(a.receive("b", appendEntriesAccepted(1, 3)), "timeout-now"), [isCut ? "b" : "c"]);
  }
});

test("a demoted leader also asks another server to take over, and follows it as a learner", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.run(50);
  a.change({ type: "demote", id: "a" });
  cluster.run(50);
  const { leader } = cluster;
  assert.ok(leader !== undefined && leader.id !== "a");
  leader.propose("x = 1");
  cluster.run(50);
  assert.is(membersOf(a), "a(learner),b,c");
  assert.equal(commandsOf(a), ["x = 1"]);
  cluster.run(2000);
  assert.is(a.role, "follower");
});

test("a removed server does not disrupt the leader, whether or not it knows of its removal (4.2.3)", () => {
  const cluster = new Cluster(["a", "b", "c", "d"]);
  const a = cluster.elect("a");
  cluster.run(50);
  cluster.cut("a", "d");
  a.change(remove("d"));
  cluster.run(100);
  assert.is(membersOf(a), "a,b,c");
  assert.is(membersOf(cluster.at("d")), "a,b,c,d");
  cluster.heal("a", "d");
  cluster.run(3000);
  assert.equal([a.role, a.raft.term], ["leader", 1]);

  const removed = followerWith({ b: "voter", c: "voter" }, 2);
  for (let i = 0; i < 5; i++) assert.equal(removed.waitForDeadline(), []);
});

test("a server can be elected until its removal is committed, because it may be the only one that can win (4.2.2)", () => {
  // a becomes a learner. Only a has the entry with this configuration, so b cannot be elected.
  const cluster = new Cluster(["a", "b"]);
  const a = cluster.elect("a");
  cluster.run(50);
  a.change({ type: "demote", id: "a" });
  cluster.deliver("a", "b");
  cluster.deliver("b", "a");
  assert.is(membersOf(a), "a(learner),b");
  assert.is(membersOf(cluster.at("b")), "a(demoting),b");
  cluster.crash("a");
  cluster.restart("a");
  cluster.run(1000);

  assert.is(cluster.leader?.id, "b");
  assert.is(membersOf(cluster.at("b")), "a(learner),b");
});

test("the vote of a server that is no longer a voter does not count in its own election", () => {
  const a = followerWith({ a: "demoting", b: "voter", c: "voter" }, 2);
  a.receive("b", {
    ...appendEntries({ term: 1, prev: [2, 1], commit: 2 }),
    entries: [configurationEntry(3, 1, { a: "learner", b: "voter", c: "voter" })],
  });
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.role, "pre-candidate");
  a.receive("c", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.role, "candidate");
});

test("a server that has lost its disk does not vote and starts no election (rethinkdb#5289)", () => {
  for (const members of [
    createConfiguration(["a", "b", "c"].map((id) => ({ id, url: urlOf(id) }))),
    configurationOf({ a: "voter" }),
  ]) {
    const a = serverA();
    a.isAdmitted = false;
    const configuration = {
      ...members,
      members: members.members.map((one) => ({ ...one, incarnation: one.incarnation && "lost-disk" })),
    };
    a.disk.snapshots = [{ ...EMPTY_SNAPSHOT, configuration } satisfies Snapshot];
    a.restart();
    for (const peer of ["b", "c"]) a.step({ type: "link-up", peer });
    assert.equal(a.receive("b", requestVote({ term: 5, last: [9, 4] })), []);
    assert.equal(a.receive("b", requestVote({ term: 5, last: [9, 4], isPreVote: true })), []);
    assert.equal(a.waitForDeadline(), []);
    assert.is(a.role, "follower");
  }
});

test("a server without its old disk votes once it is admitted, or once a configuration has its incarnation", () => {
  const admitted = serverA();
  admitted.isAdmitted = false;
  admitted.restart();
  admitted.step({ type: "admitted" });
  assert.equal(single(admitted.receive("b", requestVote({ term: 5, last: [9, 4] }))), requestVoteResponse({ term: 5 }));

  const recorded = followerWith({ a: "learner", b: "voter", c: "voter" });
  recorded.isAdmitted = false;
  recorded.restart();
  recorded.clock.nowMs += 200;
  assert.equal(single(recorded.receive("b", requestVote({ term: 5, last: [9, 4] }))), requestVoteResponse({ term: 5 }));
});

test("a server that has lost its disk does not help to elect a leader without the committed entries (rethinkdb#5289)", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.isolate("c");
  a.propose("x = 1");
  cluster.deliverAll();
  assert.is(a.raft.commitIndex, 2);

  // Only a and b have the entry. b loses its disk, a becomes unreachable, and c asks b for its vote.
  cluster.wipe("b");
  cluster.isolate("a");
  cluster.unblock("b", "c");
  cluster.run(3000);
  assert.is.not(cluster.at("c").role, "leader");

  cluster.rejoin("a");
  cluster.run(1000);
  assert.ok(cluster.leader !== undefined);
  assert.equal(commandsOf(cluster.at("c")), ["x = 1"]);
});

test("a server that has lost its disk becomes a learner, and a voter again when it keeps up", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  a.propose("x = 1");
  cluster.run(50);
  cluster.wipe("b");
  cluster.run(500);
  assert.equal(commandsOf(cluster.at("b")), [], "its responses are ignored");
  a.change(updateInstance("b", "b-disk"));
  cluster.run(50);
  a.change(updateInstance("b", "b-disk-2"));
  cluster.deliverAll();
  assert.equal(
    a.events.flatMap((event) =>
      event.type === "configuration-changed" && event.isCommitted ? [textOfMembers(event.configuration)] : [],
    ),
    ["a,b,c", "a,b(demoting:lost-disk),c", "a,b(learner:will-vote),c", "a,b(incoming),c", "a,b,c"],
  );
  assert.equal(commandsOf(cluster.at("b")), ["x = 1"]);
  cluster.crash("c");
  a.propose("x = 2");
  cluster.deliverAll();
  assert.equal(commandsOf(a), ["x = 1", "x = 2"], "b counts again");
});

test("the leader forgets the matchIndex of a member that is removed or loses its disk (raft-rs#571)", () => {
  const a = leaderA();
  a.change(add("d", false));
  for (const peer of ["b", "d"]) a.receive(peer, appendEntriesAccepted(1, 2));
  const getMatchIndexOfD = (): number | null | undefined =>
    a.raft.role.name === "leader" ? a.raft.role.followers.get("d")?.matchIndex : null;
  assert.is(getMatchIndexOfD(), 2);

  a.change(remove("d"));
  assert.is(getMatchIndexOfD(), undefined);
  a.receive("b", appendEntriesAccepted(1, 3));
  a.receive("d", appendEntriesAccepted(1, 3));
  assert.is(getMatchIndexOfD(), undefined, "d is not a member");
  a.change(add("d", false));
  assert.is(getMatchIndexOfD(), 0, "d was added again");
  a.receive("b", appendEntriesAccepted(1, 4));
  a.receive("d", appendEntriesAccepted(1, 4));
  a.change(updateInstance("d", "d-disk-2"));
  assert.is(getMatchIndexOfD(), 0, "d has a new disk");
});

test("a heartbeat commits only entries that are known to match the current leader's log", () => {
  // The commit index can be too high if the follower has lost its disk.
  const a = serverA({ log: [1, 1, 1] });
  a.receive("b", heartbeat(2, 1, 3));
  assert.is(a.raft.commitIndex, 0, "the entries may differ from the leader's");
  a.receive("b", appendEntries({ term: 2, prev: [2, 1] }), heartbeat(2, 2, 3));
  assert.is(a.raft.commitIndex, 2);
  a.receive("b", appendEntries({ term: 2, prev: [3, 1], commit: 2 }));
  a.receive("c", heartbeat(3, 1, 3));
  assert.is(a.raft.commitIndex, 2, "the log may differ from that of the next leader");
});

test("a single-node cluster grows to three servers and shrinks back to one", () => {
  const cluster = new Cluster(["a"]);
  const a = cluster.at("a");
  a.tick();
  assert.is(a.role, "leader");
  for (const id of ["b", "c"]) cluster.join(id);
  a.change(add("b"), add("c"));
  cluster.run(100);
  for (const { id } of cluster.servers) assert.is(membersOf(cluster.at(id)), "a,b,c", id);
  a.propose("x = 1");
  cluster.run(50);
  for (const server of cluster.servers) assert.equal(commandsOf(server), ["x = 1"], server.id);

  cluster.crash("a");
  cluster.run(500);
  assert.ok(cluster.leader !== undefined, "two of three elect a leader");
  cluster.restart("a");
  cluster.run(500);
  cluster.leader?.change(remove("a"), remove("b"));
  cluster.run(500);
  cluster.crash("a");
  cluster.crash("b");
  cluster.run(500);
  assert.is(cluster.leader?.id, "c");
  cluster.leader?.propose("x = 2");
  cluster.run(50);
  assert.equal(commandsOf(cluster.at("c")), ["x = 1", "x = 2"]);
  cluster.restart("c");
  assert.is(cluster.at("c").role, "leader", "the only voter elects itself at once");
});

test("a candidate requests and counts only votes of voters in its own configuration", () => {
  const a = followerWith({ a: "voter", d: "voter", e: "voter" });
  for (const peer of ["d", "e"]) a.step({ type: "link-up", peer });
  a.waitForDeadline();
  for (const peer of ["b", "c"]) a.receive(peer, requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.role, "pre-candidate");
  a.receive("e", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.role, "candidate");
});

test("a configuration is reported when it is appended, and again when it is committed", () => {
  const a = leaderA();
  a.change(add("d", false));
  a.receive("b", appendEntriesAccepted(1, 2));
  const configuration = getConfiguration(a.raft);
  assert.equal(
    a.events.filter(({ type }) => type === "configuration-changed"),
    [false, true].map((isCommitted) => ({
      type: "configuration-changed",
      term: 1,
      index: 2,
      configuration,
      isCommitted,
    })),
  );
  assert.is(first(a.events.filter(({ type }) => type === "follower-caught-up")).type, "follower-caught-up");
  assert.is(findMember(configuration, "d")?.role, "learner");
});

test.run();
