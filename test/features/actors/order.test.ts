/** The order of the calls of one caller, and calls that take minutes. */

// @heavy

import * as assert from "uvu/assert";
import { MAX_DEPTH } from "../../../src/base/codec/plain-value.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { GENERATION_MS } from "../../../src/features/actors/machine/saved-calls.ts";
import type { CallMessage, Messenger, ResponseMessage } from "../../../src/features/actors/messages.ts";
import { type Client, Rejection } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors: order");

const list = defineOpenActor({
  name: "list",
  state: () => ({ items: [] as number[] }),
  methods: {
    push: ({ state }, item: number) => state.items.push(item),
    pop({ state }) {
      if (state.items.length === 0) throw new Rejection("EMPTY");
      return state.items.pop();
    },
    /** Has a large result if the list is empty. */
    popOrPad: ({ state }) => state.items.pop() ?? "x".repeat(2_000),
    read: ({ state }) => state.items,
    async pushTo(context, id: string, count: number): Promise<void> {
      await Promise.all(range(count).map((item) => context.actor(list, id).push(item)));
    },
    wait: () => sleep(5_000),
  },
  interleave: ["wait"],
});

const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

/** Returns a caller, or an executor, whose messages are lost if `isLost` says so. */
async function createLossy<T>(client: Client, isLost: (message: T) => boolean, definitions: AnyActor[] = []) {
  const send: Messenger["send"] = async (route, message, options) =>
    isLost(message as T) ? 1 : client.messenger.send(route, message, options);
  return new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, { send }),
    definitions,
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });
}

test("calls keep their order through a stop, a crash and a new leader", async () => {
  await using cluster = await testCluster({ actors: [list] });
  const all = ["1", "2", "3"].map((id) => cluster.client.actor(list, id));
  const calls: Promise<unknown>[] = [];
  const faults = [
    () => cluster.node("n1").close(),
    () => cluster.restart("n1"),
    async () => cluster.kill((await cluster.leader()).id),
  ];
  for (const item of range(90)) {
    for (const one of all) calls.push(one.push(item));
    if (item % 30 === 10) calls.push(faults.shift()?.() ?? sleep(0));
    await sleep(item % 30 === 0 ? 1_000 : 1);
  }
  await Promise.all(calls);
  for (const one of all) assert.equal(await one.read(), range(90));
});

test("the calls of a method keep their order if the first one is lost", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  let lost = 0;
  const pusher = { ...list, name: "pusher" };
  const executor = await createLossy<CallMessage>(cluster.client, ({ method }) => method === "push" && ++lost === 1, [
    pusher,
  ]);
  await cluster.connect({ actors: [list] });
  await cluster.client.actor(pusher, "1").pushTo("1", 5);
  assert.equal(await cluster.client.actor(list, "1").read(), range(5));
  await executor.leave();
});

test("a call that has changed nothing keeps its outcome, if its response is lost and a later call is saved", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const isUnsaved = ({ response }: ResponseMessage) => response.type !== "done" || !response.isSaved;
  const executor = await createLossy(cluster.client, isUnsaved, [list]);
  const one = cluster.client.actor(list, "1");
  const calls = Promise.all([outcomeOf(one.pop()), one.read(), outcomeOf(one.popOrPad())]);
  await one.push(7);
  await cluster.connect({ actors: [list] });
  await executor.leave();
  assert.equal([await calls, await one.read()], [["EMPTY", [], "RESPONSE_TOO_LARGE"], [7]]);
});

test("the calls of a user keep their order beyond its share, and none waits for a method that interleaves", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    await start("n1", { actors: [list] });
    const ann = await connectBrowser(tokenFor("ann", { actors: ["list/"] }));
    const all = ["1", "2"].map((id) => ann.actor<typeof list>("list", id));
    let hasWaited = false;
    const waiting = all[0]?.wait().then(() => {
      hasWaited = true;
    });
    await Promise.all(range(300).flatMap((item) => all.map((one) => one.push(item))));
    for (const one of all) assert.equal(await one.read(), range(300));
    assert.not.ok(hasWaited);
    await waiting;
  }));

test.virtual.slow(
  "a call can take many minutes, and its method's calls take effect once if it then runs again",
  async () => {
    let runs = 0;
    const config = { heartbeatMs: 2_000, electionTimeoutMinMs: 6_000, electionTimeoutMaxMs: 8_000 };
    await using cluster = await testCluster({ nodes: 1, config });
    const ttlMs = 60_000;
    await cluster.connect({ actors: [list], ttlMs });
    const job = defineOpenActor({
      name: "job",
      state: () => ({ count: 0 }),
      methods: {
        async run({ state, actor: other }) {
          await other(list, "1").push(1);
          if (++runs === 1) await new Promise(() => {});
          await other(list, "1").push(2);
          return ++state.count;
        },
      },
    });
    const executor = await cluster.connect({ actors: [job], ttlMs });
    const result = cluster.client.actor(job, "1", { timeoutMs: Number.POSITIVE_INFINITY }).run();
    await sleep(2.6 * GENERATION_MS);
    await executor.leases.close();
    await cluster.connect({ actors: [job] });
    assert.equal([await result, runs, await cluster.client.actor(list, "1").read()], [1, 2, [1, 2]]);
  },
  { timeoutMs: 10 * GENERATION_MS },
);

test("a rejection that can't be sent as it is still ends its call, so that later calls follow", async () => {
  const picky = defineOpenActor({
    name: "picky",
    state: () => ({}),
    methods: { refuse: (_, code: unknown, details: unknown) => Promise.reject(new Rejection(code as string, details)) },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [picky] });
  const one = cluster.client.actor(picky, "1");
  const deep = Array.from({ length: MAX_DEPTH - 2 }).reduce((inner) => [inner], 1);
  const calls = [one.refuse("DEEP", deep), one.refuse(404, null), one.refuse("PLAIN", null)];
  assert.equal(await Promise.all(calls.map((call) => call.catch(({ code }) => code))), ["DEEP", "404", "PLAIN"]);
});

test.run();
