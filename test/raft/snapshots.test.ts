/** Snapshots and log compaction (paper, section 7 and Figure 13; thesis, chapter 5). */

// @node-only

import * as assert from "uvu/assert";
import {
  createConfiguration,
  createRaft,
  getCompactableIndex,
  getConfiguration,
  getSnapshotsToKeep,
  Log,
  logIndex,
  type OutgoingMessage,
  type Snapshot,
  term,
} from "../../src/raft/index.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  heartbeatResponse,
  installSnapshot,
  ofType,
  recipientsOf,
  requestVote,
  requestVoteResponse,
} from "./messages.ts";
import { commandsOf, makeLeader, type RaftSettings, type Server, serverA, urlOf } from "./server.ts";

const test = suite("raft: snapshots");

const snapshotOf = (index: number, termValue: number, ids: readonly string[] = ["a", "b", "c"]): Snapshot => ({
  index: logIndex(index),
  term: term(termValue),
  configuration: createConfiguration(ids.map((id) => ({ id, url: urlOf(id) }))),
});

/** Returns server "a", the leader of term 2, with a snapshot at entry 5. Entries up to 3 are compacted. */
function leaderA(settings: RaftSettings = {}): Server {
  const a = serverA({ log: [1, 1, 1, 1] }, settings);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(2, 5));
  assert.is(a.raft.commitIndex, 5);
  a.takeSnapshot();
  a.compact(3);
  a.outgoing = [];
  return a;
}

/** c rejects an AppendEntries, and needs compacted entries. */
const rejectFromC = (a: Server): OutgoingMessage[] => a.receive("c", appendEntriesRejected(2, 4, 2));

const snapshotMessagesTo = (sent: readonly OutgoingMessage[], id: string) => ofType(sent, "install-snapshot", id);

test("compacted entries are removed from memory and disk, but the term of the last one is kept (section 7)", () => {
  const a = leaderA();

  assert.equal([a.raft.log.base, a.terms], [{ index: 3, term: 1 }, [1, 2]]);
  assert.equal([a.disk.base, a.durableTerms], [{ index: 3, term: 1 }, [1, 2]]);
  a.restart();
  assert.equal([a.raft.log.base, a.terms], [{ index: 3, term: 1 }, [1, 2]]);
  assert.is(a.raft.commitIndex, 5, "the entries of a snapshot are committed");
});

test("entries that are not in a snapshot, or not applied, cannot be compacted", () => {
  const a = leaderA();
  a.isMachineSlow = true;
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(2, 6));
  assert.throws(() => a.compact(6), /can't compact entry 6: it is not in a snapshot/);

  a.finishSnapshotFetch(snapshotOf(6, 2));
  assert.is(getCompactableIndex(a.raft), 3, "c has a link");
  assert.throws(() => a.compact(6), /can't compact entry 6: it is not applied/);
  a.step({ type: "link-lost", peer: "c" });
  assert.is(getCompactableIndex(a.raft), 5);
  a.apply();
  assert.is(getCompactableIndex(a.raft), 6);
});

test("a follower that needs compacted entries is asked to install the newest snapshot", () => {
  const a = leaderA();

  assert.equal(rejectFromC(a), [{ to: "c", message: installSnapshot(2, [5, 2]) }]);
  assert.equal(a.events.at(-1), { type: "snapshot-offered", term: 2, to: "c", index: 5 });
});

test("Figure 13, 1: an InstallSnapshot of an earlier term gets a response with the current term", () => {
  const a = serverA({ term: 3 });

  assert.equal(a.receive("b", installSnapshot(2, [9, 2])), [{ to: "b", message: heartbeatResponse(3, 0) }]);
  assert.is(a.snapshotToFetch, null);
});

test("InstallSnapshot restarts the election timeout, and the follower fetches the snapshot", () => {
  const a = serverA({ log: [1, 1, 1] });
  a.receive("b", installSnapshot(2, [3, 1]));

  assert.equal(a.snapshotToFetch, { from: "b", snapshot: { index: 3, term: 1 } });
  assert.equal([a.raft.term, a.raft.role.name === "follower" && a.raft.role.leader], [2, "b"]);
  assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs);
});

test("a follower that has committed all entries of the snapshot acknowledges its commit index instead (etcd#1763)", () => {
  const a = serverA({ log: [1, 1, 1], commitIndex: 2 });

  assert.equal(a.receive("b", installSnapshot(2, [2, 1])), [{ to: "b", message: appendEntriesAccepted(2, 2) }]);
  assert.is(a.snapshotToFetch, null);
});

