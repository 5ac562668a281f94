/** Limits on AppendEntries in flight and on entries in memory, and retries (thesis, 10.2: pipelining). */

// @node-only

import * as assert from "uvu/assert";
import type { Message } from "../../src/raft/index.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  first,
  heartbeatResponse,
  ofType,
} from "./messages.ts";
import { commandsOf, makeLeader, type RaftSettings, type Server, serverA } from "./server.ts";

const test = suite("raft: flow control");

/** Returns server "a", the leader of term 1. Its follower b has acknowledged the no-op and is in mode `replicate`. */
function leaderA(settings: RaftSettings): Server {
  const a = serverA({}, settings);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(1, 1));
  return a;
}

const appendsTo = (server: Server, to: string) => ofType(server.outgoing.splice(0), "append-entries", to);

test("as long as the leader does not know where the logs match, it sends one AppendEntries at a time", () => {
  const a = serverA();
  makeLeader(a);
  a.outgoing = [];
  for (let i = 0; i < 5; i++) a.propose(`x = ${i}`);
  assert.equal(appendsTo(a, "b"), [], "the probe is in flight");

  a.receive("b", appendEntriesAccepted(1, 1));
  assert.is(first(appendsTo(a, "b")).entries.length, 5);
});

test("a lost AppendEntries that has filled the window is sent again after the follower accepts an empty probe", () => {
  const a = leaderA({ maxAppendBytesInFlight: 10 });
  a.step({ type: "link-lost", peer: "b" });
  a.propose("0123456789");
  a.step({ type: "link-up", peer: "b" });
  assert.is(first(appendsTo(a, "b")).entries.length, 1);

  a.receive("b", appendEntriesAccepted(1, 1));
  assert.is(first(appendsTo(a, "b")).entries.length, 1);
});

test("at most `maxAppendsInFlight` AppendEntries are in flight to a follower", () => {
  const a = leaderA({ maxAppendsInFlight: 3 });
  a.outgoing = [];
  for (let i = 0; i < 10; i++) a.propose(`x = ${i}`);
  assert.equal(
    appendsTo(a, "b").map(({ entries }) => entries.length),
    [1, 1, 1],
  );

  a.receive("b", appendEntriesAccepted(1, 2));
  const next = appendsTo(a, "b");
  assert.is(next.length, 1, "one for each response");
  assert.is(first(next).entries.length, 7, "with all entries that have accumulated");
});

test("an acknowledgement covers all earlier AppendEntries", () => {
  const a = leaderA({ maxAppendsInFlight: 3 });
  for (let i = 0; i < 3; i++) a.propose(`x = ${i}`);
  a.outgoing = [];
  a.receive("b", appendEntriesAccepted(1, 4));
  for (let i = 0; i < 3; i++) a.propose(`y = ${i}`);

  assert.is(appendsTo(a, "b").length, 3);
});

test("at most `maxAppendBytesInFlight` bytes are in flight, plus one AppendEntries", () => {
  const a = leaderA({ maxAppendsInFlight: 100, maxAppendBytes: 150, maxAppendBytesInFlight: 300 });
  a.outgoing = [];
  for (let i = 0; i < 20; i++) a.propose("0123456789"); // 42 bytes each.
  const bytes = appendsTo(a, "b").flatMap(({ entries }) => entries).length * 42;

  assert.ok(bytes >= 300 && bytes < 300 + 150, `${bytes} bytes`);
  a.receive("b", appendEntriesAccepted(1, a.raft.log.lastIndex));
  assert.is(a.raft.role.name === "leader" && a.raft.role.followers.get("b")?.inFlightBytes, 0);
});

test("an AppendEntries has at most `maxAppendBytes` bytes, unless a single entry is larger", () => {
  const a = leaderA({ maxAppendBytes: 100 });
  a.outgoing = [];
  const propose = (text: string) => ({ type: "propose", ticket: 0, data: new TextEncoder().encode(text) }) as const;
  a.step(propose("0123456789"), propose("0123456789"), propose("0123456789"), propose("x".repeat(500)), propose("z"));

  assert.equal(
    appendsTo(a, "b").map(({ entries }) => entries.length),
    [2, 1, 1, 1],
  );
});

