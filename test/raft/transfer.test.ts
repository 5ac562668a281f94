/** Leadership transfer (thesis, 3.10): on request, and to a server with a higher priority. */

// @node-only

import * as assert from "uvu/assert";
import type { OutgoingMessage } from "../../src/raft/index.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import {
  appendEntriesAccepted,
  heartbeatResponse,
  ofType,
  recipientsOf,
  requestVote,
  requestVoteResponse,
  timeoutNow,
} from "./messages.ts";
import { makeLeader, type Server, serverA } from "./server.ts";

const test = suite("raft: leadership transfer");

test("the target is elected at once, without a pre-vote, although the followers hear from the leader", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.run(50);
  a.step({ type: "transfer", to: "b" });
  cluster.deliverAll();

  assert.is(cluster.leader?.id, "b");
  assert.is(cluster.at("b").raft.term, 2);
  const elections = cluster
    .at("b")
    .events.filter(({ type }) => type === "pre-vote-started" || type === "election-started");
  assert.equal(elections, [{ type: "election-started", term: 2, isTransfer: true }]);
  assert.ok(a.events.some((event) => event.type === "stepped-down" && event.reason === "transferred"));
});

test("TimeoutNow is sent only when the target has the leader's whole log", () => {
  const a = serverA();
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(1, 1));
  a.propose("x = 1");
  assert.equal(recipientsOf(a.step({ type: "transfer", to: "b" }), "timeout-now"), []);

  assert.equal(ofType(a.receive("b", appendEntriesAccepted(1, 2)), "timeout-now", "b"), [timeoutNow(1)]);
  assert.equal(recipientsOf(a.tick(), "timeout-now"), [], "it is sent once");
});

test("a leader rejects proposals during a transfer", () => {
  const a = serverA();
  makeLeader(a);
  a.step({ type: "transfer", to: "b" });
  a.propose("x = 1", 9);

  assert.equal(a.proposals, [{ ticket: 9, rejection: "transferring" }]);
  assert.is(a.terms.length, 1);
});

test("a transfer fails after an election timeout, and the leader accepts proposals again", () => {
  const a = serverA();
  makeLeader(a);
  a.step({ type: "transfer", to: "b" });
  const startedMs = a.clock.nowMs;
  while (a.role === "leader" && a.clock.nowMs < startedMs + a.config.electionTimeoutMinMs) {
    a.receive("c", appendEntriesAccepted(1, 1));
    a.waitForDeadline();
  }

  assert.is(a.clock.nowMs, startedMs + a.config.electionTimeoutMinMs);
  assert.is(a.role, "leader");
  assert.equal(a.events.at(-1), { type: "leadership-transfer-failed", term: 1, to: "b", reason: "timeout" });
  a.propose("x = 1", 9);
  assert.equal(a.proposals, [{ ticket: 9, index: 2, term: 1 }]);
});

test("without a target, the follower with the most complete log is chosen", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.block("a", "b");
  a.propose("x = 1");
  cluster.deliverAll();
  a.step({ type: "transfer", to: null });
  cluster.deliverAll();

  assert.is(cluster.leader?.id, "c");
});

test("a transfer to an unreachable server, an unknown server or the leader itself fails at once", () => {
  const a = serverA();
  makeLeader(a);
  a.step({ type: "link-lost", peer: "b" });
  for (const to of ["b", "x", "a"]) {
    a.step({ type: "transfer", to });
    assert.equal(a.events.at(-1), { type: "leadership-transfer-failed", term: 1, to, reason: "unreachable" });
  }
  a.propose("x = 1", 9);
  assert.equal(a.proposals, [{ ticket: 9, index: 2, term: 1 }]);
});

test("a follower that hears from the leader votes for a transfer, but only if the candidate's log is up-to-date", () => {
  const follower = (): ReturnType<typeof serverA> => {
    const a = serverA({ log: [1, 1] });
    a.receive("b", { ...timeoutNow(1), type: "heartbeat", round: 1, commitIndex: a.raft.commitIndex });
    return a;
  };
  const requestFrom = (last: [number, number]) =>
    follower().receive("c", requestVote({ term: 2, isTransfer: true, last }));

  assert.equal(requestFrom([2, 1]), [{ to: "c", message: requestVoteResponse({ term: 2 }) }]);
  assert.equal(requestFrom([1, 1]), [
    { to: "c", message: requestVoteResponse({ term: 2, rejection: "outdated-log" }) },
  ]);
});