test("a follower does not acknowledge its commit index before these entries are durable", () => {
  const a = serverA();
  a.isDiskSlow = true;
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1], commit: 2 }));
  a.receive("b", installSnapshot(1, [2, 1]));
  assert.equal(a.outgoing, []);
  a.fsync();
  assert.equal(recipientsOf(a.outgoing, "append-entries-accepted"), ["b", "b"]);
});

test("a snapshot whose entries are all committed changes neither the log nor the state machine (etcd#1763)", () => {
  const a = serverA({ log: [1, 1, 1, 1], commitIndex: 3 });
  a.receive("b", appendEntries({ term: 1, prev: [4, 1] }));
  const sent = a.finishSnapshotFetch(snapshotOf(2, 1));

  assert.equal([a.terms, a.raft.commitIndex, a.restoredFrom], [[1, 1, 1, 1], 3, null]);
  assert.equal(sent, [{ to: "b", message: appendEntriesAccepted(1, 2) }]);
  a.compact();
  assert.equal([a.raft.log.base.index, a.terms], [2, [1, 1]], "it allows compaction");

  a.takeSnapshot();
  a.step({ type: "snapshot-fetched", snapshot: snapshotOf(2, 1) });
  assert.equal(getSnapshotsToKeep(a.raft), [3], "it does not replace a newer one");
});

test("Figure 13, 6: if the log has the last entry of the snapshot, the entries after it are kept", () => {
  const a = serverA({ log: [1, 1, 1, 1] });
  a.receive("b", appendEntries({ term: 2, prev: [4, 1] }));
  const sent = a.finishSnapshotFetch(snapshotOf(3, 1));

  assert.equal([a.raft.log.base.index, a.terms, a.durableTerms.at(-1)], [3, [1], 1]);
  assert.equal(a.restoredFrom?.index, 3, "the state machine had not applied these entries");
  assert.is(a.raft.commitIndex, 3);
  assert.equal(sent, [{ to: "b", message: appendEntriesAccepted(2, 3) }]);
});

test("Figure 13, 7: if the log does not have the last entry of the snapshot, the whole log is discarded", () => {
  for (const log of [
    [1, 1],
    [1, 1, 1, 1],
  ]) {
    const a = serverA({ log });
    a.receive("b", installSnapshot(3, [3, 2]));
    const sent = a.finishSnapshotFetch(snapshotOf(3, 2));

    assert.equal([a.raft.log.base, a.terms], [{ index: 3, term: 2 }, []]);
    assert.equal([a.disk.base, a.disk.entries], [{ index: 3, term: 2 }, []]);
    assert.equal(sent, [{ to: "b", message: appendEntriesAccepted(3, 3) }]);
  }
});

test("Figure 13, 8: the state machine is reset to the snapshot, and its configuration is adopted", () => {
  const a = serverA({ log: [1, 1] });
  a.receive("b", installSnapshot(2, [9, 2]));
  a.finishSnapshotFetch(snapshotOf(9, 2, ["a", "b", "x"]));

  assert.is(a.restoredFrom?.index, 9);
  assert.equal(
    getConfiguration(a.raft).members.map(({ id }) => id),
    ["a", "b", "x"],
  );
  a.receive("b", appendEntries({ term: 2, prev: [9, 2], entries: [2], commit: 10 }));
  assert.equal(
    a.applied.map(({ index }) => index),
    [10],
    "later entries are applied to it",
  );
  a.takeSnapshot();
  assert.is(a.snapshot.configuration.members[2]?.id, "x", "this server's own snapshots contain the configuration too");
  a.restart();
  assert.equal(getConfiguration(a.raft).members.length, 3);
  assert.is(getConfiguration(a.raft).members[2]?.id, "x");
});

test("the log on disk is reset in the same write as the entries that follow, so there is no gap (redisraft#43)", () => {
  const a = serverA({ log: [1, 1] });
  a.receive("b", installSnapshot(2, [9, 2]));
  a.isDiskSlow = true;
  a.snapshotToFetch = null;
  a.step(
    { type: "snapshot-fetched", snapshot: snapshotOf(9, 2) },
    { type: "message", from: "b", message: appendEntries({ term: 2, prev: [9, 2], entries: [2, 2] }) },
  );

  assert.is(a.writes.length, 1);
  const persist = a.writes[0]?.persist;
  assert.equal([persist?.reset, persist?.entries.map(({ index }) => index)], [{ index: 9, term: 2 }, [10, 11]]);
  assert.equal(a.outgoing, [], "nothing is acknowledged before the write");
  a.fsync();
  assert.equal(ofType(a.outgoing, "append-entries-accepted", "b"), [
    appendEntriesAccepted(2, 9),
    appendEntriesAccepted(2, 11),
  ]);
});

