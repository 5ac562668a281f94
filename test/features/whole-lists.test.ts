/** A list without `limit` is complete, or throws. */

// @heavy

import * as assert from "uvu/assert";
import { createSecret } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("lists without a limit");

const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

test("a client and a page list up to 10,000 keys or 2 MiB, and need pages beyond that", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret() });
  const { client } = cluster;
  const accessToken = client.accessToken({ expiresInMs: 600_000, allow: { keys: ["small/", "large/"] } });
  const readers = [client, await cluster.connectBrowser({ accessToken })];
  await Promise.all(range(10_000).map((i) => client.put(`small/${i}`, "")));
  for (const reader of readers) assert.is((await reader.list("small/")).entries.length, 10_000);
  await client.put("small/x", "");
  for (const i of range(4)) await client.put(`large/${i}`, "x".repeat(800_000));
  for (const reader of readers) {
    for (const prefix of ["small/", "large/"]) {
      assert.is(await codeOf(reader.list(prefix)), "TOO_LARGE");
      assert.is((await reader.list(prefix, { limit: 2 })).more, true);
    }
  }
});

test("a queue lists up to 10,000 jobs and groups, and needs a limit beyond that", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("orders");
  await queue.pushBulk(range(10_000).map((i) => ({ data: i, group: i })));
  const lists = [
    (options: object) => queue.getJobs({ state: "waiting", ...options }),
    (options: object) => queue.getGroups(options),
  ];
  for (const list of lists) assert.is((await list({})).length, 10_000);
  await queue.push(1, { group: "x" });
  for (const list of lists) assert.is(await codeOf(list({})), "TOO_LARGE");
  for (const list of lists) assert.is((await list({ limit: Number.POSITIVE_INFINITY })).length, 10_001);
});

test.slow("a queue lists at most 64 MiB of jobs without a limit", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("photos");
  for (const _ of range(68)) await queue.push(new Uint8Array(1_000_000));
  assert.is(await codeOf(queue.getJobs({ state: "waiting" })), "TOO_LARGE");
  assert.is((await queue.getJobs({ state: "waiting", limit: 2 })).length, 2);
});

test.run();