test("TimeoutNow is ignored if it is not from the leader of the current term", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  cluster.elect("a");
  const b = cluster.at("b");
  b.receive("c", timeoutNow(1));
  assert.is(b.role, "follower", "c is not the leader");
  b.receive("a", timeoutNow(0));
  assert.is(b.role, "follower", "an earlier term");
  b.receive("a", timeoutNow(1));
  assert.is(b.role, "candidate");
});

/** Returns server "a", the leader of term 1, whose whole log b and c have. The priorities are those of a, b and c. */
function leaderWithPriorities(...priorities: readonly [number, number, number]): Server {
  const a = serverA();
  const { configuration } = a.snapshot;
  const members = configuration.members.map((member, i) => ({ ...member, priority: priorities[i] ?? 0 }));
  a.disk.snapshots = [{ ...a.snapshot, configuration: { members } }];
  a.restart();
  for (const peer of ["b", "c"]) a.step({ type: "link-up", peer });
  makeLeader(a);
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 1));
  return a;
}

/** Returns the targets of transfers within some election timeouts, while the `responding` followers respond. */
function targetsWithin(a: Server, timeouts: number, responding: readonly string[] = ["b", "c"]): string[] {
  const sent: OutgoingMessage[] = [];
  const endMs = a.clock.nowMs + timeouts * a.config.electionTimeoutMaxMs;
  while (a.role === "leader" && a.clock.nowMs < endMs) {
    sent.push(...a.waitForDeadline());
    for (const peer of responding) sent.push(...a.receive(peer, heartbeatResponse(1, 0)));
  }
  return recipientsOf(sent, "timeout-now");
}

test("after four election timeouts a leader transfers its leadership to the server with the highest priority", () => {
  const a = leaderWithPriorities(1, 2, 3);
  assert.equal(targetsWithin(a, 3.9), []);
  assert.equal(targetsWithin(a, 0.2), ["c"]);
});

test("a leader does not transfer its leadership to a server with the same or a lower priority", () => {
  assert.equal(targetsWithin(leaderWithPriorities(0, 0, 0), 10), []);
  assert.equal(targetsWithin(leaderWithPriorities(2, 1, 2), 10), []);
});

test("a leader does not transfer its leadership to a server that is behind, has no link, or does not respond", () => {
  const behind = leaderWithPriorities(1, 0, 3);
  behind.step({ type: "link-lost", peer: "c" }, { type: "link-up", peer: "c" });
  assert.equal(targetsWithin(behind, 10), [], "it has not acknowledged anything since its link was replaced");
  const lost = leaderWithPriorities(1, 2, 3);
  lost.step({ type: "link-lost", peer: "c" });
  assert.equal(targetsWithin(lost, 5), ["b"]);
  assert.equal(targetsWithin(leaderWithPriorities(1, 0, 3), 10, ["b"]), []);
});

test("a failed transfer by priority is tried again after four election timeouts", () => {
  const a = leaderWithPriorities(1, 2, 1);
  assert.is(targetsWithin(a, 4.1).length, 1);
  assert.is(targetsWithin(a, 3.8).length, 0);
  assert.is(targetsWithin(a, 0.2).length, 1);
});

test("priorities do not influence elections, but lead to a transfer later", () => {
  const cluster = new Cluster(["a", "b", "c"]);
  const a = cluster.elect("a");
  cluster.run(50);
  a.change({ type: "set-priority", id: "c", priority: 9 });
  cluster.run(50);
  cluster.elect("b");
  assert.is(cluster.leader?.id, "b");
  cluster.run(5 * a.config.electionTimeoutMaxMs);
  assert.is(cluster.leader?.id, "c", "by a transfer");
});

test("leadership is not transferred to a learner, nor to a voter that is about to become one", () => {
  const a = serverA();
  makeLeader(a);
  for (const peer of ["b", "c"]) a.receive(peer, appendEntriesAccepted(1, 1));
  a.change({ type: "demote", id: "b" });
  a.step({ type: "transfer", to: "b" });
  assert.equal(a.events.at(-1), { type: "leadership-transfer-failed", term: 1, to: "b", reason: "unreachable" });
  a.receive("c", appendEntriesAccepted(1, 2));
  a.receive("c", appendEntriesAccepted(1, 3));
  a.step({ type: "transfer", to: "b" });
  assert.equal(a.events.at(-1), { type: "leadership-transfer-failed", term: 1, to: "b", reason: "unreachable" });
});

test.run();