test("proposals of one step are sent in one AppendEntries and written together", () => {
  const a = leaderA({});
  a.isDiskSlow = true;
  a.outgoing = [];
  const proposals = [1, 2, 3].map((ticket) => ({ type: "propose", ticket, data: new Uint8Array(1) }) as const);
  a.step(...proposals);

  assert.equal(
    appendsTo(a, "b").map(({ entries }) => entries.length),
    [3],
  );
  assert.is(a.writes.length, 1);
});

test("entries that are no longer in memory are read from disk for a follower that needs them", () => {
  const cluster = new Cluster(["a", "b", "c"], {}, { maxLogCacheBytes: 100, maxAppendBytes: 120 });
  const a = cluster.elect("a");
  cluster.crash("c");
  for (let i = 0; i < 30; i++) {
    a.propose(`x = ${i}`);
    cluster.deliverAll();
  }
  assert.ok(a.raft.log.cacheBytes <= 100);

  a.isLogReadSlow = true;
  cluster.restart("c");
  let reads = 0;
  for (cluster.deliverAll(); a.pendingLogReads.length > 0; cluster.deliverAll()) {
    assert.is(a.pendingLogReads.length, 1, "one read at a time");
    a.finishLogRead();
    reads++;
  }
  assert.ok(reads > 1);
  assert.equal(cluster.at("c").disk.entries, a.disk.entries);
});

test("entries that were read from disk are not sent if the follower has acknowledged them in the meantime", () => {
  const a = leaderA({ maxLogCacheBytes: 0 });
  for (let index = 2; index <= 5; index++) {
    a.propose(`x = ${index}`);
    a.receive("b", appendEntriesAccepted(1, index));
  }
  a.isLogReadSlow = true;
  a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  assert.is(a.pendingLogReads[0]?.entries[0]?.index, 1);

  a.receive("c", appendEntriesAccepted(1, 2)); // A late response: c has two of them.
  assert.equal(a.finishLogRead(), []);
  assert.is(a.pendingLogReads[0]?.entries[0]?.index, 3, "the next entries are read");
  const [request] = ofType(a.finishLogRead(), "append-entries", "c");
  assert.equal([request?.prevLogIndex, request?.entries[0]?.index], [2, 3]);
});

test("entries that were read from disk are not sent if the link to the follower is lost", () => {
  const a = leaderA({ maxLogCacheBytes: 0 });
  a.receive("c", appendEntriesAccepted(1, 1));
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(1, 2));
  a.isLogReadSlow = true;
  a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  a.receive("c", appendEntriesRejected(1, 2, 2));
  assert.is(a.pendingLogReads.length, 1);

  a.step({ type: "link-lost", peer: "c" });
  assert.equal(a.finishLogRead(), []);
});

test("entries that were read from disk are not sent if another leader has replaced them in the meantime", () => {
  const a = leaderA({ maxLogCacheBytes: 0 });
  a.propose("committed");
  a.receive("b", appendEntriesAccepted(1, 2));
  a.propose("lost"); // Entry 3 of term 1.

  // c needs entries that are no longer in memory. Reading them takes long, and includes entry 3.
  a.isLogReadSlow = true;
  a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  const late = first(a.pendingLogReads.splice(0));
  assert.equal(late.entries, a.disk.entries);

  // b leads term 2 and replaces entry 3. Then a leads term 3 and reads the same entries for c.
  a.receive("b", appendEntries({ term: 2, prev: [2, 1], entries: [2, 2] }));
  makeLeader(a);
  a.receive("c", appendEntriesRejected(3, 4, 1));
  assert.is(a.pendingLogReads[0]?.entries[0]?.index, late.entries[0]?.index);

  // The first read completes.
  for (const { entries } of ofType(a.step(late), "append-entries", "c")) {
    for (const entry of entries) assert.equal(entry, a.entryAt(entry.index), `entry ${entry.index} is not in a's log`);
  }
});

