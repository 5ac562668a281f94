/** A node waits while its process has no free file descriptors. */

// @heavy

import * as assert from "uvu/assert";
import type { Client } from "../../src/index.ts";
import { codeOf } from "../os/code-of.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("node: file descriptors");

const limits = { maxSegmentBytes: 4_096, maxLogBytes: 16_384, maxLogCacheBytes: 2_048 };

/** Writes enough for new segments and snapshots. */
async function write(client: Client): Promise<void> {
  for (let i = 0; i < 40; i++) await client.put("k", `${i} ${"x".repeat(1_000)}`, { timeoutMs: 60_000 });
}

test("writes wait while there are no free descriptors, and succeed afterwards", ({ disk }) =>
  withNodes({ nodes: 3, limits }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "first");
    const events = cluster.eventsOf(await cluster.leader());
    disk.hasFreeDescriptors = false;
    const written = write(client);
    await events.when("the lack of descriptors", ({ type }) => type === "too-many-open-files");
    await sleep(10_000);
    disk.hasFreeDescriptors = true;

    await written;
    await events.when("its end", ({ type }) => type === "can-open-files");
    assert.equal(cluster.fatal.all, []);
  }));

test("a node that waits for a descriptor can be closed, and starts again with all acknowledged writes", ({ disk }) =>
  withNodes({ nodes: 1, limits }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("first", "1");
    disk.hasFreeDescriptors = false;
    const written = write(client);
    await cluster.eventsOf("n1").when("the lack of descriptors", ({ type }) => type === "too-many-open-files");
    await cluster.stop("n1");
    assert.is(await codeOf(cluster.startServer("n1")), "DISK_FAILED", "a start does not wait");
    disk.hasFreeDescriptors = true;
    await cluster.startServer("n1");

    await written;
    assert.is((await client.get("first"))?.value, "1");
  }));

test.run();
