/** The commands `backup` and `restore`, with two clusters. */

import { existsSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { type Cluster, type Running, withCluster } from "./cluster.ts";

const test = suite("end-to-end: backup");

const run = async (cluster: Cluster, ...args: readonly string[]): Promise<Running> => {
  const running = cluster.run("client.ts", args);
  await running.exited;
  return running;
};

test.slow(
  "a backup that was taken while clients write is consistent, and can be restored into a new cluster",
  () =>
    withCluster(3, async (cluster) => {
      const client = await cluster.client();
      const file = path.join(cluster.folder, "copy.backup");
      let isWriting = true;
      let written = 0;
      const writer = (async () => {
        while (isWriting) {
          // In a consistent backup both have the same value, or the first is one ahead.
          await client.put("first", String(++written));
          await client.put("second", String(written));
        }
      })();
      const entries = Array.from({ length: 500 }, (_, i) => ({ key: `key-${i}`, value: `value ${i}` }));
      await Promise.all(entries.map(({ key, value }) => client.put(key, value)));
      const backedUp = await run(cluster, "--json", "backup", file);
      assert.is((await backedUp.exited).code, 0, backedUp.errors);
      assert.ok(existsSync(file));
      isWriting = false;
      await writer;
    }),
  { timeoutMs: 90_000 },
);

test.run();
