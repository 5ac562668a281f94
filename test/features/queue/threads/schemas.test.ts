/** Jobs in threads use the schemas of their worker. They run in real time, because a thread has no other. */

// @heavy

import * as assert from "uvu/assert";
import * as v from "valibot";
import { defineQueue } from "../../../../src/client.ts";
import { testCluster } from "../../../../src/tools/testing/index.ts";
import { eventually } from "../../../support/network.ts";
import { suite } from "../../../support/suite.ts";
import { doubled, mails } from "./defined-job.ts";

const test = suite("queue: schemas in threads");

const MODULE = new URL("./defined-job.ts", import.meta.url);

test("a job in a thread gets the outputs of its data, its messages and its children, and its mistakes are rejected", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const result = v.union([doubled, v.array(v.unknown())]);
  const queue = cluster.client.queue(
    defineQueue({ name: "counts", data: doubled, result, messages: { count: doubled } }),
  );
  await using _mailer = cluster.client.queue(mails).work(() => 4);
  await using _worker = queue.work(MODULE);
  const id = await queue.push(1, { name: "workflow" });
  await queue.send(id, "count 1", 2);
  assert.equal(await queue.result(id), [2, 4, 6, 8, 20]);
  assert.is((await queue.getJob(id))?.data, 3);
  const errors = await queue.result(await queue.push(1, { name: "mistakes" }));
  assert.equal(
    errors.map((error) => /schema of the queue "(\w+)": Invalid type/.exec(error)?.[1]),
    ["counts", "counts", "mails"],
  );
});

test("an output that is much larger than its input reaches the thread", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const data = v.pipe(
    v.number(),
    v.transform((count) => "é".repeat(count)),
  );
  const queue = cluster.client.queue(defineQueue({ name: "texts", data }));
  await using _worker = queue.work(MODULE);
  assert.is(await queue.result(await queue.push(100_000, { name: "echo" })), "é".repeat(100_000));
});

test("an output that can't enter a thread fails a job without steps, and blocks a job with steps", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const plain = cluster.client.queue("links", { defaultJobOptions: { attempts: 1 } });
  const old = plain.work((job) => job.sleep("forever", Number.POSITIVE_INFINITY));
  await plain.push("https://example.org", { id: "sleeps", name: "sleep" });
  await eventually("the sleep", async () => (await plain.getJob("sleeps"))?.state === "delayed");
  await old.close();
  const data = v.pipe(
    v.string(),
    v.transform((text) => new URL(text)),
  );
  await using _worker = cluster.client.queue(defineQueue({ name: "links", data })).work(MODULE, { onError() {} });
  const id = await plain.push("https://example.org", { name: "echo" });
  assert.match(await plain.result(id).catch((error) => error.message), "the output of a schema must be a plain value");
  await plain.changeDelay("sleeps", { delayMs: 0 });
  await eventually("the block", async () => (await plain.getJob("sleeps"))?.waitingFor === "blocked");
});

test.run();
