/** Linearizable reads with ReadIndex, on the leader and on followers (thesis, 6.4). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  heartbeat,
  heartbeatResponse,
  ofType,
  readIndex,
  readIndexResponse,
  recipientsOf,
  requestVote,
} from "./messages.ts";
import { makeLeader, type Server, serverA } from "./server.ts";

const test = suite("raft: ReadIndex");

/** Returns server "a", the leader of term 1, which has committed its no-op. */
function leaderA(voters?: readonly string[]): Server {
  const a = serverA({}, {}, voters);
  makeLeader(a);
  for (const peer of a.voters.slice(1)) a.receive(peer, appendEntriesAccepted(1, 1));
  return a;
}

const read = (ticket: number) => ({ type: "read", ticket, canUseLease: false }) as const;

const lastRoundOf = (server: Server): number =>
  server.raft.role.name === "leader" ? server.raft.role.heartbeatRound : -1;

test("a read waits until the leader has committed an entry of its own term", () => {
  const a = serverA({ log: [1, 1] });
  makeLeader(a);
  assert.equal(a.read(1), [], "no round of heartbeats starts");
  a.waitForDeadline();
  a.receive("b", heartbeatResponse(2, lastRoundOf(a)));
  assert.equal(a.reads, [], "a round of heartbeats is not enough");

  a.receive("b", appendEntriesAccepted(2, 3));
  a.receive("b", heartbeatResponse(2, lastRoundOf(a)));
  assert.equal(a.reads, [{ ticket: 1, index: 3 }]);
});

test("a read is confirmed by a majority that responds to heartbeats which were sent after it arrived", () => {
  const a = leaderA(["a", "b", "c", "d", "e"]);
  assert.equal(recipientsOf(a.read(1), "heartbeat"), ["b", "c", "d", "e"]);
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(a.reads, [], "two of five");

  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(a.reads, [], "a duplicate response");
  a.receive("c", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(a.reads, [{ ticket: 1, index: 1 }]);
});

test("responses to an earlier round of heartbeats do not confirm a read", () => {
  const a = leaderA();
  a.waitForDeadline();
  const earlier = lastRoundOf(a);
  a.read(1);
  for (const peer of ["b", "c"]) a.receive(peer, heartbeatResponse(1, earlier));
  assert.equal(a.reads, []);
});

test("responses with an unknown round or an earlier term, and acknowledged entries, do not confirm a read", () => {
  const a = leaderA();
  a.read(1);
  for (const peer of ["b", "c"]) {
    a.receive(
      peer,
      heartbeatResponse(1, lastRoundOf(a) + 1),
      heartbeatResponse(0, lastRoundOf(a)),
      appendEntriesAccepted(1, 1),
    );
  }
  assert.equal(a.reads, []);
});

test("responses to a later round of heartbeats confirm a read too", () => {
  const a = leaderA();
  a.read(1);
  a.waitForDeadline();
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(a.reads, [{ ticket: 1, index: 1 }]);
});

test("one round confirms all reads that wait for it, and reads that arrive during it share the next one", () => {
  const a = leaderA();
  const round = ofType(a.step(read(1), read(2), read(3)), "heartbeat", "b");
  assert.is(round.length, 1);
  assert.equal(a.step(read(4), read(5)), [], "no second round during the first one");

  const next = ofType(a.receive("b", heartbeatResponse(1, lastRoundOf(a))), "heartbeat", "b");
  assert.equal(
    a.reads.map(({ ticket }) => ticket),
    [1, 2, 3],
  );
  assert.is(next.length, 1);
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(
    a.reads.map(({ ticket }) => ticket),
    [1, 2, 3, 4, 5],
  );
});

test("a read sees all entries that were committed before it arrived", () => {
  const a = leaderA();
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(1, 2));
  a.read(1);
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));

  assert.equal(a.reads, [{ ticket: 1, index: 2 }]);
});

test("a leader that does not know of its successor serves no reads", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.isolate("a");
  const b = cluster.elect("b");
  b.propose("x = 2");
  cluster.deliverAll();
  assert.is(b.raft.commitIndex, 3);

  // Its check-quorum timer has not expired yet.
  if (a.raft.role.name === "leader") a.raft.role.quorumDeadlineMs = Number.POSITIVE_INFINITY;
  a.read(1);
  cluster.run(60);
  assert.equal(a.reads, []);
  cluster.rejoin("a");
  cluster.run(100);
  assert.equal(a.reads, [{ ticket: 1, rejection: "not-leader" }]);
});

