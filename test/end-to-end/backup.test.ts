/** The steps of the guide to save and restore a backup, with real processes. */

import { existsSync, renameSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { type Cluster, type Running, untilMembers, withCluster } from "./cluster.ts";

const test = suite("end-to-end: backup");

const run = async (cluster: Cluster, ...args: readonly string[]): Promise<Running> => {
  const running = cluster.run("client.ts", args);
  await running.exited;
  return running;
};

test.slow(
  "a backup that was taken while clients write is consistent, and can be restored after all nodes were lost",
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
      const lost = await client.put("key-0", "lost");

      await Promise.all(cluster.ids.map((id) => cluster.node(id).kill("SIGKILL")));
      renameSync(cluster.dataDir, `${cluster.dataDir}.old`);
      const restorer = await cluster.startNode("n2", ["--restore", file]);
      await Promise.all(["n1", "n3"].map((id) => cluster.startNode(id)));
      await restorer.line(({ type }) => type === "backup-restored");
      await untilMembers(client, (members) => members.filter(({ role }) => role === "voter").length === 3);

      const [first = 0, second = 0] = await Promise.all(
        ["first", "second"].map(async (key) => Number((await client.get(key))?.value)),
      );
      assert.ok(first >= 1 && [0, 1].includes(first - second), `the backup is inconsistent: ${first} and ${second}`);
      const found = await Promise.all(entries.map(async ({ key }) => ({ key, value: (await client.get(key))?.value })));
      assert.equal(found, entries);
      // The old client's session is gone, so its first write could end with `UNKNOWN_OUTCOME` if it had to be sent twice.
      const newClient = await cluster.client();
      assert.ok((await newClient.put("key-0", "new")).revision > lost.revision);
    }),
  { timeoutMs: 90_000 },
);

test.run();
