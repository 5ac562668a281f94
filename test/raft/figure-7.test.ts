/** Figure 7 of the paper: a new leader makes all followers' logs equal to its own. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { appendEntriesRejected, ofType } from "./messages.ts";
import { type InitialDisk, makeLeader, serverA } from "./server.ts";

const test = suite("raft: Figure 7");

const LEADER = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
const FOLLOWERS = {
  a: [1, 1, 1, 4, 4, 5, 5, 6, 6],
  b: [1, 1, 1, 4],
  c: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
  d: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
  e: [1, 1, 1, 4, 4, 4, 4],
  f: [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
};
const IDS = ["leader", ...Object.keys(FOLLOWERS)];

function figure7(): Cluster {
  const initialDisks: Record<string, InitialDisk> = { leader: { log: LEADER, term: 7 } };
  for (const [id, log] of Object.entries(FOLLOWERS)) initialDisks[id] = { log };
  return new Cluster(IDS, initialDisks);
}

test("a, b, e and f vote for the leader; c and d reject it, because their logs are more up-to-date (5.4.1)", () => {
  const cluster = figure7();
  cluster.elect("leader");

  const responses = cluster.servers.flatMap(({ id, events }) =>
    events.flatMap((event) => (event.type === "vote-response-sent" && event.isPreVote ? [[id, event.rejection]] : [])),
  );
  assert.equal(Object.fromEntries(responses), {
    a: null,
    b: null,
    c: "outdated-log",
    d: "outdated-log",
    e: null,
    f: null,
  });
});

test("in the end every follower has the leader's log on disk (5.3)", () => {
  const cluster = figure7();
  const leader = cluster.elect("leader");

  assert.equal(leader.terms, [...LEADER, 8]);
  for (const follower of cluster.servers) {
    assert.equal(follower.durableTerms, leader.terms, follower.id);
    assert.equal(follower.disk.entries, leader.disk.entries, follower.id);
  }
  assert.is(leader.raft.commitIndex, 11);
});

test("the leader skips a whole term with each rejection, so no follower rejects more than twice (end of 5.3)", () => {
  const cluster = figure7();
  const rejections = new Map(IDS.map((id) => [id, 0]));
  cluster.startElection("leader");
  while (cluster.busyLinks.length > 0) {
    for (const [from, to] of cluster.busyLinks) {
      if (cluster.queuedMessages(from, to)[0]?.type === "append-entries-rejected")
        rejections.set(from, (rejections.get(from) ?? 0) + 1);
      cluster.deliver(from, to);
    }
  }

  assert.is(cluster.leader?.id, "leader");
  // c and d have all entries of the leader; a and b lack some; e and f have entries of one or two other terms.
  assert.equal(Object.fromEntries(rejections), { leader: 0, a: 1, b: 1, c: 0, d: 0, e: 2, f: 2 });
});

test("if the leader has entries of the conflicting term, it continues after its last entry of that term (end of 5.3)", () => {
  const leader = serverA({ log: LEADER, term: 7 });
  makeLeader(leader);
  // In term 4, e has entries 4 to 7, and the leader has entries 4 and 5.
  leader.receive("b", appendEntriesRejected(8, 10, 8));
  const [probe] = ofType(leader.receive("b", appendEntriesRejected(8, 7, 4, 4)), "append-entries", "b");
  assert.equal([probe?.prevLogIndex, probe?.prevLogTerm], [5, 4]);

  // f has entries 7 to 11 of term 3. The leader has none of that term and continues before them.
  const [other] = ofType(leader.receive("c", appendEntriesRejected(8, 10, 7, 3)), "append-entries", "c");
  assert.equal([other?.prevLogIndex, other?.prevLogTerm], [6, 5]);
});

test.run();