test("all pending reads are rejected when the leader steps down because of a higher term", () => {
  const a = leaderA();
  a.read(1);
  a.read(2);
  assert.equal(a.reads, []);

  a.receive("b", heartbeat(2));
  assert.equal(
    a.reads,
    [1, 2].map((ticket) => ({ ticket, rejection: "not-leader" })),
  );
});

test("all pending reads are rejected when the leader steps down because of check-quorum (6.2)", () => {
  const a = leaderA();
  a.read(1);
  a.clock.nowMs += 2 * a.config.electionTimeoutMinMs;
  a.tick();

  assert.equal(a.reads, [{ ticket: 1, rejection: "not-leader" }]);
});

test("in a single-node cluster a read only waits for the no-op", () => {
  const a = serverA({ log: [1, 1] }, {}, ["a"]);
  a.read(1);
  assert.equal(a.reads, [{ ticket: 1, index: 3 }]);

  const slow = serverA({ log: [1, 1] }, {}, ["a"]);
  slow.isDiskSlow = true;
  slow.restart();
  slow.fsync(1);
  assert.is(slow.role, "leader");
  slow.read(1);
  assert.equal(slow.reads, []);
  slow.fsync();
  assert.equal(slow.reads, [{ ticket: 1, index: 4 }]);
});

test("a leader that becomes the only voter no longer waits for responses of removed servers", () => {
  const a = serverA({}, {}, ["a", "b"]);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(1, 1));
  a.read(1); // b never responds to this round.
  a.read(2);
  a.change({ type: "remove", id: "b" });
  a.receive("b", appendEntriesAccepted(1, 2));
  for (let i = 0; i < 2; i++) a.waitForDeadline();
  assert.equal(
    a.reads.map(({ ticket }) => ticket),
    [1, 2],
  );
});

test("a leader does not keep confirmed rounds in memory, also in a single-node cluster", () => {
  for (const voters of [["a"], ["a", "b", "c"]]) {
    const a = leaderA(voters);
    for (let i = 0; i < 10; i++) {
      a.waitForDeadline();
      for (const peer of voters.slice(1)) a.receive(peer, heartbeatResponse(1, lastRoundOf(a)));
    }
    assert.equal(a.raft.role.name === "leader" && a.raft.role.unconfirmedRounds, []);
  }
});

/** Returns server "a", a follower of b. */
function followerA(): Server {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1], commit: 1 }));
  a.outgoing = [];
  return a;
}

test("a follower asks the leader for the read index, with one request for all reads that have arrived (end of 6.4)", () => {
  const a = followerA();
  assert.equal(a.step(read(1), read(2)), [{ to: "b", message: readIndex(1, 1) }]);
  assert.equal(a.read(3), [{ to: "b", message: readIndex(1, 2) }]);

  a.receive("b", readIndexResponse(1, 1, 7));
  assert.equal(
    a.reads,
    [1, 2].map((ticket) => ({ ticket, index: 7 })),
    "both can be served at index 7",
  );
  a.receive("b", readIndexResponse(1, 1, 9), readIndexResponse(1, 2, 9));
  assert.equal(a.reads.slice(2), [{ ticket: 3, index: 9 }], "a duplicate response is ignored");
});

test("the leader responds to a ReadIndex request after a round of heartbeats", () => {
  const a = leaderA();
  const round = a.receive("c", readIndex(1, 5));
  assert.equal(recipientsOf(round, "heartbeat"), ["b", "c"]);
  const sent = a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(sent, [{ to: "c", message: readIndexResponse(1, 5, 1) }]);
});

test("the leader responds to a ReadIndex request only once it has committed an entry of its own term", () => {
  const a = serverA({ log: [1, 1] });
  makeLeader(a);
  assert.equal(a.receive("c", readIndex(2, 5)), []);
  a.receive("b", appendEntriesAccepted(2, 3));
  assert.equal(ofType(a.receive("b", heartbeatResponse(2, lastRoundOf(a))), "read-index-response", "c"), [
    readIndexResponse(2, 5, 3),
  ]);
});

