/** Tests what the live page concludes from the recordings of the nodes. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { Clocks } from "../../src/live-page/browser/clocks.ts";
import { entryToShow, progressOf, writeTimesOf } from "../../src/live-page/browser/entry.ts";
import { History, lastBefore } from "../../src/live-page/browser/history.ts";
import { momentAt, roleOf, termOfEntry, votesFor } from "../../src/live-page/browser/moment.ts";
import { suite } from "../support/suite.ts";
import { clusterWithElection, event, healthyCluster, IDS, recording, START_MS, state } from "./recordings.ts";

const test = suite("live page: history");

test("clocks of nodes that differ from the browser's by the same amount do not differ from each other", () => {
  const clocks = new Clocks();
  clocks.add("n1", 1_000, 1_010, 6_004);
  clocks.add("n2", 1_000, 1_020, 6_012);
  assert.is(clocks.aheadMs("n1"), 0);
  assert.ok(Math.abs(clocks.aheadMs("n2")) <= 10);
  assert.ok(clocks.toAxis(1_005) >= 5_994 && clocks.toAxis(1_005) <= 6_009);
});

test("the difference between two clocks is found, and follows a clock that is set", () => {
  const clocks = new Clocks();
  clocks.add("n1", 1_000, 1_002, 1_001);
  clocks.add("n2", 1_000, 1_002, 4_001);
  assert.ok(Math.abs(clocks.aheadMs("n2") - 3_000) <= 1);
  clocks.add("n2", 2_000, 2_002, 2_001);
  assert.is(clocks.aheadMs("n2"), 0);
});

test("of a running cluster the last ten minutes are kept, and of a replay everything", () => {
  for (const endMs of [null, START_MS + 1_800_000]) {
    const history = new History();
    for (const atMs of [0, 1_800_000]) history.add(recording("n1", [state(atMs)], { endMs }), 0, START_MS + atMs);
    assert.is(history.oldestMs, START_MS + (endMs === null ? 1_200_000 : 0));
  }
});

test("the last item at or before a time is found", () => {
  const items = [{ atMs: 1 }, { atMs: 3 }, { atMs: 3 }, { atMs: 7 }];
  assert.equal(
    [0, 1, 3, 6, 9].map((atMs) => lastBefore(items, atMs)),
    [-1, 0, 2, 2, 3],
  );
});

test("a moment shows the leader, the roles and the majority", () => {
  const moment = momentAt(healthyCluster(), START_MS + 500);
  assert.is(moment.leader?.id, "n1");
  assert.equal(moment.nodes.map(roleOf), ["leader", "follower", "follower"]);
  assert.is(moment.majority, 2);
  assert.is(moment.commitIndex, 10);
});

test("roles follow the events of an election, although states are recorded less often", () => {
  const history = clusterWithElection();
  const rolesAt = (atMs: number) => momentAt(history, START_MS + atMs).nodes.map(roleOf);
  assert.equal(rolesAt(1_990), ["leader", "follower", "follower"]);
  assert.equal(rolesAt(2_005), [null, "follower", "follower"], "lost links show the end of a process");
  assert.equal(rolesAt(2_020), [null, "pre-candidate", "follower"]);
  assert.equal(rolesAt(2_050), [null, "candidate", "follower"]);
  assert.equal(rolesAt(2_100), [null, "leader", "follower"]);
});

test("votes are counted as they arrive", () => {
  const history = clusterWithElection();
  const votesAt = (atMs: number): readonly string[] => {
    const moment = momentAt(history, START_MS + atMs);
    return moment.candidates.flatMap((candidate) => votesFor(history, candidate, moment.atMs));
  };
  assert.equal(votesAt(2_020), ["n2"]);
  assert.equal(votesAt(2_035), ["n2", "n3"]);
  assert.equal(votesAt(2_050), ["n2"], "pre-votes do not count");
  assert.equal(votesAt(2_085), ["n2", "n3"]);
});

test("the records of the sender and of the receiver become one message", () => {
  const { messages } = clusterWithElection();
  assert.is(messages.length, 1);
  assert.is(messages[0]?.atMs, START_MS + 2_011);
  assert.is(messages[0]?.receivedMs, START_MS + 2_015);
});

test("the term of an entry follows from the first entry of each leader", () => {
  const history = clusterWithElection();
  assert.equal(
    [9, 10, 11, 12].map((index) => termOfEntry(history, index, 2)),
    [1, 1, 2, 2],
  );
  assert.is(termOfEntry(history, 11, 1), 1, "a deposed leader has other entries");
});

test("the way of an entry to the disks is found", () => {
  const times = writeTimesOf(clusterWithElection(), 11);
  assert.is(times?.appendedMs, START_MS + 2_091);
  assert.is(times?.committedMs, START_MS + 2_120);
  assert.equal(
    [...(times?.diskMs ?? [])],
    [
      ["n2", START_MS + 2_120],
      ["n3", START_MS + 2_110],
    ],
  );
});

/** Returns a history in which `n1` leads, and writes an entry at each of these times. All nodes have it on disk 2 ms later. */
function historyOfWrites(times: readonly number[]): History {
  const history = new History();
  for (const id of IDS) {
    const role = id === "n1" ? "leader" : "follower";
    const of = (index: number) => ({ role, lastIndex: index, durableIndex: index, commitIndex: index }) as const;
    const records = times.flatMap((atMs, i) => [
      state(atMs, { ...of(i), lastIndex: i + 1 }),
      state(atMs + 2, { ...of(i + 1), commitIndex: i }),
      state(atMs + 3 + i, of(i + 1)),
    ]);
    history.add(recording(id, [state(0, of(0)), ...records]), 0, START_MS + 1_000);
  }
  return history;
}