test("entries stay in memory until they are applied and durable", () => {
  const a = serverA({}, { maxLogCacheBytes: 0 });
  makeLeader(a);
  a.isDiskSlow = true;
  a.propose("x = 1");
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 2));
  assert.equal(commandsOf(a), ["x = 1"], "committed by b and c");
  assert.ok(a.raft.log.cacheBytes > 0, "applied but not durable");

  a.fsync();
  assert.is(a.raft.log.cacheBytes, 0);

  a.isDiskSlow = false;
  a.propose("x = 2");
  assert.ok(a.raft.log.cacheBytes > 0, "durable but not applied");
});

test("a lost AppendEntries is sent again after an election timeout", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  a.propose("x = 1");
  cluster.drop("a", "b");
  cluster.deliverAll();
  assert.equal(cluster.at("b").terms, [1]);

  cluster.run(a.config.electionTimeoutMaxMs + a.config.heartbeatMs);
  assert.equal(cluster.at("b").terms, [1, 1]);
  assert.is(a.raft.term, 1);
});

/** For longer than an election timeout, b responds only to heartbeats. Returns the other messages that it receives. */
function sentWithoutAcknowledgement(a: Server): Message[] {
  a.outgoing = [];
  const endMs = a.clock.nowMs + a.config.electionTimeoutMaxMs + a.config.heartbeatMs;
  while (a.clock.nowMs < endMs) {
    a.waitForDeadline();
    a.receive("b", heartbeatResponse(a.raft.term, 1));
  }
  const sent = a.outgoing.splice(0).filter(({ to, message }) => to === "b" && message.type !== "heartbeat");
  return sent.map(({ message }) => message);
}

test("after an election timeout without an acknowledgement, the leader sends an empty AppendEntries", () => {
  const a = leaderA({});
  for (let i = 0; i < 3; i++) a.propose(`x = ${i}`);

  assert.equal(sentWithoutAcknowledgement(a), [appendEntries({ term: 1, prev: [4, 1], commit: 1 })]);
  const [retry] = ofType(a.receive("b", appendEntriesRejected(1, 4, 2)), "append-entries", "b");
  assert.equal([retry?.prevLogIndex, retry?.entries.length], [1, 3], "the entries were lost and are sent again");
});

test("a new leader that receives no response to its first AppendEntries repeats it with the same previous entry (5.3)", () => {
  const a = serverA({ log: [1, 1, 1, 1, 1], commitIndex: 5 });
  a.takeSnapshot();
  a.compact();
  makeLeader(a);

  for (let i = 0; i < 3; i++) {
    assert.equal(
      sentWithoutAcknowledgement(a),
      [appendEntries({ term: 2, prev: [5, 1], commit: 5 })],
      "no entries and no snapshot",
    );
  }
});

test("a lost AppendEntries is sent again while heartbeats are sent only for reads", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  a.propose("x = 1");
  cluster.drop("a", "b");
  for (let ticket = 0; ticket < 100; ticket++) {
    a.read(ticket);
    cluster.run(a.config.heartbeatMs / 2);
  }

  assert.is(a.raft.term, 1);
  assert.equal(cluster.at("b").terms, [1, 1]);
});

test("an AppendEntries is sent again if its acknowledgement is lost", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.block("a", "c");
  a.propose("x = 1");
  cluster.deliver("a", "b");
  cluster.drop("b", "a");
  assert.is(a.raft.commitIndex, 1);

  cluster.run(a.config.electionTimeoutMaxMs + a.config.heartbeatMs);
  assert.is(a.raft.commitIndex, 2);
});

test("the next AppendEntries after a lost one is rejected, and the missing entries are sent again", () => {
  const a = leaderA({});
  a.propose("x = 1"); // Lost.
  a.outgoing = [];
  a.propose("x = 2");
  const [retry] = ofType(a.receive("b", appendEntriesRejected(1, 2, 2)), "append-entries", "b");

  assert.is(retry?.prevLogIndex, 1);
  assert.is(retry?.entries.length, 2);
});

test("a new link starts with a probe, because messages on the old one may be lost", () => {
  const a = leaderA({});
  a.propose("x = 1");
  a.propose("x = 2");
  a.step({ type: "link-lost", peer: "b" });
  const probes = ofType(a.step({ type: "link-up", peer: "b" }), "append-entries", "b");

  assert.is(probes.length, 1);
});

test.run();