test("a read on a follower sees all entries that were committed before it arrived", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.block("b", "c");
  a.propose("x = 1");
  cluster.deliverAll(["a", "c"]);
  assert.is(a.raft.commitIndex, 2);
  const b = cluster.at("b");
  b.read(1);
  cluster.deliverAll(["a", "b"]);
  assert.equal(b.reads, [{ ticket: 1, index: 2 }]);
});

test("a follower ignores ReadIndex responses that are not from its leader, or are of an earlier term", () => {
  const a = followerA();
  a.read(1);
  a.receive("c", readIndexResponse(1, 1, 1));
  a.receive("b", readIndexResponse(0, 1, 1));
  assert.equal(a.reads, []);
  a.receive("b", readIndexResponse(1, 1, 1));
  assert.is(a.reads.length, 1);
});

test("reads on a follower are rejected when the link to the leader is lost or the term changes", () => {
  for (const input of [
    { type: "link-lost", peer: "b" },
    { type: "message", from: "b", message: heartbeat(2) },
    { type: "message", from: "c", message: heartbeat(2) },
    { type: "message", from: "c", message: requestVote({ term: 2, last: [9, 1], isTransfer: true }) },
  ] as const) {
    const a = followerA();
    a.read(1);
    a.step(input);
    assert.equal(a.reads, [{ ticket: 1, rejection: "not-leader" }], JSON.stringify(input));
    a.receive("b", readIndexResponse(1, 1, 1));
    assert.is(a.reads.length, 1);
  }
});

test("reads on a follower are rejected when its election timeout elapses", () => {
  const a = followerA();
  a.clock.nowMs = a.deadlineMs - 1;
  a.read(1);
  a.waitForDeadline();
  assert.is(a.role, "pre-candidate");
  assert.equal(a.reads, [{ ticket: 1, rejection: "not-leader" }]);
});

test("reads on a follower are rejected if the leader does not respond within an election timeout", () => {
  const a = followerA();
  a.read(1);
  const sentMs = a.clock.nowMs;
  while (a.clock.nowMs < sentMs + a.config.electionTimeoutMaxMs) {
    assert.equal(a.reads, []);
    a.receive("b", heartbeat(1));
    assert.ok(a.deadlineMs <= sentMs + a.config.electionTimeoutMaxMs);
    a.clock.nowMs = Math.min(a.deadlineMs, a.clock.nowMs + 20);
    a.tick();
  }
  assert.equal(a.reads, [{ ticket: 1, rejection: "not-leader" }]);
});

test("a read that arrives together with the first message of a new leader is forwarded to it", () => {
  const a = followerA();
  const sent = a.step({ type: "message", from: "c", message: heartbeat(2) }, read(1));
  assert.equal(ofType(sent, "read-index", "c"), [readIndex(2, 1)]);
  assert.equal(a.reads, []);
});

test("a follower without a leader, or without a link to it, rejects reads at once", () => {
  const alone = serverA();
  alone.read(1);
  assert.equal(alone.reads, [{ ticket: 1, rejection: "not-leader" }]);

  const a = followerA();
  a.step({ type: "link-lost", peer: "b" });
  a.step(read(1));
  const lost = followerA();
  lost.step(read(1), { type: "link-lost", peer: "b" });
  for (const server of [a, lost]) assert.equal(server.reads, [{ ticket: 1, rejection: "not-leader" }]);
});

test("a ReadIndex request is dropped when the link is lost, since a restarted follower reuses its ids (etcd#20418)", () => {
  const a = leaderA(["a", "b", "c", "d", "e"]);
  a.receive("b", readIndex(1, 1)); // Its round of heartbeats has started.
  a.receive("b", readIndex(1, 2)); // It waits for the next round.
  a.step({ type: "link-lost", peer: "b" }, { type: "link-up", peer: "b" });
  a.propose("x = 1");
  for (const peer of ["c", "d"]) a.receive(peer, appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 2);

  // b has restarted and sends its first request. Only now do the responses to the first round arrive.
  a.receive("b", readIndex(1, 1));
  const responses = [1, 2].flatMap(() =>
    ["c", "d"].flatMap((peer) => a.receive(peer, heartbeatResponse(1, lastRoundOf(a)))),
  );
  assert.equal(ofType(responses, "read-index-response", "b"), [readIndexResponse(1, 1, 2)]);
});

test.run();
