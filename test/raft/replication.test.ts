/** AppendEntries and responses that are delayed, repeated or out of order (paper, 5.3). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { appendEntries, appendEntriesAccepted, appendEntriesRejected, heartbeat, ofType } from "./messages.ts";
import { commandsOf, makeLeader, serverA } from "./server.ts";

const test = suite("raft: replication");

test("a delayed AppendEntries does not remove matching entries that follow it", () => {
  const a = serverA();
  const early = appendEntries({ term: 1, prev: [0, 0], entries: [1] });
  a.receive("b", early, appendEntries({ term: 1, prev: [1, 1], entries: [1, 1] }));
  a.receive("b", early);
  a.receive("b", appendEntries({ term: 1, prev: [1, 1] }));

  assert.equal(a.terms, [1, 1, 1]);
  assert.equal(a.durableTerms, [1, 1, 1]);
});

test("the acknowledgement of a delayed AppendEntries covers only the entries in it", () => {
  const a = serverA({ log: [1, 1, 1] });

  assert.equal(a.receive("b", appendEntries({ term: 2, prev: [0, 0], entries: [1] })), [
    { to: "b", message: appendEntriesAccepted(2, 1) },
  ]);
});

test("AppendEntries in any order lead to the same log", () => {
  const a = serverA();
  const [one, two, three] = [0, 1, 2].map((i) =>
    appendEntries({ term: 1, prev: [i, i && 1], entries: [1], commit: i }),
  );
  if (!one || !two || !three) throw new Error("unreachable");
  assert.equal(a.receive("b", three), [{ to: "b", message: appendEntriesRejected(1, 2, 1) }], "a gap is rejected");
  a.receive("b", one, three, two, three, one);

  assert.equal(a.terms, [1, 1, 1]);
  assert.is(a.raft.commitIndex, 2);
});

test("a follower commits at most up to the last entry in the AppendEntries", () => {
  const a = serverA({ log: [1, 1, 1] });
  a.receive("b", appendEntries({ term: 2, prev: [1, 1], commit: 3 }));
  assert.is(a.raft.commitIndex, 1, "entries 2 and 3 may conflict with the leader's");

  a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [2], commit: 3 }));
  assert.is(a.raft.commitIndex, 2);
  assert.equal(a.terms, [1, 2]);
});

test("the commit index in a heartbeat is not past the follower's matchIndex", () => {
  const cluster = new Cluster(["a", "b", "c"], { c: { log: [1, 1, 1, 1] } });
  cluster.block("a", "c");
  const a = cluster.elect("a");
  a.propose("x = 1");
  cluster.deliverAll();
  assert.is(a.raft.commitIndex, 2);

  cluster.unblock("a", "c");
  a.waitForDeadline();
  cluster.deliver("a", "c");
  assert.is(cluster.at("c").raft.commitIndex, 0, "the entries of c conflict with those of a");
});

test("the commit index never decreases", () => {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1, 1], commit: 3 }));
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1], commit: 1 }), heartbeat(1, 1, 0));

  assert.is(a.raft.commitIndex, 3);
});

test("committed entries are never replaced, even by an invalid request", () => {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1, 1], commit: 2 }));
  assert.equal(a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [2] })), [], "not acknowledged");

  assert.equal(a.terms, [1, 1, 1]);
});

test("acknowledgements that are delayed, repeated, of an earlier term or past the end of the log are ignored", () => {
  const a = serverA({ log: [1, 1, 1, 1] }, {}, ["a", "b", "c", "d", "e"]);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(2, 5));
  a.receive("b", appendEntriesAccepted(2, 2));
  a.receive("c", appendEntriesAccepted(1, 5));
  a.receive("d", appendEntriesAccepted(2, 99));
  assert.is(a.raft.commitIndex, 0, "only a and b have the entries");

  a.receive("c", appendEntriesAccepted(2, 5));
  assert.is(a.raft.commitIndex, 5);
});

test("rejections that are delayed, repeated or of an earlier term do not change nextIndex", () => {
  const a = serverA({ log: [1, 1, 1] });
  makeLeader(a);
  assert.is(ofType(a.receive("b", appendEntriesRejected(2, 3, 3)), "append-entries").length, 1);
  for (const stale of [appendEntriesRejected(2, 3, 2), appendEntriesRejected(1, 2, 1)])
    assert.equal(a.receive("b", stale), []);

  a.receive("b", appendEntriesAccepted(2, 4));
  for (const stale of [appendEntriesRejected(2, 3, 2), appendEntriesRejected(2, 2, 1)])
    assert.equal(a.receive("b", stale), []);
});

test("after a rejection with invalid conflict fields, the next probe is still earlier than the rejected one", () => {
  for (const hint of [
    appendEntriesRejected(2, 3, 9),
    appendEntriesRejected(2, 3, 3, 1),
    appendEntriesRejected(2, 3, 0),
    appendEntriesRejected(2, 3, 1, 77),
  ]) {
    const a = serverA({ log: [1, 1, 1] });
    makeLeader(a);
    const [retry] = ofType(a.receive("b", hint), "append-entries");
    assert.ok(retry !== undefined && retry.prevLogIndex < 3 && retry.prevLogIndex >= 0, JSON.stringify(hint));
  }
});

test("a leader never overwrites or deletes entries in its own log (Leader Append-Only)", () => {
  const a = serverA({ log: [1, 1] });
  makeLeader(a);
  a.propose("x = 1");
  a.receive("b", appendEntries({ term: 2, prev: [0, 0], entries: [2] }));

  assert.equal(a.terms, [1, 1, 2, 2]);
});

test("a restarted follower catches up, and is reported once", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.crash("c");
  for (let i = 1; i <= 20; i++) a.propose(`x = ${i}`);
  cluster.deliverAll();
  cluster.restart("c");
  cluster.run(100);

  assert.equal(cluster.at("c").disk.entries, a.disk.entries);
  assert.equal(commandsOf(cluster.at("c")), commandsOf(a));
  const reports = a.events.flatMap((event) => (event.type === "follower-caught-up" ? [event.follower] : []));
  assert.equal(reports, ["b", "c"]);
});

test("a follower rejects proposals with not-leader", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  cluster.elect("a");
  cluster.at("b").propose("x = 1", 5);

  assert.equal(cluster.at("b").proposals, [{ ticket: 5, rejection: "not-leader" }]);
});

test("a rejection with an index past the end of the leader's log is ignored", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  a.propose("x = 1");
  cluster.deliverAll();
  const last = Number.MAX_SAFE_INTEGER;
  a.receive("b", appendEntriesRejected(a.raft.term, last - 1, last, last));
  a.propose("x = 2");
  cluster.deliverAll();
  assert.is(cluster.at("b").raft.log.lastIndex, a.raft.log.lastIndex);
});

test.run();
