/** Lost links start early elections: a crashed process loses its links at once. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  heartbeat,
  ofType,
  requestVote,
  requestVoteResponse,
} from "./messages.ts";
import { makeLeader, type Server, serverA } from "./server.ts";

const test = suite("raft: links");

const countEvents = (server: Server, type: "quorum-lost" | "quorum-regained"): number =>
  server.events.filter((event) => event.type === type).length;

test("a follower that loses its link to the leader starts a pre-vote after a short delay, and reports the reason", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  a.step({ type: "link-lost", peer: "b" });
  assert.ok(a.deadlineMs <= a.clock.nowMs + a.config.earlyElectionDelayMaxMs);

  a.waitForDeadline();
  assert.equal(a.events.at(-1), { type: "pre-vote-started", term: 1, reason: "leader-link-lost" });
});

test("a lost link to another follower does not change the election deadline", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  const { deadlineMs } = a;
  a.step({ type: "link-lost", peer: "c" });
  assert.is(a.deadlineMs, deadlineMs);
});

test("a follower that loses its link to the candidate that has its vote starts a pre-vote after a short delay", () => {
  const a = serverA();
  a.receive("b", requestVote({ term: 1, last: [0, 0] }));
  a.step({ type: "link-lost", peer: "b" });
  assert.ok(a.deadlineMs <= a.clock.nowMs + a.config.earlyElectionDelayMaxMs);
});

test("a follower without a leader that rejects a pre-vote for its outdated log starts its own after a short delay", () => {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1] }));
  a.clock.nowMs += a.config.electionTimeoutMinMs;
  a.receive("c", requestVote({ term: 2, last: [0, 0], isPreVote: true }));
  assert.ok(a.deadlineMs <= a.clock.nowMs + a.config.earlyElectionDelayMaxMs);
});

test("a transfer fails at once if the link to its target is lost", () => {
  const a = serverA();
  makeLeader(a);
  a.step({ type: "transfer", to: "b" }, { type: "link-lost", peer: "b" });
  assert.equal(a.events.at(-1), { type: "leadership-transfer-failed", term: 1, to: "b", reason: "unreachable" });
});

test("a crashed leader is replaced within half an election timeout", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new Cluster(["a", "b", "c", "d", "e"], {}, {}, seed);
    cluster.elect("a");
    cluster.run(50);
    cluster.crash("a");
    cluster.run(cluster.at("b").config.electionTimeoutMinMs / 2);

    assert.ok(cluster.leader !== undefined, `seed ${seed}`);
  }
});

test("a lost link between the leader and one follower does not disrupt the leader", () => {
  const cluster = new Cluster(["a", "b", "c", "d", "e"]);
  const a = cluster.elect("a");
  cluster.run(50);
  cluster.cut("a", "b");
  cluster.run(3000);

  assert.is(a.role, "leader");
  assert.ok(cluster.servers.every(({ raft }) => raft.term === 1));
  cluster.heal("a", "b");
  a.propose("x = 1");
  cluster.run(100);
  assert.equal(cluster.at("b").terms, [1, 1]);
});

test("a candidate does not wait for the vote of a server whose link is lost", () => {
  const a = serverA();
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  a.receive("b", requestVoteResponse({ term: 1, rejection: "already-voted" }));
  assert.is(a.role, "candidate");

  a.step({ type: "link-lost", peer: "c" });
  assert.is(a.role, "follower");
  assert.ok(a.deadlineMs <= a.clock.nowMs + 2 * a.config.earlyElectionDelayMaxMs);
});

test("a candidate requests the vote of a server whose link opens during the election", () => {
  const a = serverA();
  a.step({ type: "link-lost", peer: "c" });
  a.waitForDeadline();
  assert.is(ofType(a.step({ type: "link-up", peer: "c" }), "request-vote", "c")[0]?.isPreVote, true);

  a.receive("c", requestVoteResponse({ term: 1, isPreVote: true }));
  const again = [{ type: "link-lost", peer: "b" } as const, { type: "link-up", peer: "b" } as const];
  assert.is(ofType(a.step(...again), "request-vote", "b")[0]?.isPreVote, false);
});

test("a server without links to a majority reports quorum-lost once and starts no elections", () => {
  const a = serverA();
  for (const peer of ["b", "c"]) a.step({ type: "link-lost", peer });
  for (let i = 0; i < 10; i++) assert.equal(a.waitForDeadline(), []);

  assert.equal(a.events, [{ type: "quorum-lost", term: 0, reachable: ["a"], isStarting: true }]);
  assert.is(a.raft.term, 0);
});

test("after quorum-lost, an open link leads to an early election, and a leader to quorum-regained", () => {
  const a = serverA();
  for (const peer of ["b", "c"]) a.step({ type: "link-lost", peer });
  a.waitForDeadline();
  a.step({ type: "link-up", peer: "b" });
  assert.ok(a.deadlineMs <= a.clock.nowMs + a.config.earlyElectionDelayMaxMs);
  assert.is(countEvents(a, "quorum-regained"), 0);

  a.receive("b", heartbeat(1), heartbeat(1, 2));
  assert.is(countEvents(a, "quorum-regained"), 1);
});

test("a leader reports quorum-lost when its followers crash, and quorum-regained when a leader is elected", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.crash("b");
  cluster.crash("c");
  cluster.run(1000);
  assert.is.not(a.role, "leader");
  assert.is(countEvents(a, "quorum-lost"), 1);

  cluster.restart("b");
  cluster.run(2 * a.config.electionTimeoutMinMs);
  assert.ok(cluster.leader !== undefined);
  assert.is(countEvents(a, "quorum-lost"), 1);
  assert.is(countEvents(a, "quorum-regained"), 1);
});

test("a server sends no messages to a server without a link", () => {
  const a = serverA();
  makeLeader(a);
  const sent = [
    ...a.step({ type: "link-lost", peer: "b" }),
    ...a.propose("x = 1"),
    ...a.read(1),
    ...a.receive("c", appendEntriesAccepted(1, 1)),
    ...a.waitForDeadline(),
  ];

  assert.equal([...new Set(sent.map(({ to }) => to))], ["c"]);
});

test.run();
