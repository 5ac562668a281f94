/** The warning about calls to a type of actors that no process runs. */

// @slow
// @own-process: it replaces the output of warnings.

import * as assert from "uvu/assert";
import { messageOf } from "../../../src/base/errors.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("actors: types that no process runs");

/** Each test needs a name of its own, because a warning is not repeated within a minute. */
const define = (name: string) =>
  defineOpenActor({
    name,
    state: () => ({ count: 0 }),
    methods: {
      add: ({ state }) => ++state.count,
      wait: () => sleep(10_000),
      async *list() {
        yield 1;
      },
    },
  });

const collect = (): string[] => collectWarningsStartingWith("No process runs actors");

test("waiting calls cause one warning after some seconds, and succeed once a process runs their type", async () => {
  const [room, warnings] = [define("room"), collect()];
  await using cluster = await testCluster({ nodes: 1 });
  const calls = ["a", "b", "c"].map((id) => cluster.client.actor(room, id).add().catch(messageOf));
  await sleep(2_000);
  assert.equal(warnings, []);
  await sleep(2_000);
  assert.match(warnings.join(), /of the type "room"\. Pass their definition to `join` or `connect` .* `actors`/);
  await cluster.connect({ actors: [room] });
  assert.equal(await Promise.all(calls), [1, 1, 1]);
  assert.is(warnings.length, 1);
});

test("the warning comes again only after a process has run the type in between", async () => {
  const [cart, warnings] = [define("cart"), collect()];
  await using cluster = await testCluster({ nodes: 1 });
  const add = () => cluster.client.actor(cart, "a").add().catch(messageOf);
  for (let i = 0; i < 4; i++) assert.match(String(await add()), /No process runs actors of the type "cart"/);
  assert.is(warnings.length, 1);
  const executor = await cluster.connect({ actors: [cart] });
  assert.is(await add(), 1);
  await executor.close();
  await add();
  assert.is(warnings.length, 2);
});

test("a user with a token gets the warning, also for a stream", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const [agent, warnings] = [define("agent"), collect()];
    await cluster.start("n1");
    const user = await cluster.connectBrowser(tokenFor("ann", { actors: ["agent/ann"] }));
    const first = user
      .actor<typeof agent>(agent.name, "ann")
      .list()
      [Symbol.asyncIterator]()
      .next()
      .then(String, messageOf);
    await sleep(5_000);
    assert.is(warnings.length, 1);
    assert.match(await first, /No process runs actors of the type "agent"/);
  }));

test("a slow actor, an executor that waits for an older version, and a call that has ended cause no warning", async () => {
  const [game, warnings] = [define("game"), collect()];
  await using cluster = await testCluster({ nodes: 1 });
  const actor = cluster.client.actor(game, "a");
  const old = await cluster.connect({ actors: [game] });
  const unknown = cluster.client.actor(define("unknown"), "a", { timeoutMs: 1_000 });
  await Promise.all([actor.wait(), actor.add(), unknown.add().catch(() => {})]);
  await cluster.connect({ actors: [defineOpenActor({ ...game, version: 2, upgrade: (state) => state as never })] });
  await sleep(500);
  await old.leases.close();
  await sleep(500);
  assert.is(await actor.add(), 2);
  assert.equal(warnings, []);
});

test("a caller that is cut off does not warn, because a process might have started", async () => {
  const [door, warnings] = [define("door"), collect()];
  await using cluster = await testCluster({ nodes: 1 });
  const call = (await cluster.connect()).actor(door, "a").add().catch(messageOf);
  await sleep(1_000);
  cluster.partition(cluster.ids, ["client"]);
  await sleep(10_000);
  assert.equal(warnings, []);
  cluster.heal();
  await sleep(10_000);
  assert.is(warnings.length, 1);
  await cluster.connect({ actors: [door] });
  assert.is(await call, 1);
});

test.run();
