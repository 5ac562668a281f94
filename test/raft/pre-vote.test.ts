/** Pre-vote, check-quorum, and protection of a healthy leader (thesis, 4.2.3, 6.2 and 9.6). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { appendEntries, heartbeat, heartbeatResponse, requestVote, requestVoteResponse, single } from "./messages.ts";
import { makeLeader, serverA } from "./server.ts";

const test = suite("raft: pre-vote");

const THREE = ["a", "b", "c"];
const FIVE = ["a", "b", "c", "d", "e"];

test("a server that grants a pre-vote changes neither its term nor its vote, and writes nothing (9.6)", () => {
  const a = serverA({ log: [1] });
  const response = single(a.receive("b", requestVote({ term: 2, isPreVote: true, last: [1, 1] })));

  assert.equal(response, requestVoteResponse({ term: 2, isPreVote: true }));
  assert.equal([a.raft.term, a.raft.votedFor], [1, null]);
  assert.is(a.disk.hardState.term, 1);
});

test("a server may grant pre-votes to several servers in the same term", () => {
  const a = serverA();
  for (const peer of ["b", "c"]) {
    assert.equal(
      single(a.receive(peer, requestVote({ term: 1, isPreVote: true, last: [0, 0] }))),
      requestVoteResponse({ term: 1, isPreVote: true }),
    );
  }
});

test("a server that grants a pre-vote postpones its own election", () => {
  const a = serverA();
  a.clock.nowMs = a.deadlineMs - 1;
  a.receive("b", requestVote({ term: 1, isPreVote: true, last: [0, 0] }));

  assert.is(a.deadlineMs, a.clock.nowMs + a.config.earlyElectionDelayMaxMs);
});

test("a server rejects a pre-vote whose term is not higher than its own", () => {
  const a = serverA({ term: 3 });
  for (const term of [2, 3]) {
    const response = single(a.receive("b", requestVote({ term, isPreVote: true, last: [9, 3] })));
    assert.equal(response, requestVoteResponse({ term: 3, isPreVote: true, rejection: "outdated-term" }));
  }
});

test("a server rejects votes and pre-votes for the shortest election timeout after it has heard from a leader (4.2.3)", () => {
  for (const isPreVote of [true, false]) {
    const a = serverA();
    a.receive("b", heartbeat(1));
    a.clock.nowMs += a.config.electionTimeoutMinMs - 1;
    const rejected = single(a.receive("c", requestVote({ term: 2, isPreVote, last: [9, 1] })));
    assert.equal(rejected, requestVoteResponse({ term: 1, isPreVote, rejection: "has-leader" }));
    assert.is(a.raft.term, 1, "the term of the request is not adopted");

    a.clock.nowMs += 1;
    const granted = single(a.receive("c", requestVote({ term: 2, isPreVote, last: [9, 1] })));
    assert.equal(granted, requestVoteResponse({ term: 2, isPreVote }));
  }
});

test("a leader rejects vote requests and does not adopt their term", () => {
  const a = serverA();
  makeLeader(a);
  for (const isPreVote of [true, false]) {
    a.receive("c", requestVote({ term: 2, isPreVote, last: [9, 1] }));
    assert.is(a.role, "leader");
    assert.is(a.raft.term, 1);
  }
});

test("an isolated server does not increase its term, and does not disrupt the leader when it returns (9.6)", () => {
  const cluster = new Cluster(THREE);
  cluster.elect("a");
  cluster.isolate("c");
  cluster.run(5000);
  assert.is(cluster.at("c").raft.term, 1);

  cluster.rejoin("c");
  cluster.run(1000);
  assert.is(cluster.at("a").role, "leader");
  assert.equal(
    cluster.servers.map(({ raft }) => raft.term),
    [1, 1, 1],
  );
});

test("a restarted server does not disrupt the leader", () => {
  const cluster = new Cluster(THREE);
  cluster.elect("a");
  cluster.crash("c");
  cluster.run(500);
  cluster.restart("c");
  cluster.run(1000);

  assert.is(cluster.at("a").role, "leader");
  assert.is(cluster.at("a").raft.term, 1);
});

test("a leader without responses from a majority steps down within two election timeouts (6.2)", () => {
  const a = serverA({}, {}, FIVE);
  makeLeader(a);
  const runWithResponsesOf = (peers: readonly string[], ms: number): void => {
    const endMs = a.clock.nowMs + ms;
    while (a.role === "leader" && a.clock.nowMs < endMs) {
      a.waitForDeadline();
      for (const peer of peers) a.receive(peer, heartbeatResponse(a.raft.term, 1));
    }
  };
  runWithResponsesOf(["b", "e"], 1000);
  assert.is(a.role, "leader", "with two of four followers it has a majority");

  runWithResponsesOf(["b"], 2 * a.config.electionTimeoutMinMs);
  assert.is(a.role, "follower");
  assert.is(a.raft.term, 1);
  assert.equal(a.events.slice(-2), [
    { type: "quorum-lost", term: 1, reachable: ["a", "b"], isStarting: false },
    { type: "stepped-down", term: 1, reason: "quorum-lost" },
  ]);
});

test("a leader that reaches only one follower does not prevent the others from electing another one", () => {
  const cluster = new Cluster(FIVE);
  cluster.elect("a");
  for (const other of ["c", "d", "e"]) cluster.block("a", other);
  cluster.run(1500);

  // b hears from both sides and may be elected itself, but a may not.
  assert.is(cluster.running.filter(({ role }) => role === "leader").length, 1);
  assert.is.not(cluster.leader?.id, "a");
});

test("a server with a higher term but a shorter log does not prevent elections (etcd#8501)", () => {
  const cluster = new Cluster(THREE, { a: { log: [1, 1] }, b: { log: [1, 1] }, c: { log: [1], term: 9 } });
  cluster.run(2000);

  assert.ok(cluster.leader !== undefined);
  assert.is.not(cluster.leader?.id, "c");
  assert.equal(cluster.at("c").terms, cluster.leader?.terms);
});

test("a server with a higher term but a shorter log does not prevent elections when a third server is down", () => {
  const cluster = new Cluster(THREE, { a: { log: [1, 1] }, c: { log: [1], term: 9 } });
  cluster.crash("b");
  cluster.run(2000);

  assert.is(cluster.leader?.id, "a");
  assert.ok(cluster.at("a").raft.term > 9);
});

test("a leader that learns of a higher term from a follower is replaced in a term above it", () => {
  const cluster = new Cluster(THREE, { c: { term: 9 } });
  cluster.cut("a", "c");
  cluster.cut("b", "c");
  cluster.elect("a");
  cluster.heal("a", "c");
  cluster.heal("b", "c");
  cluster.run(1000);

  assert.ok(cluster.leader !== undefined);
  assert.ok(cluster.servers.every(({ raft }) => raft.term === cluster.leader?.raft.term && raft.term > 9));
});

test("a pre-candidate that hears from the leader follows it", () => {
  const a = serverA({ term: 1 });
  a.waitForDeadline();
  assert.is(a.role, "pre-candidate");

  a.receive("b", appendEntries({ term: 1, prev: [0, 0] }));
  assert.is(a.role, "follower");
});

test("a server reports its term to an outdated leader, which then steps down", () => {
  const b = serverA({ term: 5 });
  assert.equal(single(b.receive("b", heartbeat(3))), heartbeatResponse(5, 0));

  const a = serverA();
  makeLeader(a);
  a.receive("b", heartbeatResponse(5, 0));
  assert.is(a.role, "follower");
  assert.is(a.raft.term, 5);
});

test.run();
