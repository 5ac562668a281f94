/** An idle leader sends few heartbeats, and followers still learn of each commit within `heartbeatMs`. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";

const test = suite("raft: heartbeats");

const TIMING = { heartbeatMs: 100, electionTimeoutMinMs: 2_500, electionTimeoutMaxMs: 3_000 };
/** Moments between two heartbeats of an idle leader. */
const OFFSETS_MS = [0, 1, 99, 100, 101, 200, 249];

/** An idle cluster whose leader has sent a heartbeat `offsetMs` ago. */
function setUp(offsetMs = 0, timing = TIMING) {
  const cluster = new Cluster(["a", "b", "c"], {}, timing);
  const a = cluster.elect("a");
  const { role } = a.raft;
  if (role.name !== "leader") throw new Error("a does not lead");
  cluster.run(1_000).run(role.heartbeatDeadlineMs - cluster.clock.nowMs + offsetMs);
  const write = (): void => void a.step({ type: "propose", ticket: 1, data: new Uint8Array(1) });
  return { cluster, a, role, write };
}

test("a leader sends 4 heartbeats a second while it is idle, and 10 while it replicates entries", () => {
  const { cluster, role, write } = setUp();
  const first = role.heartbeatRound;
  cluster.run(1_000);
  assert.is(role.heartbeatRound - first, 4);
  for (let i = 0; i < 100; i++) {
    write();
    cluster.run(10);
  }
  assert.is(role.heartbeatRound - first, 14);
});

test("a long election timeout does not make the heartbeats of an idle leader rarer", () => {
  const { cluster, role } = setUp(0, { ...TIMING, electionTimeoutMinMs: 30_000, electionTimeoutMaxMs: 40_000 });
  assert.is(role.heartbeatDeadlineMs - cluster.clock.nowMs, 250);
});

test("the followers of an idle leader learn of a commit within heartbeatMs", () => {
  for (const offsetMs of OFFSETS_MS) {
    const { cluster, a, write } = setUp(offsetMs);
    write();
    cluster.run(100 - (offsetMs % 100));
    for (const { raft } of cluster.servers) assert.is(raft.commitIndex, a.raft.log.lastIndex, `at ${offsetMs} ms`);
  }
});

for (const [name, slowIds] of [
  ["the follower's own disk", ["c"]],
  ["the disk of the leader, which completes the majority", ["a", "b"]],
] as const) {
  test(`a follower learns of a commit within heartbeatMs after a slow flush of ${name}`, () => {
    for (const offsetMs of OFFSETS_MS) {
      const { cluster, a, write } = setUp();
      for (const id of slowIds) cluster.at(id).isDiskSlow = true;
      write();
      cluster.run(500 + offsetMs);
      cluster.at(slowIds[0]).fsync();
      cluster.run(100);
      assert.is(cluster.at("c").raft.commitIndex, a.raft.log.lastIndex, `at ${offsetMs} ms`);
    }
  });
}

test("no election timeout expires if an idle leader is blocked for 2 s, and its next heartbeat takes 200 ms", () => {
  const { cluster, role } = setUp();
  for (let i = 0; i < 100; i++) {
    assert.ok(cluster.at("b").deadlineMs > role.heartbeatDeadlineMs + 2_200);
    cluster.run(250);
  }
});

test.run();