test("after a crash between the snapshot and the reset, the old log is discarded", () => {
  for (const log of [
    [1, 1],
    [1, 1, 1, 1],
  ]) {
    const a = serverA({ log });
    a.receive("b", installSnapshot(3, [3, 2]));
    a.isDiskSlow = true;
    a.finishSnapshotFetch(snapshotOf(3, 2));
    a.restart();
    a.isDiskSlow = false;
    a.fsync();

    assert.equal([a.raft.log.base, a.terms, a.raft.commitIndex], [{ index: 3, term: 2 }, [], 3]);
    a.receive("b", appendEntries({ term: 3, prev: [3, 2], entries: [3] }));
    assert.equal(a.durableTerms, [3]);
  }
});

test("a restarted server adopts the term of its snapshot if its own term is lower", () => {
  const a = serverA({ log: [1], term: 1, votedFor: "b" });
  a.isDiskSlow = true;
  a.receive("c", installSnapshot(4, [9, 4]));
  a.finishSnapshotFetch(snapshotOf(9, 4));
  a.restart();
  a.isDiskSlow = false;
  assert.equal([a.raft.term, a.raft.votedFor], [4, null]);
  assert.equal(a.receive("b", appendEntries({ term: 1, prev: [1, 1], entries: [1] })), [
    { to: "b", message: heartbeatResponse(4, 0) },
  ]);

  const late = serverA({ log: [1], term: 1 });
  late.finishSnapshotFetch(snapshotOf(9, 4));
  assert.is(late.raft.term, 4, "also if the snapshot arrives after the start");
});

test("entries that arrive in the same step as a snapshot which contains them leave no gap on disk", () => {
  const a = serverA({ log: [1] });
  a.isDiskSlow = true;
  a.disk.snapshots.push(snapshotOf(3, 1));
  a.step(
    { type: "message", from: "b", message: appendEntries({ term: 1, prev: [1, 1], entries: [1, 1, 1], commit: 1 }) },
    { type: "snapshot-fetched", snapshot: snapshotOf(3, 1) },
  );
  assert.equal([a.raft.log.base.index, a.terms], [3, [1]]);
  assert.equal(a.writes[0]?.persist.reset, { index: 3, term: 1 });
  a.fsync();
  assert.equal([a.disk.base.index, a.durableTerms, a.raft.durableIndex], [3, [1], 4]);
});

test("entries that are compacted in the step in which they arrive leave no gap on disk", () => {
  const a = serverA({ log: [1], commitIndex: 1 });
  a.isDiskSlow = true;
  a.isMachineSlow = true;
  a.disk.snapshots.push(snapshotOf(3, 1));
  a.step(
    { type: "message", from: "b", message: appendEntries({ term: 1, prev: [1, 1], entries: [1, 1, 1], commit: 3 }) },
    { type: "snapshot-fetched", snapshot: snapshotOf(3, 1) },
    { type: "applied", index: logIndex(3) },
    { type: "compact", index: logIndex(3) },
  );
  assert.equal(a.writes[0]?.persist.reset, { index: 3, term: 1 });
  a.fsync();
  assert.equal([a.disk.base.index, a.durableTerms, a.raft.durableIndex], [3, [1], 4]);
});

test("AppendEntries whose previous entry is compacted are accepted, because compacted entries are committed", () => {
  const a = serverA();
  a.receive("b", installSnapshot(2, [4, 2]));
  a.finishSnapshotFetch(snapshotOf(4, 2));

  assert.equal(a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [1, 2] })), [
    { to: "b", message: appendEntriesAccepted(2, 3) },
  ]);
  assert.equal(a.receive("b", appendEntries({ term: 2, prev: [2, 1], entries: [2, 2, 2] })), [
    { to: "b", message: appendEntriesAccepted(2, 5) },
  ]);
  assert.equal(a.terms, [2]);
});

