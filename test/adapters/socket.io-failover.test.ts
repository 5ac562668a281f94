/** The adapter for Socket.IO when the process of the leader dies. */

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
  collectWarningsStartingWith("Other Socket.IO servers");
  await using cluster = await testCluster();
  const leader = await cluster.leader();
  const [, survivor] = [leader.client, cluster.client].map((client) => new Server({ adapter: createAdapter(client) }));
  await sleep(1_000);
  cluster.kill(leader.id);
  assert.equal(await survivor?.fetchSockets(), []);
});

test.run();
