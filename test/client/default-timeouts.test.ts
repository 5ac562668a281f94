/** The program's calls outlast a slow takeover. Calls for which a late response is useless fail early. */

// @heavy

import * as assert from "uvu/assert";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { Redlock } from "../../src/adapters/redlock.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import { type Client, connect, defineActor } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../os/code-of.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("client: default timeouts");

type Calls = Readonly<Record<string, (client: Client) => Promise<unknown>>>;

const PROGRAM_CALLS: Calls = {
  put: (client) => client.put("a", "1"),
  get: (client) => client.get("a"),
  counter: (client) => client.counter("n").add(),
  push: (client) => client.queue("mails").push(1),
  counts: (client) => client.queue("mails").getJobCounts(),
  publish: (client) => client.publish("news", 1),
  presence: (client) => client.presence("room"),
  members: (client) => client.cluster.members(),
};

const SHORT_CALLS: Calls = {
  tryLock: (client) => client.tryLock("a"),
  redlock: (client) => new Redlock(client).acquire(["a"], 60_000, { retryCount: 0 }),
  rateLimiter: (client) => client.rateLimiter("a", { limit: 1, windowMs: 1_000 }).take(),
  cacheRead: (client) => keyvStore(client).get("a"),
  cacheWrite: (client) => keyvStore(client).set("a", "1"),
};

/** Returns the seconds after which each call ends. */
async function measure(client: Client, calls: Calls): Promise<Record<string, number>> {
  const startMs = standardClock.nowMs();
  const ends = Object.entries(calls).map(async ([name, call]) => {
    await codeOf(call(client));
    return [name, Math.round((standardClock.nowMs() - startMs) / 1_000)];
  });
  return Object.fromEntries(await Promise.all(ends));
}

const all = (calls: Calls, seconds: number) => Object.fromEntries(Object.keys(calls).map((name) => [name, seconds]));

/** Returns a client whose cluster has gone after its first call. */
async function connectAndKill(cluster: TestCluster, options: Parameters<TestCluster["connect"]>[0] = {}) {
  const client = await cluster.connect(options);
  await client.put("a", "0");
  cluster.kill("n1");
  await sleep(100); // `publish` resolves with 0 if it has sent its message over the broken connection.
  return client;
}

for (const [timeoutMs, programSeconds, shortSeconds] of [
  [undefined, 30, 5],
  [60_000, 60, 5],
  [2_000, 2, 2],
] as const) {
  test(`with a timeoutMs of ${timeoutMs}, calls fail after ${programSeconds} s, and short calls after ${shortSeconds} s`, async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const client = await connectAndKill(cluster, { timeoutMs });
    assert.equal(await measure(client, { ...PROGRAM_CALLS, ...SHORT_CALLS }), {
      ...all(PROGRAM_CALLS, programSeconds),
      ...all(SHORT_CALLS, shortSeconds),
    });
  });
}

test("the program's calls succeed if the cluster returns after 20 s", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await connectAndKill(cluster);
  const calls = Object.values(PROGRAM_CALLS).map((call) => codeOf(call(client)));
  await sleep(20_000);
  await cluster.restart("n1");
  assert.equal([...new Set(await Promise.all(calls))], ["resolved"]);
});

test("tryLock waits for as long as its own timeoutMs", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await connectAndKill(cluster);
  const lock = client.tryLock("a", { timeoutMs: 60_000 });
  await sleep(20_000);
  await cluster.restart("n1");
  assert.ok((await lock)?.isHeld);
});

test("a client that has never reached the cluster fails after 5 s, and its first calls wait longer once it has", async () => {
  collectWarningsStartingWith("");
  await using cluster = await testCluster();
  await using misdirected = await connect({ nodes: ["ws://127.0.0.1:1"] });
  assert.equal(await measure(misdirected, PROGRAM_CALLS), all(PROGRAM_CALLS, 5));
  cluster.kill("n1");
  cluster.kill("n2");
  await sleep(10_000);
  assert.equal(await measure(await cluster.connect(), PROGRAM_CALLS), all(PROGRAM_CALLS, 30));
});

test("a worker and an actor work although the timeoutMs of their client is too short for any call", async () => {
  const counter = defineActor({ name: "counter", state: () => ({ n: 0 }), methods: { add: ({ state }) => ++state.n } });
  await using cluster = await testCluster({ nodes: 1 });
  const hasty = await cluster.connect({ timeoutMs: 0, actors: [counter] });
  hasty.queue("mails").work(() => "sent");
  const mails = cluster.client.queue("mails");
  assert.is(await mails.result(await mails.push(1)), "sent");
  assert.is(await cluster.client.actor(counter, "a").add(), 1);
});

test("close does not wait for the timeout of open calls", async () => {
  collectWarningsStartingWith("");
  const counter = defineActor({ name: "counter", state: () => ({ n: 0 }), methods: { add: ({ state }) => ++state.n } });
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect({ actors: [counter] });
  await client.actor(counter, "a").add();
  await client.elect("a");
  await client.put("web", "a:80", { lease: await client.lease() });
  const worker = client.queue("mails").work(() => {});
  await sleep(1_000);
  cluster.kill("n1");
  const { publish: _, ...calls } = PROGRAM_CALLS; // `close` waits for published messages, up to `maxCloseMs`.
  void measure(client, calls);
  const seconds = await measure(client, { close: () => worker.close().then(() => client.close()) });
  assert.is(seconds["close"], 8, "the releases get `maxCloseMs`");
});

test.run();