test("a candidate or leader also installs a snapshot that it has fetched before", () => {
  const candidate = serverA({ log: [1, 1, 1] });
  candidate.waitForDeadline();
  candidate.receive("b", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.equal(candidate.finishSnapshotFetch(snapshotOf(2, 1)), [], "no leader to acknowledge it to");
  assert.equal([candidate.role, candidate.raft.commitIndex, candidate.terms], ["candidate", 2, [1]]);
  candidate.receive("b", requestVoteResponse({ term: 2 }));
  assert.is(candidate.role, "leader");

  const leader = serverA({ log: [1, 1, 1] });
  makeLeader(leader);
  leader.finishSnapshotFetch(snapshotOf(2, 1));
  assert.equal([leader.role, leader.restoredFrom?.index, leader.terms], ["leader", 2, [1, 2]]);
  leader.receive("b", appendEntriesAccepted(2, 4));
  assert.equal(
    leader.applied.map(({ index }) => index),
    [3, 4],
  );
});

test("if the whole log is compacted, votes depend on the last entry of the snapshot (5.4.1)", () => {
  const a = leaderA();
  a.receive("b", heartbeatResponse(3, 0));
  a.compact();
  const requestFrom = (last: [number, number]) => a.receive("c", requestVote({ term: 4, last }));

  assert.equal(requestFrom([4, 1]), [
    { to: "c", message: requestVoteResponse({ term: 4, rejection: "outdated-log" }) },
  ]);
  assert.equal(requestFrom([5, 2]), [{ to: "c", message: requestVoteResponse({ term: 4 }) }]);
});

test("InstallSnapshot is repeated after an election timeout, and not because of delayed responses (async-raft#76)", () => {
  const a = leaderA();
  assert.is(snapshotMessagesTo(rejectFromC(a), "c").length, 1);
  for (const late of [appendEntriesRejected(2, 4, 2), appendEntriesRejected(2, 3, 1), appendEntriesAccepted(2, 1)]) {
    assert.equal(a.receive("c", late), [], late.type);
  }
  const eventCount = a.events.length;
  const startMs = a.clock.nowMs;
  const sent: OutgoingMessage[] = [];
  while (a.clock.nowMs < startMs + a.config.electionTimeoutMaxMs) {
    assert.equal(snapshotMessagesTo(sent, "c"), []);
    sent.push(...a.waitForDeadline(), ...a.receive("b", heartbeatResponse(2, 1)));
  }
  assert.is(snapshotMessagesTo(sent, "c").length, 1);
  assert.is(a.events.length, eventCount, "it is reported once");
});

test("once the follower has acknowledged the snapshot, the leader sends the entries after it", () => {
  const a = leaderA();
  rejectFromC(a);
  a.propose("x = 1");
  const [request] = ofType(a.receive("c", appendEntriesAccepted(2, 5)), "append-entries", "c");

  assert.equal([request?.prevLogIndex, request?.prevLogTerm, request?.entries.length], [5, 2, 1]);
});

test("a newer snapshot does not replace the one that a follower is fetching", () => {
  const a = leaderA();
  rejectFromC(a);
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(2, 6));
  a.takeSnapshot();
  const again = a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });

  assert.equal(snapshotMessagesTo(again, "c"), [installSnapshot(2, [5, 2])], "the follower can resume fetching");
  assert.equal(getSnapshotsToKeep(a.raft), [6, 5]);
  assert.is(getCompactableIndex(a.raft), 5);
  a.receive("c", appendEntriesAccepted(2, 5));
  assert.equal(getSnapshotsToKeep(a.raft), [6]);
});

test("if the entries after the snapshot are compacted, the follower is asked to install the newest one", () => {
  const a = leaderA();
  rejectFromC(a);
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(2, 6));
  a.takeSnapshot();
  a.compact();
  const again = a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  assert.equal(snapshotMessagesTo(again, "c"), [installSnapshot(2, [6, 2])]);
});

test("if the snapshot is lost, the follower is asked to install the newest one after an election timeout", () => {
  const a = leaderA();
  rejectFromC(a);
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(2, 6));
  a.takeSnapshot();
  assert.equal(a.step({ type: "snapshot-lost", index: logIndex(5) }), []);

  a.clock.nowMs += a.config.electionTimeoutMaxMs;
  const sent = a.receive("b", heartbeatResponse(2, 1));
  assert.equal(snapshotMessagesTo(sent, "c"), [installSnapshot(2, [6, 2])]);
});

test("entries that a linked follower needs are not compacted, unless it has not responded for long", () => {
  const a = leaderA();
  assert.is(
    getCompactableIndex(a.raft),
    3,
    "c has a link and has acknowledged nothing, but entries up to 3 are already compacted",
  );
  a.receive("c", appendEntriesAccepted(2, 4));
  assert.is(getCompactableIndex(a.raft), 4);

  const startMs = a.clock.nowMs;
  while (a.clock.nowMs < startMs + 11 * a.config.electionTimeoutMaxMs) {
    a.waitForDeadline();
    a.receive("b", heartbeatResponse(2, 1));
  }
  assert.is(getCompactableIndex(a.raft), 5, "c does not respond, although it has a link");
});

