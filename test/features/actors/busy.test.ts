/** Methods that compute are not a failure: nothing runs again because of them. */

// @heavy

import * as assert from "uvu/assert";
import { defineActor } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, virtualHost } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: busy processes");

for (const [what, method, actors] of [
  ["one actor", "render", 1],
  ["many actors", "render", 15],
  ["a method that interleaves", "preview", 1],
] as const) {
  test(`calls of ${what} that arrive together and compute for longer than a lease run once`, async () => {
    let runs = 0;
    const preview = (): void => {
      runs++;
      virtualHost?.block(1_000);
    };
    const renderer = defineActor({
      name: "renderer",
      state: () => ({ count: 0 }),
      methods: { preview, render: ({ state }) => [preview(), state.count++], wake: () => {} },
      interleave: ["preview"],
    });
    await using cluster = await testCluster({ nodes: 1 });
    const executor = await cluster.connect({ actors: [renderer] });
    const all = Array.from({ length: 15 }, (_, i) => executor.actor(renderer, `${i % actors}`));
    await Promise.all(all.map((one) => one.wake()));
    await Promise.all(all.map((one) => one[method]()));
    assert.is(runs, all.length);
  });
}

test("a method that changes nothing runs once, although its caller reads the response only after some seconds", async () => {
  let runs = 0;
  const mailer = defineActor({
    name: "mailer",
    state: () => ({}),
    methods: { mail: () => sleep(100).then(() => ++runs), wake: () => {} },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [mailer] });
  const one = cluster.client.actor(mailer, "1");
  await one.wake();
  const result = one.mail();
  await sleep(50);
  cluster.partition(["client"], cluster.ids);
  await sleep(6_000);
  cluster.heal();
  assert.equal([await result, runs], [1, 1]);
});

test.run();
