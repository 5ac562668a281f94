/** Queues with the schemas of zod. */

// @other-packages

import * as assert from "uvu/assert";
import { z } from "zod";
import { defineQueue } from "../../../src/client.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("queue: zod");

const messageOf = (call: Promise<unknown>): Promise<string> => call.then(String, (error) => error.message);

test("zod rejects wrong data with the path of the field, and gives workers its defaults and transforms", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const item = z.object({ link: z.url().transform((text) => new URL(text)), count: z.number().default(1) });
  const result = z.string().transform((text) => text.split(","));
  const queue = cluster.client.queue(defineQueue({ name: "orders", data: z.object({ items: z.array(item) }), result }));
  assert.match(await messageOf(queue.push({ items: [{ link: "a lamp" }] })), '"orders": items.0.link: Invalid URL');
  queue.work(({ data }) => data.items.map(({ link, count }) => `${link.pathname},${count}`).join());
  const data = { items: [{ link: "https://example.org/lamp", note: "zod strips this field" }] };
  const id = await queue.push(data);
  assert.equal([await queue.result(id), (await queue.getJob(id))?.data], [["/lamp", "1"], data]);
});

test("the error of a refinement that is asynchronous or throws names both causes, because zod hides which", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  for (const data of [z.string().refine(async () => true), z.string().refine((text) => JSON.parse(text))]) {
    const queue = cluster.client.queue(defineQueue({ name: "texts", data }));
    assert.match(await messageOf(queue.push("{")), /must be synchronous.*if a `refine` or a `transform` throws/);
  }
});

test.run();
