/** Reads under the leader's lease, and what the other servers do so that it is safe (thesis, 6.4.1 and 4.2.3). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  heartbeat,
  heartbeatResponse,
  requestVote,
  requestVoteResponse,
  single,
} from "./messages.ts";
import { makeLeader, type RaftSettings, type Server, serverA } from "./server.ts";

const test = suite("raft: leases");

const DRIFT = 0.1;
const LEASES: RaftSettings = { maxClockDrift: DRIFT };

/** Returns server "a", the leader of term 1, which has committed its no-op. */
function leaderA(settings: RaftSettings = LEASES): Server {
  const a = serverA({}, settings);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(1, 1));
  return a;
}

const lastRoundOf = (server: Server): number =>
  server.raft.role.name === "leader" ? server.raft.role.heartbeatRound : -1;

/** Renews the lease of a: b responds to its next heartbeat. */
function renew(a: Server): void {
  a.waitForDeadline();
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
}

/** Returns whether a serves a read without a round of heartbeats. */
function servesAtOnce(a: Server): boolean {
  a.reads = [];
  a.read(1, true);
  return a.reads.some((outcome) => "index" in outcome);
}

test("a leader with a lease serves a read at once, without a round of heartbeats", () => {
  const a = leaderA();
  renew(a);
  assert.equal(a.read(1, true), []);
  assert.equal(a.reads, [{ ticket: 1, index: 1 }]);
});

test("a read that may not use the lease waits for a round of heartbeats", () => {
  const a = leaderA();
  renew(a);
  assert.is(a.read(1).length, 2);
  assert.equal(a.reads, []);
});

test("if leases are disabled, every read waits for a round of heartbeats", () => {
  const a = leaderA({});
  renew(a);
  assert.not(servesAtOnce(a));
});

test("a lease lasts for an election timeout, minus the clock drift, from when the heartbeat was sent", () => {
  const a = leaderA();
  a.waitForDeadline();
  const sentMs = a.clock.nowMs;
  a.clock.nowMs += 10;
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));

  a.clock.nowMs = sentMs + a.config.electionTimeoutMinMs * (1 - DRIFT) - 1;
  assert.ok(servesAtOnce(a));
  a.clock.nowMs += 1;
  assert.not(servesAtOnce(a));
});

test("a lease starts at the last round of heartbeats that a majority has responded to", () => {
  const a = serverA({}, LEASES, ["a", "b", "c", "d", "e"]);
  makeLeader(a);
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 1));
  a.waitForDeadline();
  a.receive("b", heartbeatResponse(1, 1));
  a.receive("b", heartbeatResponse(1, 1));
  assert.not(servesAtOnce(a), "two of five servers, including the leader");
  const sentMs = a.clock.nowMs;
  for (let i = 0; i < 4; i++) a.waitForDeadline();
  a.receive("c", heartbeatResponse(1, 1));
  a.clock.nowMs = sentMs + 89;
  assert.ok(servesAtOnce(a));
  a.clock.nowMs += 1;
  assert.not(servesAtOnce(a));
});

test("a stall ends the lease, because the clock may have stopped too", () => {
  const a = leaderA();
  renew(a);
  a.step({ type: "stalled" });
  assert.not(servesAtOnce(a));
  renew(a);
  assert.ok(servesAtOnce(a));
});

test("responses to heartbeats from before a stall do not renew the lease", () => {
  const a = leaderA();
  a.waitForDeadline();
  const sent = lastRoundOf(a);
  a.reads = [];
  a.step(
    { type: "stalled" },
    { type: "message", from: "b", message: heartbeatResponse(1, sent) },
    { type: "read", ticket: 1, canUseLease: true },
  );
  assert.equal(a.reads, []);
  assert.is(lastRoundOf(a), sent + 1, "another round is sent for the read");
  a.receive("b", heartbeatResponse(1, lastRoundOf(a)));
  assert.equal(a.reads, [{ ticket: 1, index: 1 }]);
  assert.ok(servesAtOnce(a));
});

test("a lease allows no reads before the leader has committed an entry of its own term", () => {
  const a = serverA({ log: [1, 1] }, LEASES);
  makeLeader(a);
  a.waitForDeadline();
  a.receive("b", heartbeatResponse(2, 1));
  assert.not(servesAtOnce(a));
});

test("a lease ends when the leader sends TimeoutNow, and is not renewed in this term (openraft#1749)", () => {
  const a = leaderA();
  renew(a);
  a.step({ type: "transfer", to: "b" });
  assert.not(servesAtOnce(a));

  while (a.raft.role.name === "leader" && a.raft.role.transfer !== null) renew(a);
  renew(a);
  assert.equal(a.events.at(-1)?.type, "leadership-transfer-failed");
  assert.not(servesAtOnce(a), "the target may start its election at any time");
});

test("a transfer does not end the lease before TimeoutNow is sent", () => {
  const a = leaderA();
  renew(a);
  a.propose("x = 1");
  a.step({ type: "transfer", to: "c" });
  assert.ok(servesAtOnce(a));
});

