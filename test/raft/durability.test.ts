/** Only durable entries count (paper, Figure 2; thesis, 10.2.1: a leader sends entries while it writes them). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { appendEntries, appendEntriesAccepted, ofType, requestVote } from "./messages.ts";
import { commandsOf, makeLeader, serverA } from "./server.ts";

const test = suite("raft: durability");

test("a follower acknowledges entries only once they are durable", () => {
  const a = serverA();
  a.isDiskSlow = true;
  assert.equal(a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1] })), []);
  assert.equal(a.receive("b", appendEntries({ term: 1, prev: [1, 1], entries: [1] })), []);

  assert.equal(a.fsync(1), [{ to: "b", message: appendEntriesAccepted(1, 1) }]);
  assert.equal(a.fsync(1), [{ to: "b", message: appendEntriesAccepted(1, 2) }]);
});

test("entries that arrive again during their write are not acknowledged before it completes", () => {
  const a = serverA();
  a.isDiskSlow = true;
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1] }));
  assert.equal(
    a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1] })),
    [],
    "already in the log, but not durable",
  );

  a.restart();
  assert.equal(a.terms, [], "the entries are lost");
});

test("a leader sends entries while it writes them, and counts itself only once they are durable (10.2.1)", () => {
  const a = serverA({}, {}, ["a", "b", "c", "d"]);
  makeLeader(a);
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 1));
  assert.is(a.raft.commitIndex, 1);

  a.isDiskSlow = true;
  assert.is(ofType(a.propose("x = 1"), "append-entries").length, 2, "sent to b and c; the probe to d is unanswered");
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 2));
  assert.is(a.raft.commitIndex, 1, "two of four");

  a.fsync();
  assert.is(a.raft.commitIndex, 2, "three of four");
});

test("an entry can be committed before it is durable on the leader", () => {
  const a = serverA();
  makeLeader(a);
  a.isDiskSlow = true;
  a.propose("x = 1");
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 2));

  assert.is(a.raft.commitIndex, 2);
  assert.equal(commandsOf(a), ["x = 1"]);
});

test("a single-node cluster commits only durable entries (etcd#14370)", () => {
  const a = serverA({}, {}, ["a"]);
  assert.is(a.role, "leader", "it elects itself at once");
  a.isDiskSlow = true;
  a.propose("x = 1");
  a.propose("x = 2");
  assert.equal(commandsOf(a), []);

  a.fsync(1);
  assert.equal(commandsOf(a), ["x = 1"]);
  a.isDiskSlow = false;
  a.restart();
  assert.equal(commandsOf(a), ["x = 1"]);
});

test("if entries are replaced during their write, completing the write does not make the new ones durable", () => {
  const a = serverA({}, {}, ["a", "b", "c", "d", "e"]);
  makeLeader(a);
  a.isDiskSlow = true;
  a.propose("lost"); // Entry 2 of term 1: write 1.
  a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [2] })); // Replaced by write 2.

  assert.equal(a.fsync(1), []);
  assert.is(a.raft.durableIndex, 1, "write 1 contains the replaced entry 2");
  assert.equal(a.fsync(1), [{ to: "b", message: appendEntriesAccepted(2, 2) }]);
  assert.is(a.raft.durableIndex, 2);
});

test("an entry that replaces a durable one is not durable until it is written", () => {
  const a = serverA({ log: [1, 1, 1] });
  assert.is(a.raft.durableIndex, 3);
  a.isDiskSlow = true;
  assert.equal(a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [2] })), []);

  assert.is(a.raft.durableIndex, 1);
  a.fsync();
  assert.is(a.raft.durableIndex, 2);
});

test("a follower does not acknowledge entries because of writes that it started as the leader", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.run(50);
  assert.is(a.raft.commitIndex, 1);

  // a appends two commands, which are neither durable nor sent to other servers.
  a.isDiskSlow = true;
  cluster.isolate("a");
  a.propose("lost 1");
  a.propose("lost 2");

  // b is elected, and its no-op replaces them on a.
  const { raft: b } = cluster.elect("b");
  cluster.rejoin("a");
  cluster.cut("a", "b");
  cluster.heal("a", "b");
  cluster.deliverAll();
  assert.equal(a.terms, [1, 2]);

  // Only the writes of the two lost commands complete.
  a.fsync(2);
  assert.equal(a.durableTerms, [1, 1, 1]);
  assert.is(a.raft.durableIndex, 1);
  cluster.deliverAll();
  assert.is(b.role.name === "leader" && b.role.followers.get("a")?.matchIndex, 0);

  a.fsync();
  assert.equal(a.durableTerms, [1, 2]);
  assert.is(a.raft.durableIndex, 2);
});

test("a restarted server applies the committed entries on its disk without waiting for a leader", () => {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1] }));
  a.receive("b", appendEntries({ term: 1, prev: [2, 1], entries: [1], commit: 2 }));
  a.restart();

  assert.is(a.applied.length, 2);
  assert.is(a.raft.commitIndex, 2);
});

test("the commit index on disk is never past the last entry on disk (PySyncObj#197)", () => {
  const a = serverA();
  a.isDiskSlow = true;
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1], commit: 2 }));
  a.receive("c", requestVote({ term: 2, last: [2, 1] }));
  for (let written = 0; a.writes.length > 0; written++) {
    a.fsync(1);
    assert.ok(a.disk.hardState.commitIndex <= a.disk.entries.length, `after ${written + 1} writes`);
  }
});

test("an acknowledgement waits for the write in flight, even if nothing new has to be written", () => {
  const a = serverA({ log: [1] });
  a.isDiskSlow = true;
  a.receive("b", appendEntries({ term: 1, prev: [1, 1], entries: [1] }));
  assert.equal(a.receive("b", appendEntries({ term: 1, prev: [1, 1] })), []);
  assert.equal(a.fsync(), [
    { to: "b", message: appendEntriesAccepted(1, 2) },
    { to: "b", message: appendEntriesAccepted(1, 1) },
  ]);
});

test.run();
