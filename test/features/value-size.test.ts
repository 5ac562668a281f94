/** `maxValueBytes` is the one limit on the size of keys' values, messages, jobs, steps and loads. */

// @heavy

import * as assert from "uvu/assert";
import { messageOf } from "../../src/base/errors.ts";
import { MAX_VALUE_BYTES } from "../../src/base/limits.ts";
import { type Client, join } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { startSite } from "../gateway/site.ts";
import { codeOf } from "../os/code-of.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { collectWarnings } from "../support/warnings.ts";

const test = virtualSuite("maxValueBytes");

const LOW = 100_000;
const NAMES_OPTION = /The limit is 100000\. Raise the option `maxValueBytes`/;
/** Leaves space for the encoding. */
const LARGEST = MAX_VALUE_BYTES - 1_000;

const outcomeOf = (call: Promise<unknown>): Promise<string> => call.then(() => "accepted", messageOf);

/** Each function sends a string of the given length in one way. */
const WAYS: Readonly<Record<string, (client: Client, text: string) => Promise<unknown>>> = {
  put: (client, text) => client.put("a", text),
  publish: (client, text) => client.publish("a", text),
  push: (client, text) => client.queue("a").push(text),
  pushBulk: (client, text) => client.queue("a").pushBulk([{ data: 1 }, { data: text }]),
  child: (client, text) => client.queue("a").push(1, { children: [{ data: text }] }),
  updateData: async (client, text) => client.queue("a").updateData(await client.queue("a").push(1), text),
  send: async (client, text) => client.queue("a").send(await client.queue("a").push(1), "note", text),
  async result(client, text) {
    const queue = client.queue("results");
    await using _worker = queue.work(() => text, { onError() {} });
    assert.ok((await queue.result(await queue.push(1))) === text);
  },
  async step(client, text) {
    const queue = client.queue("steps");
    const { promise, resolve, reject } = Promise.withResolvers();
    await using _worker = queue.work(async (job) => resolve(await job.step("a", () => text)), { onError: reject });
    await queue.push(1);
    assert.ok((await promise) === text);
  },
};

for (const [way, send] of Object.entries(WAYS)) {
  for (const [who, nodeBytes, clientBytes] of [
    ["client", MAX_VALUE_BYTES, LOW],
    ["leader", LOW, MAX_VALUE_BYTES],
  ] as const) {
    test(`${way}: the ${who} rejects a value above its limit, and names the option`, async () => {
      collectWarnings("steps");
      await using cluster = await testCluster({ nodes: 1, maxValueBytes: nodeBytes });
      const client = await cluster.connect({ maxValueBytes: clientBytes });
      const outcome = await outcomeOf(send(client, "x".repeat(LOW + 1)));
      assert.match(outcome, NAMES_OPTION, outcome);
    });
  }
}

test.slow(
  "with the highest limit, all ways accept the largest value, and advise a reference for a larger one",
  async () => {
    collectWarnings("steps");
    await using cluster = await testCluster({ maxValueBytes: MAX_VALUE_BYTES });
    for (const [way, send] of Object.entries(WAYS)) {
      assert.is(await outcomeOf(send(cluster.client, "x".repeat(LARGEST))), "accepted", way);
      const outcome = await outcomeOf(send(cluster.client, "x".repeat(MAX_VALUE_BYTES + 1)));
      assert.match(`${way}: ${outcome}`, /`maxValueBytes` can be at most 3670016, so store the content elsewhere/);
    }
  },
);

test.slow(
  "the largest jobs with the largest results can be listed, also after a restart with the default limit",
  async () => {
    await using cluster = await testCluster({ nodes: 1, maxValueBytes: MAX_VALUE_BYTES });
    const queue = cluster.client.queue<string>("a");
    await using _worker = queue.work((job) => job.data);
    const lengths = [500_000, LARGEST, 500_000, LARGEST, 500_000];
    for (const length of lengths) await queue.result(await queue.push("x".repeat(length)));
    await cluster.restart("n1");
    const reader = await cluster.connect({ maxValueBytes: LOW });
    const jobs = await reader.queue<string>("a").getJobs({ state: "completed" });
    const listed = jobs.map((job) => [job.data?.length, `${job.result}`.length]);
    assert.equal(
      listed,
      lengths.map((length) => [length, length]),
    );
  },
);

test.slow("a page loads as much as the limit allows", async () => {
  const board = defineOpenActor({ name: "board", state: () => ({}), methods: { read: () => "x".repeat(LARGEST) } });
  for (const [maxValueBytes, expected] of [
    [undefined, /Raise the option `maxValueBytes`/],
    [MAX_VALUE_BYTES, /^accepted$/],
  ] as const) {
    await using site = await startSite([board], { maxValueBytes });
    const { browser } = await site.open();
    const opened = browser.actor<typeof board>("board", "a").subscribe(() => {}, { load: "read", onLoad() {} });
    assert.match(await outcomeOf(opened), expected);
  }
});

test("a low limit applies to short jobs, and not to the stored error of a step", async () => {
  collectWarnings("a");
  await using cluster = await testCluster({ nodes: 1, maxValueBytes: 100 });
  const queue = cluster.client.queue("a");
  assert.is(await codeOf(queue.push("x".repeat(101))), "TOO_LARGE");
  const fail = () => Promise.reject(new Error("x".repeat(1_000)));
  await using _worker = queue.work((job) => job.step("a", fail).catch(({ message }) => message.length));
  assert.is(await queue.result(await queue.push(1)), 1_000);
});

test("join and the configuration reject a limit above the ceiling", async () => {
  const maxValueBytes = MAX_VALUE_BYTES + 1;
  for (const options of [{ oneHost: true }, { discover: "a:1" }, { id: "a", peers: { a: "ws://a:1" }, dataDir: "a" }]) {
    assert.match(await outcomeOf(join({ ...options, maxValueBytes } as never)), /from 1 to 3670016/);
  }
  assert.match(await outcomeOf(testCluster({ config: { limits: { maxValueBytes } } })), /at most 3670016/);
});

test.run();