test("at the end of a replay, the newest entry is shown, and not an old one that was written faster", () => {
  const history = historyOfWrites([100, 5_000, 9_000]);
  assert.is(entryToShow(history, momentAt(history, START_MS + 9_500), false), 3);
  assert.is(entryToShow(history, momentAt(history, START_MS + 12_500), true), 3);
});

test("of entries written shortly after each other, the one with the most exact times is shown", () => {
  const history = historyOfWrites([100, 8_900, 9_000]);
  assert.is(entryToShow(history, momentAt(history, START_MS + 9_500), false), 2);
});

test("an entry is committed once a majority has it, although the clocks of the nodes differ a little", () => {
  const times = { index: 7, appendedMs: 1_000, committedMs: 1_001 };
  const diskMs = new Map([
    ["n1", 1_000.5],
    ["n2", 1_001.4],
    ["n3", 1_009],
  ]);
  const moment = momentAt(healthyCluster(), START_MS);
  const at = (untilMs: number) => {
    const { committedMs, diskMs: disks } = progressOf({ ...times, diskMs }, moment, untilMs);
    return [committedMs === null ? null : Math.round(committedMs * 10) / 10, disks.size];
  };
  assert.equal(at(1_001.2), [null, 1]);
  assert.equal(at(1_002), [1.4, 2]);
  assert.equal(at(Number.POSITIVE_INFINITY), [1.4, 3]);
});

test("a node that starts again was down until then", () => {
  const history = clusterWithElection();
  const startedMs = START_MS + 5_000;
  history.add(recording("n1", [state(5_010, { term: 2, leader: "n2" })], { startedMs }), 0, START_MS + 5_200);
  assert.is(momentAt(history, START_MS + 4_900).nodes[0]?.contact, "down");
  assert.is(momentAt(history, START_MS + 5_100).nodes[0]?.contact, "up");
});

test("a node that recorded states while it did not respond was running", () => {
  const history = healthyCluster();
  history.addSilence("n3", false);
  assert.is(momentAt(history, START_MS + 3_000).nodes[2]?.contact, "silent");
  const records = [2_000, 3_000, 4_000, 5_000].map((atMs) => state(atMs, { commitIndex: atMs }));
  history.add(recording("n3", records), 0, START_MS + 5_500);
  assert.is(momentAt(history, START_MS + 3_000).nodes[2]?.contact, "up");
});

test("the end of an outage and a change of the members are on the time axis, also if the node's clock is ahead", () => {
  const aheadMs = 60_000;
  const history = healthyCluster();
  history.addSilence("n3", false);
  history.add(recording("n3", []), aheadMs, START_MS + 5_000);
  assert.is(momentAt(history, START_MS + 4_000).nodes[2]?.contact, "silent");

  const newest = recording("n3", [state(6_000 + aheadMs, { commitIndex: 1_000 })]);
  history.add({ ...newest, members: newest.members.slice(1) }, aheadMs, START_MS + 6_100);
  assert.is(history.members.at(-1)?.atMs, START_MS + 6_000);
});

test("old configurations that a node reports when it starts do not change the members", () => {
  const history = healthyCluster();
  const change = (atMs: number, index: number, ids: readonly string[]) =>
    event(atMs, "configuration-changed", {
      index,
      configuration: { members: ids.map((id) => ({ id, url: `ws://${id}`, role: "voter" })) },
    });
  const records = [change(100, 8, ["n1", "n2", "n3", "n4"]), change(200, 5, ["n1"])];
  const members = ["n1", "n2", "n3", "n4"].map((id) => ({
    id,
    url: `ws://${id}`,
    role: "voter" as const,
    isLinked: true,
  }));
  history.add(recording("n2", records, { members }), 0, START_MS + 1_100);
  assert.is(momentAt(history, START_MS + 300).voters.length, 4);
});

test.run();
