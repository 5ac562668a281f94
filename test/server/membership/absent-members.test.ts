/** The removal of members that the leader has not reached for a long time. */

import * as assert from "uvu/assert";
import type { NodeEvent } from "../../../src/index.ts";
import { ConclaveError, hasCode } from "../../../src/platform/errors.ts";
import { AbsentMembers } from "../../../src/server/membership/absent-members.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import type { Answer } from "../../../src/transport/mailbox/index.ts";
import type { NodeAnswer } from "../../../src/transport/protocol/node.ts";
import { Events } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { connect, createContext, follow, lead } from "../context.ts";

const test = virtualSuite("node: absent members");

const DAY_MS = 86_400_000;

/** The leader n1 of five members, connected to some of them. `removals` lists the ids that it has tried to remove. */
function bench(connected: readonly string[], removeAbsentMs?: number) {
  const context = createContext({
    members: ["n1", "n2", "n3", "n4", "n5"],
    ...(removeAbsentMs === undefined ? {} : { removeAbsentMs }),
  });
  const { raft, clock, peers } = context;
  const removals: string[] = [];
  const answers: Answer<NodeAnswer>[] = [];
  const absentMembers = new AbsentMembers(context, {
    change: ([change], answer) => {
      removals.push(change?.id ?? "");
      answers.push(answer);
    },
  });
  lead(raft);
  const links = new Map(connect(context, ...connected).map((peer) => [peer.hello.name, peer]));
  const disconnect = (id: string): void => {
    const peer = links.get(id);
    if (peer !== undefined) peers.remove(peer);
    peers.update();
    absentMembers.maintain();
  };
  absentMembers.maintain();
  return { ...context, clock, absentMembers, removals, answers, disconnect };
}

test("the leader removes absent members after `removeAbsentMs`, the longest absence first and one at a time", () => {
  const { clock, absentMembers, removals, answers, events, disconnect } = bench(["n2", "n3", "n4"], DAY_MS);
  clock.advance(1_000);
  disconnect("n4");
  clock.advance(DAY_MS - 1_001);
  assert.equal(removals, []);
  clock.advance(1_001);
  absentMembers.maintain();
  assert.equal(removals, ["n5"], "n4 has to wait until n5 is removed");
  answers[0]?.ok({ type: "done" });
  assert.equal(events, [{ type: "absent-member-removed", id: "n5", absentMs: DAY_MS }]);
});

test("a rejected removal is tried again", () => {
  const { clock, absentMembers, removals, answers, events } = bench(["n2", "n3", "n4"], DAY_MS);
  clock.advance(DAY_MS);
  answers[0]?.fail(new ConclaveError("CHANGE_IN_PROGRESS", "scripted"));
  absentMembers.maintain();
  assert.equal([removals, events], [["n5", "n5"], []]);
});

test("no member is removed while a majority is not connected", () => {
  const { clock, absentMembers, removals, disconnect } = bench(["n2", "n3"], DAY_MS);
  clock.advance(1_000);
  disconnect("n3");
  clock.advance(2 * DAY_MS);
  absentMembers.maintain();
  assert.equal(removals, []);
});

test("a new leader counts the absence from its election", () => {
  const { raft, clock, absentMembers, removals } = bench(["n2", "n3", "n4"], DAY_MS);
  clock.advance(DAY_MS - 1);
  follow(raft, "n2");
  absentMembers.maintain();
  lead(raft);
  absentMembers.maintain();
  clock.advance(DAY_MS - 1);
  assert.equal(removals, []);
  clock.advance(1);
  assert.equal(removals, ["n5"]);
});

test("members are never removed by default", () => {
  const { clock, absentMembers, removals } = bench(["n2", "n3", "n4"]);
  clock.advance(1_000 * DAY_MS);
  absentMembers.maintain();
  assert.equal(removals, []);
});

test("a cluster shrinks to the nodes that are left, and a removed node stops when it returns", async () => {
  const removed = new Events<string>();
  const onEvent = (_node: string, event: NodeEvent): void => {
    if (event.type === "absent-member-removed") removed.add(event.id);
  };
  await using cluster = await testCluster({ nodes: 5, config: { removeAbsentMs: 300 }, onEvent });
  await cluster.client.cluster.transferLeadership("n1");
  for (const id of ["n4", "n5"]) cluster.kill(id);
  assert.equal((await removed.first(2)).toSorted(), ["n4", "n5"]);
  // Two nodes are a majority of the remaining three, but not of five.
  cluster.kill("n3");
  await cluster.client.put("a", "1");
  await removed.first(3);
  const members = await cluster.client.cluster.members();
  assert.equal(
    members.map(({ id, role }) => [id, role]),
    [
      ["n1", "voter"],
      ["n2", "voter"],
    ],
  );
  const returned = await cluster.restart("n4");
  assert.ok(hasCode(await returned.stopped, "REMOVED"));
});

test.run();
