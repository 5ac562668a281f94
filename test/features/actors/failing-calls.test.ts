/** Scheduled and one-way calls whose methods keep failing. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { decodeSlots, slotOf } from "../../../src/features/actors/machine/state.ts";
import { type ActorContext, defineActor, Rejection } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("actors: failing calls");

const HOUR_MS = 3_600_000;
/** A call has failed ten times by then. */
const FAILING_MS = 600_000;

type Context = ActorContext<{ charged: number[] }>;

/** Starts a cluster with an account whose charges fail while `service.isDown`. */
async function startAccount() {
  collectWarningsStartingWith("A ");
  const service = { isDown: true, requests: 0, response: Promise.resolve() };
  const account = defineActor({
    name: "account",
    state: () => ({ charged: [] as number[] }),
    methods: {
      start(context: Context, kind: string, count = 1): void {
        for (let i = 0; i < count; i++) {
          if (kind === "scheduled") context.schedule({ delayMs: 0 }, "charge", i);
          else context.send(account, context.id).charge(i);
        }
      },
      async charge({ state }: Context, invoice: number) {
        service.requests++;
        await service.response;
        if (service.isDown) throw new Rejection("DOWN");
        state.charged.push(invoice);
      },
      read: ({ state }: Context) => state.charged,
    },
  });
  const cluster = await testCluster({ nodes: 1, actors: [account] });
  return { service, cluster, acme: cluster.client.actor(account, "acme") };
}

const listFailing = ({ client }: TestCluster) => Array.fromAsync(client.actors.listFailing());

for (const kind of ["one-way", "scheduled"]) {
  test(`a ${kind} call that has failed for more than a day is listed, and is repeated until it succeeds`, async () => {
    const { service, acme, ...started } = await startAccount();
    await using cluster = started.cluster;
    await acme.start(kind);
    await cluster.advanceTime(60_000);
    assert.equal(await listFailing(cluster), []);
    await cluster.advanceTime(30 * HOUR_MS);
    const listed = (await listFailing(cluster)).map(({ id: _, ...call }) => call);
    assert.equal(listed, [{ actor: "account/acme", method: "charge", args: [0], failures: service.requests }]);
    service.isDown = false;
    await cluster.advanceTime(HOUR_MS);
    assert.equal([await acme.read(), await listFailing(cluster)], [[0], []]);
  });

  test(`a ${kind} call that keeps failing can be retried without its delay, or be removed`, async () => {
    const { service, acme, ...started } = await startAccount();
    await using cluster = started.cluster;
    const { retry, remove } = cluster.client.actors;
    await acme.start(kind, 2);
    await cluster.advanceTime(FAILING_MS);
    service.isDown = false;
    for (const { id, args } of await listFailing(cluster)) assert.ok(await (args[0] === 0 ? remove(id) : retry(id)));
    await sleep(100);
    assert.equal([await acme.read(), await listFailing(cluster)], [[1], []]);
    await cluster.advanceTime(HOUR_MS);
    assert.equal([await acme.read(), await cluster.client.machine(actors).sentCounts()], [[1], []]);
  });

  test(`a ${kind} call that is removed while it runs is not repeated`, async () => {
    const { service, acme, ...started } = await startAccount();
    await using cluster = started.cluster;
    const { retry, remove } = cluster.client.actors;
    await acme.start(kind);
    await cluster.advanceTime(FAILING_MS);
    const [{ id = "" } = {}] = await listFailing(cluster);
    const response = Promise.withResolvers<void>();
    service.response = response.promise;
    await retry(id);
    await sleep(100);
    assert.equal([service.requests, await remove(id), await remove(id)], [11, true, false]);
    response.resolve();
    await cluster.advanceTime(HOUR_MS);
    assert.equal([service.requests, await listFailing(cluster)], [11, []]);
  });
}

test("a loop that removes the calls that keep failing gets each of them", async () => {
  const { acme, ...started } = await startAccount();
  await using cluster = started.cluster;
  const { client } = cluster;
  await acme.start("one-way", 120);
  await cluster.advanceTime(FAILING_MS);
  for await (const { id } of client.actors.listFailing()) assert.ok(await client.actors.remove(id));
  await sleep(1_000);
  assert.equal(await client.machine(actors).sentCounts(), []);
});

test("a loop that retries the calls that are set aside gets each of them", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const machine = client.machine(actors);
  await using lease = await client.lease();
  await machine.join({ executor: "a", types: [{ name: "room", version: 1, prefer: null }], zone: null }, { lease });
  const slots = decodeSlots(await machine.placement({ name: "room/" }));
  const args = Uint8Array.of();
  for (const id of ["a", "b", "c"]) {
    const timers = Array.from({ length: 70 }, (_, i) => ({ id: id + i, atMs: 0, method: "m", args, failures: 1 }));
    const token = slots[slotOf(id)]?.token ?? 0;
    const setAside = timers.map(({ id, failures }) => ({ id, failures }));
    const actor = { version: 1, state: args, timers };
    await machine.save({ name: `room/${id}`, token, revision: 0, saveId: 1, actor, timeMs: 0, results: [], setAside });
  }
  assert.is((await Array.fromAsync(client.actors.listSetAside())).length, 210);
  for await (const { id } of client.actors.listSetAside()) assert.ok(await client.actors.retry(id));
  assert.equal(await Array.fromAsync(client.actors.listSetAside()), []);
});

test.run();