test("with leases, a follower rejects candidates for an election timeout even if it has lost its link to the leader", () => {
  for (const isPreVote of [true, false]) {
    const a = serverA({}, LEASES);
    a.receive("b", heartbeat(1));
    a.step({ type: "link-lost", peer: "b" });
    a.clock.nowMs += a.config.electionTimeoutMinMs - 1;
    const rejected = single(a.receive("c", requestVote({ term: 2, last: [0, 0], isPreVote })));
    assert.equal(rejected, requestVoteResponse({ term: 1, isPreVote, rejection: "has-leader" }));

    a.clock.nowMs += 1;
    assert.equal(
      single(a.receive("c", requestVote({ term: 2, last: [0, 0], isPreVote }))),
      requestVoteResponse({ term: 2, isPreVote }),
    );
  }
});

test("with leases, a follower also rejects candidates after it has adopted a higher term without a leader", () => {
  const a = serverA({}, LEASES);
  a.receive("b", heartbeat(1));
  a.receive("c", appendEntriesRejected(2, 1, 1));
  assert.equal([a.raft.term, a.role], [2, "follower"]);
  const response = single(a.receive("c", requestVote({ term: 3, last: [0, 0] })));
  assert.equal(response, requestVoteResponse({ term: 2, rejection: "has-leader" }));
});

test("with leases, a follower that has lost its link to the leader waits for the lease before it starts an election", () => {
  const a = serverA({}, LEASES);
  a.receive("b", heartbeat(1));
  a.step({ type: "link-lost", peer: "b" });
  assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs);
});

test("with leases, a restarted server waits for an election timeout, because it may have heard from a leader before", () => {
  const a = serverA({}, LEASES);
  a.receive("b", heartbeat(1));
  a.restart();
  assert.equal(
    single(a.receive("c", requestVote({ term: 2, last: [0, 0] }))),
    requestVoteResponse({ term: 1, rejection: "has-leader" }),
  );
  assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs);
});

test("with leases, the only remaining voter waits while the removed leader may still have a lease", () => {
  const cluster = new Cluster(["a", "b"], {}, LEASES);
  const b = cluster.elect("b");
  cluster.run(50);
  b.change({ type: "remove", id: "b" });
  // a has the configuration that removes b, and b does not know yet that it is committed.
  while (cluster.at("a").raft.log.lastIndex < 3) {
    cluster.deliver("b", "a");
    if (cluster.at("a").raft.log.lastIndex < 3) cluster.deliver("a", "b");
  }
  assert.equal([b.role, b.raft.commitIndex], ["leader", 2]);
  assert.ok(servesAtOnce(b));
  cluster.crash("a");
  cluster.restart("a");
  cluster.at("a").tick();
  assert.is(cluster.at("a").role, "follower");
  assert.ok(servesAtOnce(b));
});

test("with leases, a follower votes for the target of a leadership transfer, because the leader has given up its lease", () => {
  const a = serverA({}, LEASES);
  a.receive("b", heartbeat(1));
  const response = single(a.receive("c", requestVote({ term: 2, last: [0, 0], isTransfer: true })));
  assert.equal(response, requestVoteResponse({ term: 2 }));
});

test("with leases, a crashed leader is replaced after its lease has expired", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new Cluster(["a", "b", "c"], {}, LEASES, seed);
    const a = cluster.elect("a");
    cluster.run(50);
    const leaseUntilMs = a.raft.role.name === "leader" ? a.raft.role.leaseUntilMs : 0;
    cluster.crash("a");
    const endMs = cluster.clock.nowMs + 300;
    while (cluster.leader === undefined && cluster.clock.nowMs < endMs) cluster.run(1);
    assert.ok(cluster.leader !== undefined && cluster.clock.nowMs >= leaseUntilMs, `seed ${seed}`);
  }
});

test("a read of a follower is not served under the leader's lease", () => {
  const cluster = new Cluster(["a", "b", "c"], {}, LEASES);
  cluster.elect("a");
  cluster.run(50);
  const b = cluster.at("b");
  b.read(1, true);
  cluster.deliver("b", "a");
  assert.equal(cluster.queuedMessages("a", "b")[0]?.type, "heartbeat");
  cluster.deliverAll();
  assert.equal(b.reads, [{ ticket: 1, index: 1 }]);
});

test("acknowledged entries do not renew a lease", () => {
  const a = leaderA();
  a.waitForDeadline();
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(1, 2));
  a.receive("c", appendEntriesAccepted(1, 2), heartbeatResponse(1, 0));
  assert.not(servesAtOnce(a));
  // But entries also tell the follower that the leader is alive.
  const b = serverA({}, LEASES);
  b.receive("b", appendEntries({ term: 1, prev: [0, 0] }));
  assert.equal(
    single(b.receive("c", requestVote({ term: 2, last: [0, 0] }))),
    requestVoteResponse({ term: 1, rejection: "has-leader" }),
  );
});

test.run();
