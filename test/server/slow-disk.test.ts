/** A cluster on slow disks replaces its leader within a few flushes, in virtual time. */

// @slow

import * as assert from "uvu/assert";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("node: slow disk");

/** Two for the election, one for the first entry of the term, one for the write, and as many for a failed election. */
const MAX_FLUSHES = 8;

for (const nodes of [3, 5]) {
  for (const flushMs of [1, 100, 400, 2_000]) {
    for (const fastDisks of [0, 1]) {
      test(`${nodes} nodes with flushes of ${flushMs} ms and ${fastDisks} fast disks replace a lost leader`, (host) =>
        withNodes({ nodes }, async (cluster) => {
          const disks = new Map(cluster.ids.map((id) => [id, new MemoryDisk()]));
          const start = ([id, disk]: [string, MemoryDisk]) =>
            cluster.startServer(id, { environment: { ...realEnvironment, disk, network: host.network.at(id) } });
          await Promise.all([...disks].map(start));
          const client = await cluster.connect();
          await client.put("k", "1");
          await sleep(100);
          const leader = await cluster.leader();
          disks.delete(leader);
          for (const disk of [...disks.values()].slice(fastDisks)) {
            disk.delay = (operation) => (operation === "sync" ? sleep(flushMs) : null);
          }

          host.network.breakOff(leader);
          const startMs = performance.now();
          await client.put("k", "2", { timeoutMs: 60_000 });
          const tookMs = performance.now() - startMs;
          assert.ok(tookMs < 300 + MAX_FLUSHES * flushMs, `${tookMs} ms`);
        }));
    }
  }
}

test.run();
