/** One-way calls between actors. */

import * as assert from "uvu/assert";
import * as v from "valibot";
import { MAX_TAKEN_CALLS } from "../../../src/features/actors/machine/due-actors.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { type ActorContext, type Client, defineActor, Rejection } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { countEntries } from "../clients.ts";

const test = virtualSuite("actors: send");

const inbox = defineActor({
  name: "inbox",
  state: () => ({ items: [] as number[], isOpen: false }),
  private: ["add"],
  args: { add: v.tuple([v.number()]) },
  methods: {
    add: ({ state }, item: number) => void state.items.push(item),
    async addSlowly({ state }, item: number) {
      await sleep(100);
      state.items.push(item);
    },
    addIfOpen({ state }, item: number) {
      state.items.push(item);
      if (!state.isOpen) throw new Rejection("CLOSED");
    },
    /** Calls another actor before it fails. */
    async passOn({ state, actor }, item: number): Promise<void> {
      await actor(inbox, "next").add(item);
      if (!state.isOpen) throw new Rejection("CLOSED");
    },
    open: ({ state }) => void Object.assign(state, { isOpen: true }),
    end: ({ destroy }) => destroy(),
    read: ({ state }) => state.items,
  },
});

/** Returns a type whose methods run the functions that a test passes to `run`. */
function createSender() {
  let body: (context: ActorContext) => unknown;
  const call = (context: ActorContext<object>) => void body(context);
  const sender = defineActor({
    name: "sender",
    state: () => ({}),
    methods: { call, peek: call },
    interleave: ["peek"],
  });
  const run = (client: Client, given: typeof body, method: "call" | "peek" = "call"): Promise<unknown> => {
    body = given;
    return client.actor(sender, "a")[method]();
  };
  return { sender, run };
}

const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

async function untilReceived(client: Client): Promise<void> {
  while ((await client.machine(actors).sentCounts()).length > 0) await sleep(50);
}

test("a one-way call is sent only if its method returns, also if that destroys the actor", async () => {
  const { sender, run } = createSender();
  await using cluster = await testCluster({ nodes: 1, actors: [sender, inbox] });
  const { client } = cluster;
  const failure = run(client, ({ send }) => {
    send(inbox, "a").add(1);
    throw new Rejection("NO");
  });
  await failure.catch(() => {});
  await run(client, ({ send, destroy }) => {
    send(inbox, "a").add(2);
    destroy();
  });
  await untilReceived(client);
  assert.equal(await client.actor(inbox, "a").read(), [2]);
});

test("a one-way call that could never take effect fails its sender", async () => {
  const { sender, run } = createSender();
  await using cluster = await testCluster({ nodes: 1, actors: [sender] });
  const codeFor = (body: (context: ActorContext) => unknown) => codeOf(run(cluster.client, body));
  assert.is(await codeFor(({ send }) => send(inbox, "a").add("1" as never)), "INVALID_ARGUMENT");
  assert.is(await codeFor(({ send }) => send(inbox, "").add(1)), "INVALID_ARGUMENT");
  assert.is(await codeFor(({ send }) => send({ ...inbox, name: "" }, "a").add(1)), "INVALID_ARGUMENT");
  assert.is(await codeFor(({ send }) => send(inbox, "a").addSlowly("x".repeat(40_000) as never)), "TOO_LARGE");
  assert.is(await codeFor(({ send }) => range(10_000).map((i) => send(inbox, "a").add(i))), "TOO_LARGE");
  assert.is(await codeOf(run(cluster.client, ({ send }) => send(inbox, "a").add(1), "peek")), "INVALID_ARGUMENT");
  assert.equal(await cluster.client.machine(actors).sentCounts(), []);
});

test("an actor can send calls to itself", async () => {
  const countdown = defineActor({
    name: "countdown",
    state: (): number[] => [],
    methods: {
      count({ state, send, id }, left: number) {
        state.push(left);
        if (left > 0) send(countdown, id).count(left - 1);
      },
      read: ({ state }) => state,
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [countdown] });
  await cluster.client.actor(countdown, "a").count(3);
  await untilReceived(cluster.client);
  assert.equal(await cluster.client.actor(countdown, "a").read(), [3, 2, 1, 0]);
});

test("one-way calls wait for a process and across a restart, and then run in order, many in one save", async () => {
  const { sender, run } = createSender();
  await using cluster = await testCluster({ nodes: 1, actors: [sender] });
  const { client } = cluster;
  const items = range(10 * MAX_TAKEN_CALLS);
  await run(client, ({ send }) => items.map((i) => send(inbox, "a").add(i)));
  cluster.kill("n1");
  await cluster.restart("n1");
  const entries = await countEntries(cluster, async () => {
    await cluster.connect({ actors: [inbox] });
    await untilReceived(client);
  });
  assert.equal(await client.actor(inbox, "a").read(), items);
  assert.ok(entries < MAX_TAKEN_CALLS, `${entries} entries`);
});

test("one-way calls take turns with other calls, and keep their order when the receiver moves", async () => {
  const { sender, run } = createSender();
  await using cluster = await testCluster({ nodes: 1, actors: [sender] });
  const { client } = cluster;
  const executor = await cluster.connect({ actors: [inbox] });
  await run(client, ({ send }) => range(20).map((i) => send(inbox, "a").addSlowly(i)));
  await sleep(250);
  assert.ok((await client.actor(inbox, "a").read()).length < 10);
  await executor.close();
  await cluster.connect({ actors: [inbox] });
  await untilReceived(client);
  assert.equal(await client.actor(inbox, "a").read(), range(20));
});

test("a one-way call that fails lets later ones pass, and is repeated until it succeeds", async () => {
  const { sender, run } = createSender();
  await using cluster = await testCluster({ nodes: 1, actors: [sender, inbox] });
  const { client } = cluster;
  const receiver = client.actor(inbox, "a");
  await run(client, ({ send }) => {
    send(inbox, "a").addIfOpen(1);
    send(inbox, "a").add(2);
    send(inbox, "a").passOn(3);
  });
  await sleep(500);
  assert.equal(await receiver.read(), [2]);
  await receiver.end();
  await sleep(250_000); // The cluster has forgotten other calls by now.
  await receiver.open();
  await untilReceived(client);
  assert.equal([await receiver.read(), await client.actor(inbox, "next").read()], [[1], [3]]);
  assert.equal(await client.machine(actors).sentCounts(), []);
});

test.run();
