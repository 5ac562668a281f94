/** Methods that stream their results. */

import * as assert from "uvu/assert";
import { WINDOW_ITEMS } from "../../../src/features/actors/stream-messages.ts";
import { Rejection } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("actors: streams");

const ENDLESS = Number.POSITIVE_INFINITY;

function createAgent(options: { maxRunMs?: number } = {}) {
  const seen = { produced: 0, ends: [] as unknown[] };
  async function* count(signal: AbortSignal, length: number, delayMs: number, onItem = () => {}) {
    try {
      for (let i = 0; i < length; i++) {
        if (delayMs > 0) await sleep(delayMs);
        onItem();
        seen.produced++;
        yield i;
      }
    } finally {
      seen.ends.push(signal.reason?.code ?? "done");
    }
  }
  const agent = defineOpenActor({
    name: "agent",
    state: () => ({ items: 0 }),
    methods: {
      async *count({ state, signal }, length: number, delayMs: number) {
        yield* count(signal, length, delayMs, () => void state.items++);
      },
      watch: ({ signal }, length: number, delayMs: number) => count(signal, length, delayMs),
      async *fail({ state }, isPublic: boolean) {
        yield ++state.items;
        state.items = 100;
        throw isPublic ? new Rejection("REFUSED") : new Error("password");
      },
      async *forward(context, id: string): AsyncGenerator<number> {
        yield* context.actor(agent, id).count(3, 0);
      },
      async *buy(context): AsyncGenerator<number> {
        await context.actor(agent, "bank").add();
        yield* count(context.signal, 2 * WINDOW_ITEMS, 0);
        await context.actor(agent, "bank").add();
      },
      countLater: ({ schedule }) => void schedule({ delayMs: 0 }, "count", 3, 0),
      add: ({ state }) => ++state.items,
      items: ({ state }) => state.items,
    },
    interleave: ["watch"],
    ...options,
  });
  return { agent, seen };
}

const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

/** Returns the items of a stream, and then the code of its error. */
async function collect<T>(stream: AsyncIterable<T>, onItem: (item: T) => unknown = () => {}): Promise<unknown[]> {
  const items: unknown[] = [];
  try {
    for await (const item of stream) {
      items.push(item);
      await onItem(item);
    }
  } catch (error) {
    items.push((error as { code: string }).code);
  }
  return items;
}

test("items arrive as they are produced, and the changes before each one are saved", async () => {
  const { agent, seen } = createAgent();
  await using cluster = await testCluster({ nodes: 1, actors: [agent] });
  for (const [id, client] of [cluster.client, cluster.node("n1").client].entries()) {
    const one = client.actor(agent, `${id}`);
    seen.produced = 0;
    for await (const item of one.count(3, 100)) assert.is(seen.produced, (item satisfies number) + 1);
    assert.equal([await collect(one.fail(true)), await one.items()], [[4, "REFUSED"], 4]);
    assert.equal(await collect(one.forward("other")), range(3));
    assert.equal(await collect(one.forward(`${id}`)), ["CALL_CYCLE"]);
    assert.equal(await collect(one.items() as never), ["INVALID_ARGUMENT"]);
    const late = client.actor(agent, "1", { signal: AbortSignal.abort() }).count(1, 0);
    await sleep(10);
    assert.equal(await collect(late), ["ABORTED"]);
    await one.countLater();
    await sleep(100);
    assert.is(await one.items(), 7);
  }
});

test("a method waits for a slow caller, and is aborted when that leaves the loop or aborts its signal", async () => {
  const { agent, seen } = createAgent();
  await using cluster = await testCluster({ nodes: 1, actors: [agent] });
  const controller = new AbortController();
  const one = cluster.client.actor(agent, "1", { signal: controller.signal, timeoutMs: 500 });
  await cluster.client.actor(agent, "1").items();
  for await (const item of one.count(ENDLESS, 0)) {
    if (item % 300 === 0) await sleep(1_000);
    assert.ok(seen.produced <= item + 1 + WINDOW_ITEMS);
    if (item === 600) break;
  }
  assert.equal([await one.items(), seen.ends], [seen.produced, ["ABORTED"]]);
  assert.equal(await collect(one.watch(ENDLESS, 0), () => controller.abort()), [0, "ABORTED"]);
  await sleep(100);
  assert.equal(seen.ends, ["ABORTED", "ABORTED"]);
});