test("entries after the snapshot that a follower is fetching are kept, unless it has not responded for long", () => {
  const a = leaderA();
  rejectFromC(a);
  a.propose("x = 1");
  a.receive("b", appendEntriesAccepted(2, 6));
  a.takeSnapshot();
  a.step({ type: "link-lost", peer: "c" });
  assert.is(getCompactableIndex(a.raft), 5, "c may return soon");

  const startMs = a.clock.nowMs;
  while (a.clock.nowMs < startMs + 11 * a.config.electionTimeoutMaxMs) {
    a.waitForDeadline();
    a.receive("b", heartbeatResponse(2, 1));
  }
  assert.is(getCompactableIndex(a.raft), 6);
});

test("entries that were read from disk are not sent if they have been compacted in the meantime", () => {
  const a = serverA({}, { maxLogCacheBytes: 0 });
  makeLeader(a);
  for (let index = 1; index <= 5; index++) {
    a.receive("b", appendEntriesAccepted(1, index));
    a.propose(`x = ${index}`);
  }
  a.takeSnapshot();
  a.isLogReadSlow = true;
  a.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  a.receive("c", appendEntriesRejected(1, 1, 1));
  assert.is(a.pendingLogReads[0]?.entries[0]?.index, 1);
  a.compact(1);

  assert.equal(ofType(a.finishLogRead(), "append-entries", "c"), []);
  assert.equal(a.raft.role.name === "leader" && a.raft.role.followers.get("c")?.mode, "snapshot");
});

test("a follower that was down for long installs one snapshot and receives the later entries from the log", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.crash("c");
  for (let i = 1; i <= 20; i++) {
    a.propose(`x = ${i}`);
    cluster.deliverAll();
    if (i % 5 === 0) a.takeSnapshot();
    if (i % 5 === 0) a.compact(getCompactableIndex(a.raft));
  }
  a.propose("x = 21");
  cluster.restart("c");
  cluster.run(100);

  const c = cluster.at("c");
  assert.equal(commandsOf(c), ["x = 21"]);
  assert.is(c.restoredFrom?.index, 21);
  assert.is(c.events.filter(({ type }) => type === "snapshot-installed").length, 1);
  assert.equal(c.disk.entries, a.disk.entries.slice(-1));
});

test("a follower installs only one snapshot even if the leader takes new ones while it catches up", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.crash("c");
  let commands = 0;
  const commitAndCompact = (): void => {
    a.propose(`x = ${++commands}`);
    cluster.deliverAll(["a", "b"]);
    a.takeSnapshot();
    a.compact(getCompactableIndex(a.raft));
  };
  for (let i = 0; i < 10; i++) commitAndCompact();
  cluster.restart("c");
  for (let i = 0; i < 10; i++) commitAndCompact();
  while (cluster.deliver("a", "c"));
  for (let i = 0; i < 10; i++) commitAndCompact();
  cluster.fetchSnapshot("c");
  for (let i = 0; i < 10; i++) {
    commitAndCompact();
    cluster.deliverAll();
  }
  assert.is(cluster.at("c").events.filter(({ type }) => type === "snapshot-installed").length, 1);
  assert.equal(cluster.at("c").raft.log.lastIndex, a.raft.log.lastIndex);
});

test("a follower takes its own snapshots, and others fetch them when it becomes the leader", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.isolate("c");
  for (let i = 1; i <= 5; i++) a.propose(`x = ${i}`);
  cluster.deliverAll();
  a.propose("x = 6");
  cluster.deliverAll();
  const b = cluster.at("b");
  b.takeSnapshot();
  b.compact();
  assert.is(b.raft.log.base.index, 6);

  cluster.crash("a");
  cluster.rejoin("c");
  cluster.elect("b");
  assert.is(cluster.at("c").restoredFrom?.index, 6);
  cluster.run(50);
  assert.is(cluster.at("c").raft.commitIndex, 8);
});

test("a server does not start if there is a gap between its snapshot and its log (redisraft#43)", () => {
  const { config, disk } = serverA();
  const log = new Log({ index: logIndex(3), term: term(1) });
  const start = (index: number) => () =>
    createRaft(
      config,
      { ...disk, log, snapshot: snapshotOf(index, 1), configurations: [], needsReset: false, isAdmitted: true },
      0,
      1,
    );

  assert.throws(start(2), /the log starts after entry 3, but the snapshot ends at 2/);
  start(3)();
});

test.run();
