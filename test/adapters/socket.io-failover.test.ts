/** The adapter for Socket.IO when the leader dies or changes. */

// @other-packages

import { Server } from "socket.io";
import * as assert from "uvu/assert";
import { createAdapter } from "../../src/adapters/socket.io.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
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

test.run();