test("deadlines apply to each item, and only a stream that blocks its actor needs a caller that reads", async () => {
  const { agent } = createAgent({ maxRunMs: 300 });
  await using cluster = await testCluster({ nodes: 1, actors: [agent] });
  const one = cluster.client.actor(agent, "1");
  assert.equal(await collect(one.count(5, 200)), range(5));
  assert.equal(await collect(one.count(5, 400)), ["TIMEOUT"]);
  assert.equal(await collect(cluster.client.actor(agent, "1", { timeoutMs: 100 }).count(5, 200)), ["UNKNOWN_OUTCOME"]);
  const pause = (item: number) => item === 0 && sleep(500);
  assert.equal(await collect(one.count(1_000, 0), pause), [...range(WINDOW_ITEMS), "TIMEOUT"]);
  assert.equal(
    await collect(one.watch(1_000, 0), (item) => item === 0 && one.add().then(() => sleep(500))),
    range(1_000),
  );
});

test("a stream continues with a new leader, and ends with `LOST` if its process fails", async () => {
  const { agent } = createAgent();
  await using cluster = await testCluster();
  await cluster.connect({ actors: [agent], ttlMs: 2_000 });
  const one = cluster.client.actor(agent, "1");
  const killLeader = async (item: number) => item === 5 && cluster.kill((await cluster.leader()).id);
  assert.equal(await collect(one.count(40, 10), killLeader), range(40));
  await using other = await testCluster({ nodes: 1 });
  const executor = await other.connect({ actors: [agent] });
  const items = await collect(
    other.client.actor(agent, "1").count(40, 100),
    (item) => item === 2 && executor.leases.close(),
  );
  assert.equal(items, [0, 1, 2, "LOST"]);
});

test("a process that closes waits for a stream, but not for an endless one", async () => {
  const { agent } = createAgent({ maxRunMs: 1_000 });
  await using cluster = await testCluster({ nodes: 1 });
  const executor = await cluster.connect({ actors: [agent] });
  const close = (item: number) => item === 1 && void executor.close();
  const streams = [5, ENDLESS].map((length) =>
    collect(cluster.client.actor(agent, `${length}`).count(length, 100), close),
  );
  assert.equal([await streams[0], (await streams[1])?.at(-1)], [range(5), "LOST"]);
});

test("a stream that begins while its process closes does not prolong that", async () => {
  const { agent } = createAgent({ maxRunMs: 1_000 });
  await using cluster = await testCluster({ nodes: 1 });
  const executor = await cluster.connect({ actors: [agent] });
  const watch = () => collect(cluster.client.actor(agent, "1").watch(ENDLESS, 100));
  const first = watch();
  await sleep(500);
  void executor.close();
  await sleep(750);
  assert.equal([await watch(), (await first).at(-1)], [[0, 1, "LOST"], "LOST"]);
});

test("a stream ends when its caller is gone", async () => {
  const { agent, seen } = createAgent();
  await using cluster = await testCluster({ nodes: 1, actors: [agent] });
  const caller = await cluster.connect();
  void collect(caller.actor(agent, "1").count(ENDLESS, 500), () => cluster.partition(cluster.ids, ["client"]));
  await sleep(1_000);
  await cluster.node("n1").client.actor(agent, "1", { timeoutMs: 12_000 }).add();
  await sleep(500);
  assert.equal(seen.ends, ["ABORTED"]);
});

test("a user reads streams, but gets no internal errors, and only a share", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connectBrowser }) => {
    const { agent } = createAgent();
    const { client } = await start("n1", { actors: [agent] });
    const one = (await connectBrowser(tokenFor("ann", { actors: ["agent/"] }))).actor<typeof agent>("agent", "1");
    assert.equal(await collect(one.watch(3, 0)), range(3));
    const failing = one.fail(false)[Symbol.asyncIterator]();
    await failing.next();
    assert.match(
      String(await failing.next().catch(({ code, message }) => `${code} ${message}`)),
      /^ACTOR_FAILED (?!.*password)/,
    );
    for await (const _ of one.buy()) break;
    await sleep(1_000);
    assert.is(await client.actor(agent, "bank").items(), 2, "leaving does not stop a method between two calls");
    const firsts = range(65).map(() => outcomeOf(one.watch(2, 500)[Symbol.asyncIterator]().next()));
    assert.equal(
      (await Promise.all(firsts)).filter((outcome) => outcome !== "done"),
      ["BUSY"],
    );
  }));

test.run();
