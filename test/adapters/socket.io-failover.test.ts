/** The adapter for Socket.IO when the leader or a server dies, or the leader changes. */

// @other-packages

import { Server } from "socket.io";
import * as assert from "uvu/assert";
import { type MessagePart, PartJoiner } from "../../src/adapters/socket.io/parts.ts";
import { createAdapter } from "../../src/adapters/socket.io.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("adapters: socket.io: failover");

test("fetchSockets succeeds although another server has died with the leader", async () => {
  collectWarningsStartingWith("This Socket.IO server may have missed");
  await using cluster = await testCluster();
  const leader = await cluster.leader();
  const [, survivor] = [leader.client, cluster.client].map((client) => new Server({ adapter: createAdapter(client) }));
  await sleep(1_000);
  cluster.kill(leader.id);
  assert.equal(await survivor?.fetchSockets(), []);
});

test("a transfer of leadership loses no event between two servers, and causes no warning", async () => {
  const warnings = collectWarningsStartingWith("");
  await using cluster = await testCluster();
  const clients = [cluster.client, await cluster.connect()];
  const [sender, receiver] = clients.map((client) => new Server({ adapter: createAdapter(client) }));
  const received: number[] = [];
  receiver?.on("count", (count: number) => received.push(count));
  await sleep(1_000);
  const sent = Array.from({ length: 200 }, (_, i) => i);
  for (const count of sent) {
    if (count % 50 === 10) void cluster.client.cluster.transferLeadership();
    sender?.serverSideEmit("count", count);
    await sleep(1);
  }
  await sender?.fetchSockets(); // The response follows all events.
  assert.equal([received, warnings], [sent, []]);
});

const LARGE = "x".repeat(4 * 2 ** 20);

/** Starts two servers. `received` has the lengths of the strings that the second server gets. */
async function startPair(cluster: TestCluster) {
  const clients = [cluster.client, await cluster.connect()];
  const [sender, receiver] = clients.map((one) => new Server({ adapter: createAdapter(one) })) as [Server, Server];
  const received: number[] = [];
  receiver.on("text", (text: string) => received.push(text.length));
  await sleep(1_000);
  return { sender, received };
}

test("a large event survives a transfer of leadership", async () => {
  const warnings = collectWarningsStartingWith("");
  await using cluster = await testCluster();
  const { sender, received } = await startPair(cluster);
  void cluster.client.cluster.transferLeadership();
  for (const text of [LARGE, "x"]) sender.serverSideEmit("text", text);
  await sender.fetchSockets();
  assert.equal([received, warnings], [[LARGE.length, 1], []]);
});

test("a server that does not respond delays the events for other servers only once", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await using _frozen = await cluster.client.presence("socket.io", { value: "frozen" });
  const { sender, received } = await startPair(cluster);
  sender.serverSideEmit("text", LARGE);
  await sleep(6_000);
  sender.serverSideEmit("text", LARGE);
  await sleep(1_000);
  assert.equal(received, [LARGE.length, LARGE.length]);
});

const partOf = (fields: Partial<MessagePart>): MessagePart => ({
  from: "a",
  serial: 1,
  index: 0,
  count: 3,
  bytes: new Uint8Array(1),
  ...fields,
});

test("the parts of a sender that has died are dropped after a minute, and count as a loss", async () => {
  let lossCount = 0;
  const joiner = new PartJoiner(standardClock, () => lossCount++);
  for (const index of [0, 1]) {
    joiner.add(partOf({ index }));
    await sleep(59_000);
  }
  assert.equal([joiner.memoryBytes > 0, lossCount], [true, 0]);
  await sleep(2_000);
  assert.equal([joiner.memoryBytes, lossCount], [0, 1]);
});

test("a message with a missing part is dropped, even if the parts of the next message would fit", () => {
  const joiner = new PartJoiner(standardClock, () => assert.unreachable("the gap of the topic reports this"));
  for (const next of [{ index: 2 }, { index: 1, serial: 2 }]) {
    assert.equal([joiner.add(partOf({})), joiner.add(partOf(next)), joiner.memoryBytes], [null, null, 0]);
  }
});

test("incomplete messages take at most 256 MiB", () => {
  let lossCount = 0;
  const joiner = new PartJoiner(standardClock, () => lossCount++);
  const bytes = new Uint8Array(2 ** 20);
  for (let i = 0; i < 300; i++) joiner.add(partOf({ from: `${i}`, bytes }));
  assert.equal([joiner.memoryBytes <= 256 * 2 ** 20, lossCount], [true, 45]);
  joiner.clear();
  assert.is(joiner.memoryBytes, 0);
});

test.run();
