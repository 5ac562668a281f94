/** Methods that are aborted: by their callers, at their deadlines, and by operators. */

// @heavy

import * as assert from "uvu/assert";
import type { ActorContext } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: aborted methods");

const warnings: string[] = [];
process.on("warning", ({ message }) => warnings.push(message));

/** Returns a type whose method `hang` ignores its signal, and the contexts of its runs. */
function createStuck(options: { maxRunMs?: number } = {}) {
  const runs: ActorContext<{ count: number }>[] = [];
  const hang = (context: ActorContext<{ count: number }>): Promise<void> => {
    runs.push(context);
    return new Promise(() => {});
  };
  const stuck = defineOpenActor({
    name: "stuck",
    state: () => ({ count: 0 }),
    methods: {
      hang(context) {
        context.state.count++;
        return hang(context);
      },
      hangBeside: hang,
      hangLater: ({ schedule }) => void schedule({ delayMs: 0 }, "hang"),
      async payAndHang(context): Promise<void> {
        await context.actor(stuck, "bank").add();
        await hang(context);
      },
      hangInOther: (context): Promise<void> => context.actor(stuck, "other").hang(),
      add: ({ state }) => ++state.count,
    },
    interleave: ["hangBeside"],
    ...options,
  });
  const reasons = (): unknown[] => runs.map(({ signal }) => signal.reason?.code);
  return { stuck, runs, reasons };
}

test("a method is aborted when its caller gives up, and nothing that it does later has an effect", async () => {
  const { stuck, runs } = createStuck();
  await using cluster = await testCluster({ nodes: 1, actors: [stuck] });
  const one = cluster.client.actor(stuck, "1");
  const heard: unknown[] = [];
  await one.subscribe((message) => heard.push(message));
  await one.add();
  assert.is(await codeOf(cluster.client.actor(stuck, "1", { timeoutMs: 100 }).hang()), "UNKNOWN_OUTCOME");
  assert.is(await one.add(), 2);
  const [late] = runs;
  assert.ok(late?.signal.aborted);
  late.state.count = 100;
  for (let i = 0; i < 200; i++) late.schedule({ delayMs: 0 }, "add");
  late.broadcast("late");
  late.send(stuck, "1").add();
  late.destroy();
  void late.actor(stuck, "1").add();
  await sleep(100);
  assert.equal([await one.add(), heard], [3, []]);
});

test("a signal cancels one call: while it runs, while it waits, and in the actors that its method calls", async () => {
  const { stuck, reasons } = createStuck();
  await using cluster = await testCluster({ nodes: 1, actors: [stuck] });
  await cluster.client.actor(stuck, "1").add();
  const controller = new AbortController();
  const one = cluster.client.actor(stuck, "1", { signal: controller.signal });
  const cancelled = [one.hangInOther(), one.hang(), one.hangBeside()].map(codeOf);
  const kept = cluster.client.actor(stuck, "1", { timeoutMs: 1_000 }).add();
  await sleep(100);
  controller.abort();
  assert.equal(new Set(await Promise.all(cancelled)), new Set(["UNKNOWN_OUTCOME"]));
  assert.is(await kept, 2);
  assert.is(await cluster.client.actor(stuck, "other", { timeoutMs: 1_000 }).add(), 1);
  assert.equal(new Set(reasons()), new Set(["ABORTED"]));
});

test("the timeout of a caller does not stop a method between two actors, so no money appears", async () => {
  const account = defineOpenActor({
    name: "account",
    state: () => ({ cents: 0 }),
    methods: {
      add: ({ state }, cents: number) => (state.cents += cents),
      async pay(context, to: string): Promise<void> {
        context.state.cents--;
        await context.actor(account, to).add(1);
        await sleep(30);
      },
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [account] });
  const read = (id: string) => cluster.client.actor(account, id).add(0);
  await read("ann");
  const ann = cluster.client.actor(account, "ann", { timeoutMs: 80 });
  await Promise.allSettled(Array.from({ length: 5 }, () => ann.pay("bob")));
  assert.equal([await read("ann"), await read("bob")], [-3, 3]);
});

test("a method fails after `maxRunMs`, and a scheduled one is then repeated", async () => {
  const { stuck, reasons } = createStuck({ maxRunMs: 200 });
  await using cluster = await testCluster({ nodes: 1, actors: [stuck] });
  const one = cluster.client.actor(stuck, "1");
  assert.match(String(await one.hang().catch(({ code, message }) => `${code} ${message}`)), /^TIMEOUT .*maxRunMs/);
  assert.is(await codeOf(one.payAndHang()), "UNKNOWN_OUTCOME");
  await one.hangLater();
  await sleep(1_600);
  assert.ok(warnings.includes("A scheduled call of stuck.hang has failed, and is repeated."));
  assert.equal([await one.add(), reasons()], [1, Array(4).fill("TIMEOUT")]);
});

test("an operator aborts the methods of an actor", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    const { stuck } = createStuck();
    const { client } = await start("n1", { actors: [stuck] });
    const one = client.actor(stuck, "1");
    await one.add();
    const calls = [one.hang(), one.hangBeside(), one.add()].map(outcomeOf);
    await sleep(100);
    assert.equal([await client.actors.abort(stuck, "1"), await client.actors.abort(stuck, "2")], [2, 0]);
    assert.equal(await Promise.all(calls), ["ABORTED", "ABORTED", "done"]);
  }));

test("a user can cancel a method only until it calls another actor", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    const { stuck, reasons } = createStuck({ maxRunMs: 1_000 });
    await start("n1", { actors: [stuck] });
    const eve = await connectBrowser(tokenFor("eve", { actors: ["stuck/"] }));
    await eve.actor<typeof stuck>("stuck", "1").add();
    for (const method of ["hang", "payAndHang"] as const) {
      const controller = new AbortController();
      void sleep(100).then(() => controller.abort());
      await outcomeOf(eve.actor<typeof stuck>("stuck", "1", { signal: controller.signal, timeoutMs: 200 })[method]());
    }
    await sleep(500);
    assert.equal(reasons(), ["ABORTED", undefined]);
    await eve.actor<typeof stuck>("stuck", "1").add();
    assert.equal(reasons(), ["ABORTED", "TIMEOUT"]);
  }));

test.run();
