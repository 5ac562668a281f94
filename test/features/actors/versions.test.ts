/** Deployments of a new version of actors, and their rollbacks. */

// @heavy

import * as assert from "uvu/assert";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { type ActorContext, type Client, defineActor } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: versions");

type Second = ActorContext<{ cents: number }>;

const first = defineActor({
  name: "cart",
  state: () => ({ euros: 0 }),
  methods: { add: ({ state }) => ({ version: 1, euros: ++state.euros }) },
});
const oneWay = defineActor({
  name: "cart",
  version: 2,
  state: () => ({ cents: 0 }),
  upgrade: ({ euros }: { euros: number }) => ({ cents: 100 * euros }),
  methods: {
    add({ state }: Second) {
      state.cents += 100;
      return { version: 2, euros: state.cents / 100 };
    },
    plan({ schedule, send, id }: Second): void {
      schedule({ delayMs: 1_000 }, "addTen");
      schedule({ delayMs: 1_001 }, "add");
      send(first, id).add();
    },
    addTen({ state }: Second) {
      state.cents += 1_000;
    },
  },
});
const second = defineActor({ ...oneWay, downgrade: ({ cents }) => ({ euros: cents / 100 }) });

/** Calls some actors, and returns the versions that have run them, and their different sums. */
async function addToAll(client: Client): Promise<{ versions: number[]; euros: number[] }> {
  const all = await Promise.all(Array.from({ length: 12 }, (_, i) => client.actor(first, `${i}`).add()));
  const distinct = (key: "version" | "euros") => [...new Set(all.map((one) => one[key]))].sort();
  return { versions: distinct("version"), euros: distinct("euros") };
}

async function start(cluster: TestCluster, definition: AnyActor): Promise<Client> {
  const executor = await cluster.connect({ actors: [definition] });
  await sleep(500);
  return executor;
}

test("with a downgrade both versions run actors, and the old one continues after all new processes are lost", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const old = await start(cluster, first);
  await addToAll(client);
  const canary = await start(cluster, second);
  assert.equal(await addToAll(client), { versions: [1, 2], euros: [2] });
  await old.close();
  assert.equal(await addToAll(client), { versions: [2], euros: [3] });
  await canary.leases.close();
  await start(cluster, first);
  assert.equal(await addToAll(client), { versions: [1], euros: [4] });
});

test("without a downgrade nothing is converted while an older process runs, restarts or has lost its lease", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const old = await start(cluster, first);
  await start(cluster, oneWay);
  assert.equal(await addToAll(client), { versions: [1], euros: [1] });
  await old.close();
  const duringRestart = addToAll(client);
  await sleep(3_000);
  const restarted = await start(cluster, first);
  assert.equal(await duringRestart, { versions: [1], euros: [2] });
  await restarted.leases.close();
  const duringPause = addToAll(client);
  await sleep(8_000);
  const last = await start(cluster, first);
  assert.equal(await duringPause, { versions: [1], euros: [3] });
  await last.close();
  assert.equal(await addToAll(client), { versions: [2], euros: [4] });
});

test("an older process gets converted actors only if no newer one runs, and then names a remedy that works", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const newer = await start(cluster, oneWay);
  await addToAll(client);
  await start(cluster, first);
  assert.equal(await addToAll(client), { versions: [2], euros: [2] });
  await newer.close();
  const error = await addToAll(client).catch((thrown) => thrown);
  assert.match(`${error.code} ${error.message}`, /^MACHINE_MISSING .* the version 3 and an `upgrade`/);
  await start(
    cluster,
    defineActor({ ...first, version: 3, upgrade: ({ cents }: Second["state"]) => ({ euros: cents / 100 }) }),
  );
  assert.equal(await addToAll(client), { versions: [1], euros: [3] });
});

test("a method that the running version lacks fails for callers, and its scheduled calls wait without blocking", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const cart = cluster.client.actor(second, "a");
  const newer = await start(cluster, second);
  await cart.plan();
  await newer.close();
  const old = await start(cluster, first);
  await sleep(2_000);
  assert.is(await codeOf(cart.addTen()), "MACHINE_INACTIVE");
  assert.equal(await cart.add(), { version: 1, euros: 3 });
  await old.close();
  await start(cluster, second);
  await sleep(5_000);
  assert.equal(await cart.add(), { version: 2, euros: 14 });
});

test("a downgrade that throws fails the call, and saves nothing", async () => {
  const downgrade = ({ cents }: Second["state"]) => (cents > 500 ? (undefined as never) : { euros: cents / 100 });
  await using cluster = await testCluster({ nodes: 1, actors: [defineActor({ ...oneWay, downgrade })] });
  const cart = cluster.client.actor(second, "a");
  assert.is(await codeOf(cart.addTen()), "ACTOR_FAILED");
  assert.is((await cart.add()).euros, 1);
});

for (const [returned, conversion] of Object.entries<() => unknown>({
  undefined: () => {},
  null: () => null,
  "a number": () => 1,
  "a promise": () => Promise.reject(new Error("too late")),
})) {
  for (const option of ["upgrade", "downgrade"]) {
    test(`if ${option} returns ${returned}, the call fails with that reason, and the state is kept`, async () => {
      await using cluster = await testCluster({ nodes: 1 });
      const cart = cluster.client.actor(first, "a");
      const old = await start(cluster, first);
      await cart.add();
      const broken = await start(cluster, { ...second, [option]: conversion });
      await old.close();
      const error = await cart.add().catch((thrown) => thrown);
      assert.match(`${error.code} ${error.message}`, new RegExp(`^ACTOR_FAILED The .${option}.*returned ${returned}`));
      await broken.close();
      await start(cluster, second);
      assert.equal(await cart.add(), { version: 2, euros: 2 });
    });
  }
}

test("an upgrade without a higher version is rejected, because it would never run", () => {
  assert.throws(() => defineActor({ ...oneWay, version: 1 }), /needs a `version` from 2 on for its `upgrade`/);
});

test.run();
