/** Processes that run actors, and their leases. */

// @heavy

import * as assert from "uvu/assert";
import { DEFAULT_TTL_MS } from "../../../src/client/leases.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { defineActor } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, virtualHost } from "../../support/virtual-time.ts";
import { countEntries } from "../clients.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors: executor");

const owner = defineActor({
  name: "owner",
  state: () => ({ calls: 0 }),
  methods: { token: ({ state, fencingToken: token }) => ++state.calls && token },
});

/** Calls some actors, and returns the fencing tokens of their owners. */
const callAll = ({ client }: TestCluster): Promise<number[]> =>
  Promise.all(Array.from({ length: 12 }, (_, i) => client.actor(owner, `${i}`).token()));

/** Starts three nodes, and waits until each has its share of the actors. */
async function startCluster(): Promise<TestCluster> {
  const cluster = await testCluster({ actors: [owner] });
  await sleep(500);
  await callAll(cluster);
  return cluster;
}

/** Returns the virtual time that a function takes. */
async function measure(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}

test("idle executors and their waiting workers write only the renewals of two leases each", async () => {
  await using cluster = await startCluster();
  for (const id of cluster.ids)
    cluster
      .node(id)
      .client.queue("q")
      .work(() => {}, { concurrency: 20 });
  await sleep(100);
  assert.ok((await countEntries(cluster, () => sleep(DEFAULT_TTL_MS))) <= 35);
});

test("executors keep their actors if they are blocked for 3 seconds", async () => {
  await using cluster = await startCluster();
  const tokens = await callAll(cluster);
  await sleep(1_100); // Shortly before a renewal.
  virtualHost?.block(3_000);
  await sleep(100);
  assert.equal(await callAll(cluster), tokens);
});

test.virtual.slow("executors that have lost their leases run actors again as soon as the cluster is back", async () => {
  await using cluster = await startCluster();
  const before = await callAll(cluster);
  cluster.partition(...cluster.ids.map((id) => [id]));
  await sleep(DEFAULT_TTL_MS);
  cluster.heal();
  await cluster.client.put("back", "1");
  assert.ok((await measure(() => callAll(cluster))) < 1_500);
  assert.ok((await callAll(cluster)).every((token) => token > Math.max(...before)));
});

test.virtual.slow(
  "the actors of a killed executor move within its time to live, however often the leader changes",
  async () => {
    await using cluster = await startCluster();
    cluster.kill("n3");
    const moved = measure(() => callAll(cluster));
    for (let i = 0; i < 10; i++) {
      await sleep(500);
      await cluster.client.cluster.transferLeadership((await cluster.leader()).id === "n1" ? "n2" : "n1");
    }
    const movedMs = await moved;
    assert.ok(movedMs > 3_000 && movedMs < DEFAULT_TTL_MS + 500, `${movedMs} ms`);
  },
);

test("of the calls that an executor does not receive, only one is repeated soon, and the others follow it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const executor = await cluster.connect({ actors: [owner] });
  await executor.actor(owner, "0").token();
  let isReachable = false;
  let published = 0;
  let reportGap: (() => void) | undefined;
  const caller = new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, {
      send: async (route, message) => (++published && isReachable ? client.messenger.send(route, message) : 0),
      listen: (channel, onMessage, options) => {
        reportGap = options?.onGap;
        return client.messenger.listen(channel, onMessage, options);
      },
    }),
    definitions: [],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });
  const callAll = () => Promise.all(Array.from({ length: 50 }, (_, i) => caller.get(owner, `${i}`, {}).token()));
  const calls = callAll();
  await sleep(3_500);
  assert.ok(published < 200, `${published} messages`);
  isReachable = true;
  assert.ok((await measure(() => calls)) < 1_500, "all calls follow the first one that arrives");
  for (let round = 0; round < 3; round++) {
    isReachable = false;
    const later = callAll();
    await sleep(3_500);
    reportGap?.(); // The caller reaches a new leader just before the executor does.
    await sleep(10);
    isReachable = true;
    assert.ok((await measure(() => later)) < 200, "a new leader ends the back-off");
  }
  caller.close();
});

test("an orderly stop hands the actors over at once, and waits at most maxCloseMs for a cluster that is gone", async () => {
  await using cluster = await startCluster();
  assert.ok(
    (await measure(() =>
      cluster
        .node("n1")
        .client.close()
        .then(() => callAll(cluster)),
    )) < 200,
  );
  const { client } = cluster.node("n2");
  cluster.partition(...cluster.ids.map((id) => [id]));
  assert.ok((await measure(() => client.close())) <= 8_500);
});

test.run();
