/** Votes: for whom a server votes, and which votes a candidate counts (paper, 5.2 and 5.4.1). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  heartbeatResponse,
  requestVote,
  requestVoteResponse,
  single,
} from "./messages.ts";
import { DEFAULTS, makeLeader, serverA } from "./server.ts";

const test = suite("raft: vote");

test("a server rejects a candidate whose last entry has an earlier term, or the same term and a lower index (5.4.1)", () => {
  const cases: { last: [index: number, term: number]; rejection: "outdated-log" | null }[] = [
    { last: [3, 2], rejection: null },
    { last: [4, 2], rejection: null },
    { last: [1, 3], rejection: null },
    { last: [2, 2], rejection: "outdated-log" },
    { last: [9, 1], rejection: "outdated-log" },
  ];
  for (const { last, rejection } of cases) {
    for (const isPreVote of [false, true]) {
      const a = serverA({ log: [1, 2, 2], term: 3 });
      const response = single(a.receive("b", requestVote({ term: 4, last, isPreVote })));
      const term = isPreVote && rejection !== null ? 3 : 4;
      assert.equal(response, requestVoteResponse({ term, isPreVote, rejection }), `last entry at ${last}`);
    }
  }
});

test("a server votes for the first candidate that asks, and for no other one in the same term (5.2)", () => {
  const a = serverA();
  assert.equal(single(a.receive("b", requestVote({ term: 1, last: [0, 0] }))), requestVoteResponse({ term: 1 }));
  const second = single(a.receive("c", requestVote({ term: 1, last: [5, 0] })));
  assert.equal(second, requestVoteResponse({ term: 1, rejection: "already-voted" }));
});

test("a restarted server does not vote for another candidate in the same term (Figure 2, persistent state)", () => {
  const a = serverA();
  a.receive("b", requestVote({ term: 1, last: [0, 0] }));
  a.restart();

  const second = single(a.receive("c", requestVote({ term: 1, last: [0, 0] })));
  assert.equal(second, requestVoteResponse({ term: 1, rejection: "already-voted" }));
  assert.equal(
    single(a.receive("b", requestVote({ term: 1, last: [0, 0] }))),
    requestVoteResponse({ term: 1 }),
    "the same candidate again",
  );
});

test("a vote is also durable if the server had adopted the term before it voted", () => {
  const a = serverA({ term: 1 });
  a.receive("b", requestVote({ term: 1, last: [0, 0] }));
  a.restart();

  const second = single(a.receive("c", requestVote({ term: 1, last: [0, 0] })));
  assert.equal(second, requestVoteResponse({ term: 1, rejection: "already-voted" }));
});

test("a vote is not sent before it is durable, so after a crash the server may vote for another candidate", () => {
  const a = serverA();
  a.isDiskSlow = true;
  assert.equal(a.receive("b", requestVote({ term: 1, last: [0, 0] })), []);
  a.restart();

  assert.is(a.disk.hardState.votedFor, null);
  a.receive("c", requestVote({ term: 1, last: [0, 0] }));
  assert.equal(a.fsync(), [{ to: "c", message: requestVoteResponse({ term: 1 }) }]);
});

test("a vote that is granted a second time also delays until the first write is durable", () => {
  const a = serverA();
  a.isDiskSlow = true;
  a.receive("b", requestVote({ term: 1, last: [0, 0] }));
  assert.equal(a.receive("b", requestVote({ term: 1, last: [0, 0] })), [], "the first write is in flight");
  assert.is(a.fsync().length, 2);
});

test("term and vote are written together, so a crash cannot separate them", () => {
  const a = serverA({ term: 1, votedFor: "c" });
  a.isDiskSlow = true;
  a.receive("b", requestVote({ term: 2, last: [0, 0] }));
  a.fsync(1);

  assert.equal([a.disk.hardState.term, a.disk.hardState.votedFor], [2, "b"]);
});

test("a candidate requests votes only once its own vote is durable", () => {
  const a = serverA();
  a.isDiskSlow = true;
  a.waitForDeadline();
  assert.equal(a.receive("b", requestVoteResponse({ term: 1, isPreVote: true })), [], "no requests yet");

  const requests = a.fsync();
  assert.is(requests.length, 2);
  assert.equal([a.disk.hardState.term, a.disk.hardState.votedFor], [1, "a"]);
});

test("a vote that arrives twice counts once", () => {
  const a = serverA({}, {}, ["a", "b", "c", "d", "e"]);
  a.waitForDeadline();
  for (const peer of ["b", "b", "b"]) a.receive(peer, requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "pre-candidate");
  a.receive("c", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");

  for (const peer of ["b", "b", "b"]) a.receive(peer, requestVoteResponse({ term: 1 }));
  assert.is(a.role, "candidate");
});

test("a granted pre-vote does not count as a vote", () => {
  const a = serverA();
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");

  a.receive("c", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");
});

test("a pre-vote for an earlier or a later term does not count", () => {
  const a = serverA({ term: 3 });
  a.waitForDeadline();
  for (const term of [3, 5]) a.receive("b", requestVoteResponse({ term, isPreVote: true }));
  assert.is(a.role, "pre-candidate");
});

test("votes of an earlier term, rejections, and votes of servers that are not members do not count", () => {
  const a = serverA({ term: 3 });
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 4, isPreVote: true }));
  a.receive("b", requestVoteResponse({ term: 3 }));
  a.receive("x", requestVoteResponse({ term: 4 }));
  a.receive("c", requestVoteResponse({ term: 4, rejection: "already-voted" }));

  assert.is(a.role, "candidate");
});

test("a server handles requests of unknown servers, which may have a newer configuration (thesis, 4.1)", () => {
  const voter = serverA({ term: 3 });
  assert.equal(single(voter.receive("x", requestVote({ term: 9, last: [9, 9] }))), requestVoteResponse({ term: 9 }));

  const follower = serverA({ term: 3 });
  const entries = appendEntries({ term: 9, prev: [0, 0], entries: [9] });
  assert.equal(single(follower.receive("x", entries)), appendEntriesAccepted(9, 1));
  assert.equal(follower.terms, [9]);
});

test("responses of servers that are not members are ignored and cause no events", () => {
  const candidate = serverA();
  candidate.waitForDeadline();
  candidate.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  const eventCount = candidate.events.length;
  for (const other of ["x", "y", "z"]) candidate.receive(other, requestVoteResponse({ term: 1 }));
  assert.equal([candidate.role, candidate.events.length], ["candidate", eventCount]);

  const leader = serverA();
  makeLeader(leader);
  leader.read(1);
  for (const other of ["x", "y", "z"]) leader.receive(other, appendEntriesAccepted(1, 1), heartbeatResponse(1, 1));
  assert.equal([leader.raft.commitIndex, leader.reads], [0, []]);
});

test("a leader ignores votes and rejections that arrive after its election", () => {
  const a = serverA();
  makeLeader(a);
  a.receive("c", requestVoteResponse({ term: 1 }), requestVoteResponse({ term: 1, rejection: "already-voted" }));

  assert.is(a.role, "leader");
  assert.is(a.terms.length, 1, "one no-op");
});

test("after a split vote a candidate tries again soon, without waiting for an election timeout (5.2)", () => {
  const a = serverA();
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  for (const peer of ["b", "c"]) a.receive(peer, requestVoteResponse({ term: 1, rejection: "already-voted" }));
  assert.ok(a.deadlineMs <= a.clock.nowMs + 2 * a.config.earlyElectionDelayMaxMs);

  a.waitForDeadline();
  assert.equal(a.events.at(-1), { type: "pre-vote-started", term: 1, reason: "split-vote" });
});

test("four servers that start elections at the same time elect a leader within two election timeouts", () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new Cluster(["a", "b", "c", "d"], {}, {}, seed);
    cluster.clock.nowMs += 1000;
    for (const server of cluster.servers) server.tick();
    cluster.run(2 * DEFAULTS.electionTimeoutMaxMs);
    assert.ok(cluster.leader !== undefined, `seed ${seed}`);
  }
});

test("the delay after repeated split votes grows, up to an election timeout", () => {
  const a = serverA();
  const delays: number[] = [];
  for (let term = 1; term <= 12; term++) {
    a.waitForDeadline();
    a.receive("b", requestVoteResponse({ term, isPreVote: true }));
    for (const peer of ["b", "c"]) a.receive(peer, requestVoteResponse({ term, rejection: "already-voted" }));
    assert.is(a.role, "follower");
    delays.push(a.deadlineMs - a.clock.nowMs);
  }
  assert.ok(Math.max(...delays.slice(0, 2)) <= 4 * a.config.earlyElectionDelayMaxMs);
  assert.ok(Math.max(...delays) > 4 * a.config.earlyElectionDelayMaxMs, `${delays}`);
  assert.ok(Math.max(...delays) <= a.config.electionTimeoutMaxMs);
});

test.run();
