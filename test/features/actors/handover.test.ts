/** Actors that move to another process while their methods run. */

// @heavy

import * as assert from "uvu/assert";
import { slotOf } from "../../../src/features/actors/machine/state.ts";
import { type Client, defineActor } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: handover");

const LONG_MS = 12_000;

function createAgent(executor: string, runs: string[] = []) {
  const work = async ({ id }: { id: string }, durationMs: number): Promise<string> => {
    runs.push(id);
    await sleep(durationMs);
    return executor;
  };
  return defineActor({
    name: "agent",
    state: () => ({ rings: 0 }),
    methods: {
      think: work,
      watch: work,
      where: () => executor,
      peek: () => executor,
      plan: ({ schedule }) => void schedule({ delayMs: 1_000 }, "ring"),
      ring: ({ state }) => ++state.rings,
      async ask(context): Promise<unknown> {
        await sleep(1_000);
        return context.actor(WHERE, "other").where();
      },
    },
    interleave: ["watch", "peek"],
  });
}

const WHERE = defineActor({ name: "agent", state: () => ({}), methods: { where: () => "" } });
const call = (client: Client, id: string) => client.actor(createAgent(""), id);

/** Two ids for each of the first slots, which are the first to move. */
const [BUSY, IDLE] = ["busy", "idle"].map((prefix) => {
  const ids = Array.from({ length: 5_000 }, (_, i) => `${prefix}${i}`);
  return Array.from({ length: 18 }, (_, slot) => ids.find((id) => slotOf(id) === slot) ?? "");
}) as [string[], string[]];

const whereAre = async (client: Client, ids: readonly string[]): Promise<string[]> => [
  ...new Set(await Promise.all(ids.map((id) => call(client, id).where()))),
];

for (const event of ["starts", "closes"]) {
  test(`when a process ${event}, long calls run once, and the other actors of their slots move before they end`, async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const { client } = cluster;
    const runs: string[] = [];
    const first = await cluster.connect({ actors: [createAgent("first", runs)], maxCloseMs: 2 * LONG_MS });
    const calls = Promise.all(BUSY.map((id, i) => call(client, id)[i % 2 === 0 ? "think" : "watch"](LONG_MS)));
    await sleep(100);
    const closing = event === "closes" ? first.close() : null;
    await cluster.connect({ actors: [createAgent("second", runs)] });
    await sleep(1_000);
    assert.equal(await whereAre(client, IDLE), ["second"]);
    assert.equal(
      [await call(client, BUSY[0] ?? "").peek(), await call(client, BUSY[1] ?? "").where()],
      ["first", "first"],
    );
    assert.equal(new Set(await calls), new Set(["first"]));
    await closing;
    assert.equal([await whereAre(client, BUSY), runs.length], [["second"], BUSY.length]);
  });
}

test("an actor that stays for a method that interleaves still runs its scheduled calls, but others can't prolong a close", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const first = await cluster.connect({ actors: [createAgent("first")] });
  const one = call(cluster.client, "a");
  await one.plan();
  const watching = one.watch(3_000);
  await sleep(100);
  await cluster.connect({ actors: [createAgent("second")] });
  const closing = first.close();
  await sleep(2_000);
  assert.is(await one.ring(), 2);
  const overlapping = one.watch(2_000);
  await watching;
  assert.equal([await one.watch(0), await overlapping, await closing], ["second", "first", undefined]);
});

test("a process that keeps actors and then loses its lease leaves them to others", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const first = await cluster.connect({ actors: [createAgent("first")] });
  const thinking = call(cluster.client, BUSY[0] ?? "").think(2_000);
  await sleep(100);
  await cluster.connect({ actors: [createAgent("second")] });
  await sleep(1_000);
  await first.leases.close();
  assert.is(await thinking, "second");
});

test("close waits no longer than maxCloseMs, and the method then runs in another process", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const first = await cluster.connect({ actors: [createAgent("first")], maxCloseMs: 500 });
  const thinking = call(cluster.client, "a").think(2_000);
  await sleep(100);
  await first.close();
  await cluster.connect({ actors: [createAgent("second")] });
  assert.is(await thinking, "second");
});

test("the last process runs the calls that its methods make while it closes", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const last = await cluster.connect({ actors: [createAgent("last")] });
  const asking = call(cluster.client, "a").ask();
  await sleep(100);
  await last.close();
  assert.is(await asking, "last");
});

test("an actor moves although hundreds in its slot are in long calls, one of them with the same FNV hash", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [idle, sameHash] = ["ann/2", "mallory/41254490"];
  const sameSlot = Array.from({ length: 80_000 }, (_, i) => `${i}`).filter((id) => slotOf(id) === slotOf(idle));
  assert.ok(sameSlot.length > 256);
  await cluster.connect({ actors: [createAgent("first")] });
  let ended = 0;
  const calls = [sameHash, ...sameSlot].map((id) =>
    call(cluster.client, id)
      .watch(900)
      .then(() => ended++),
  );
  await sleep(100);
  await cluster.connect({ actors: [createAgent("second")] });
  await sleep(500);
  assert.equal([await call(cluster.client, idle).where(), ended], ["second", 0]);
  await Promise.all(calls);
});

test.run();
