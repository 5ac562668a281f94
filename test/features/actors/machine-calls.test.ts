/** Methods of actors that call state machines. */

// @deno-in-full

import * as assert from "uvu/assert";
import { defineActor, defineChanges, defineMachine } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../platform/runtime/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: calls of machines");

const tally = defineMachine({
  name: "tally",
  version: 1,
  state: () => ({ sum: 0 }),
  changes: defineChanges<number>(),
  commands: {
    add(state, amount: number, context) {
      state.sum += amount;
      context.emit(state.sum);
      return state.sum;
    },
  },
  queries: { sum: (state) => state.sum },
});

const clerk = defineActor({
  name: "clerk",
  state: () => ({}),
  maxRunMs: 1_000,
  methods: {
    async add({ machine }, amount: number, delayMs: number) {
      const { add } = machine(tally);
      await sleep(delayMs);
      return add(amount);
    },
    first: async ({ machine }) => (await machine(tally).changes({ fromRevision: 1 }).next()).value?.change,
  },
});

test("a method calls a machine, and reads its changes", async () => {
  await using cluster = await testCluster({ machines: [tally], actors: [clerk] });
  assert.is(await cluster.client.actor(clerk, "a").add(2, 0), 2);
  assert.is(await cluster.client.actor(clerk, "a").first(), 2);
});

test("a method that was aborted can't call a machine", async () => {
  await using cluster = await testCluster({ machines: [tally], actors: [clerk] });
  assert.is(await codeOf(cluster.client.actor(clerk, "a").add(2, 2_000)), "TIMEOUT");
  await sleep(5_000);
  assert.is(await cluster.client.machine(tally).sum(), 0);
});

test("a call of a machine waits for the cluster for longer than the timeout of the client", async () => {
  await using cluster = await testCluster({ machines: [tally] });
  const slowClerk = defineActor({ ...clerk, maxRunMs: 20_000 });
  const host = await cluster.connect({ actors: [slowClerk], timeoutMs: 1_000 });
  await host.actor(slowClerk, "a").add(0, 0);
  const adding = host.actor(slowClerk, "a").add(2, 100);
  await sleep(50);
  cluster.partition(cluster.ids, ["client"]);
  await sleep(3_000);
  cluster.heal();
  assert.is(await adding, 2);
});

test.run();
