/** Methods that end their processes, or use them up. */

// @heavy

import * as assert from "uvu/assert";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { type ActorContext, type Client, defineActor } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, virtualHost } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: crashes");

type Context = ActorContext<{ mails: string[] }>;

/** Starts a process for which the address "bad" is a crash and a restart, until `world.isCorrected`. */
async function startMailer(cluster: TestCluster) {
  const world = { crashes: 0, isCorrected: false };
  const mailer = defineActor({
    name: "mailer",
    state: () => ({ mails: [] as string[] }),
    methods: {
      async mail({ state }: Context, to: string) {
        await sleep(to === "bad" ? 50 : 200);
        if (to !== "bad" || world.isCorrected) return void state.mails.push(to);
        world.crashes++;
        executor.leases.loseAll("the process has crashed");
      },
      hang: () => new Promise(() => {}),
      planHang: ({ schedule }: Context) => schedule({ delayMs: 0 }, "hang"),
      plan: ({ schedule }: Context, to: string) => schedule({ delayMs: 100 }, "mail", to),
      read: ({ state }: Context) => state.mails,
    },
  });
  const executor: Client = await cluster.connect({ actors: [mailer] });
  return { world, mailer, get: (id: string) => cluster.client.actor(mailer, id) };
}

async function listSetAside({ client }: TestCluster) {
  const calls = [];
  for await (const call of client.actors.listSetAside()) calls.push(call);
  return calls;
}

test("a scheduled call that ends its process is set aside, the calls beside it are not, and it can be retried", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { world, mailer, get } = await startMailer(cluster);
  const [id] = await Promise.all([get("a").plan("bad"), get("a").plan("ann"), get("b").plan("bob")]);
  await sleep(3_000);
  const [{ setAsideAt: _, ...call } = { setAsideAt: 0 }, ...others] = await listSetAside(cluster);
  assert.equal([call, others], [{ id, actor: "mailer/a", method: "mail", args: ["bad"], crashes: 3 }, []]);
  assert.equal([world.crashes, await get("a").read(), await get("b").read()], [3, ["ann"], ["bob"]]);
  assert.is(await cluster.client.actors.retry(id), true);
  await sleep(1_000);
  assert.equal([world.crashes, (await listSetAside(cluster)).length], [4, 1]);
  world.isCorrected = true;
  await get("stuck").planHang(); // The retry waits for no other call.
  await sleep(100);
  await cluster.client.actors.retry(id);
  await sleep(1_000);
  assert.equal([await get("a").read(), await cluster.client.actors.retry(id)], [["ann", "bad"], false]);
  await cluster.client.actors.abort(mailer, "stuck");
});

test("a one-way call that ends its process is set aside, later ones follow in order, and it can be removed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { world, mailer, get } = await startMailer(cluster);
  const send = (context: ActorContext) => ["ann", "bad", "bob", "cy"].map((to) => context.send(mailer, "a").mail(to));
  const sender = defineActor({ name: "sender", state: () => ({}), methods: { send } });
  await (await cluster.connect({ actors: [sender] })).actor(sender, "s").send();
  await sleep(3_000);
  const [call] = await listSetAside(cluster);
  assert.equal([call?.args, await get("a").read()], [["bad"], ["ann", "bob", "cy"]]);
  assert.is(await cluster.client.actors.remove(call?.id ?? ""), true);
  await sleep(1_000);
  assert.equal([world.crashes, await listSetAside(cluster)], [3, []]);
  assert.equal(await cluster.client.machine(actors).sentCounts(), []);
});

test("an ordinary call ends only two processes, and a scheduled call that makes it is set aside", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { world, mailer, get } = await startMailer(cluster);
  assert.equal([await codeOf(get("a").mail("bad")), world.crashes], ["UNKNOWN_OUTCOME", 2]);
  const planner = defineActor({
    name: "planner",
    state: () => ({}),
    methods: {
      plan: ({ schedule }) => schedule({ delayMs: 0 }, "run"),
      run: (context) => context.actor(mailer, "a").mail("bad"),
    },
  });
  await (await cluster.connect({ actors: [planner] })).actor(planner, "p").plan();
  await sleep(10_000);
  assert.equal([world.crashes, (await listSetAside(cluster)).map(({ method }) => method)], [6, ["run"]]);
});

test("scheduled calls that are due together and compute for longer than a lease run once, and let others run", async () => {
  let runs = 0;
  const worker = defineActor({
    name: "worker",
    state: () => ({}),
    methods: {
      plan: ({ schedule }, atMs: number) => [0, 1].map(() => schedule({ at: atMs }, "compute")),
      compute() {
        runs++;
        virtualHost?.block(100);
      },
      count: () => runs,
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [worker] });
  const atMs = Date.now() + 1_000;
  await Promise.all(Array.from({ length: 60 }, (_, i) => cluster.client.actor(worker, `${i}`).plan(atMs)));
  while (runs === 0) await sleep(100);
  assert.ok((await cluster.client.actor(worker, "other").count()) < 60);
  while (runs < 120) await sleep(1_000);
  await sleep(2_000);
  assert.is(runs, 120);
});

test("scheduled calls that compute after a wait do not cost the lease either", async () => {
  let runs = 0;
  const worker = defineActor({
    name: "worker",
    state: () => ({}),
    methods: {
      plan: ({ schedule }, atMs: number) => schedule({ at: atMs }, "compute"),
      async compute() {
        runs++;
        await sleep(200);
        virtualHost?.block(100);
      },
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [worker] });
  const atMs = Date.now() + 1_000;
  await Promise.all(Array.from({ length: 120 }, (_, i) => cluster.client.actor(worker, `${i}`).plan(atMs)));
  while (runs < 120) await sleep(1_000);
  await sleep(15_000);
  assert.is(runs, 120);
});

test("a context that is used late throws nothing in the process, not even if its call of another actor fails", async () => {
  const late: (() => unknown)[] = [];
  const other = defineActor({
    name: "other",
    state: () => ({}),
    methods: { fail: () => Promise.reject(new Error("no")) },
  });
  const careless = defineActor({
    name: "careless",
    state: () => ({}),
    methods: {
      run({ actor, send, broadcast, schedule, cancel, destroy }) {
        late.push(() => [
          actor(other, "a").fail(),
          broadcast(1),
          schedule({ delayMs: 0 }, "run"),
          cancel("a"),
          destroy(),
          send(other, "a").fail(),
        ]);
      },
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [careless, other] });
  await cluster.client.actor(careless, "a").run();
  late[0]?.();
  await sleep(1_000);
  assert.is(late.length, 1);
});

test.run();
