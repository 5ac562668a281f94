/** A node stops if another program deletes its files. */

import * as assert from "uvu/assert";
import { codeOf } from "../os/code-of.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("node: missing files");

test("no write is acknowledged after the data directories were deleted", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "1");
    await sleep(100);
    for (const id of cluster.ids) await cluster.wipe(id);

    assert.is(await codeOf(client.put("k", "2", { timeoutMs: 1_000 })), "UNKNOWN_OUTCOME");
    const errors = cluster.fatal.all.map(({ error }) => error);
    assert.is(errors.length, 3);
    for (const error of errors) assert.match(`${error.code} ${error.message}`, /^DATA_CORRUPT .*\.log is missing/);
  }));

for (const prefix of ["identity", "wal-", "snapshot-"]) {
  test(`an idle node stops within seconds after its first file ${prefix}* was deleted`, ({ disk }) =>
    withNodes({ nodes: 1, limits: { maxSegmentBytes: 4_096, maxLogBytes: 16_384 } }, async (cluster) => {
      await cluster.startServers();
      const client = await cluster.connect();
      for (let i = 0; i < 26; i++) await client.put("k", "x".repeat(1_000));
      await sleep(10_000);
      assert.equal(cluster.fatal.all, [], "the node itself deletes files too");
      const path = disk.paths().find((one) => one.includes(`/n1/${prefix}`)) ?? "";
      await disk.remove(path);
      await sleep(4_100);

      assert.is(cluster.fatal.all[0]?.error.code, "DATA_CORRUPT");
      assert.match(cluster.fatal.all[0]?.error.message ?? "", `${path} is missing`);
    }));
}

for (const call of ["put", "get"] as const) {
  test(`a node that has lost its lock serves no ${call}, and changes no file`, ({ disk }) =>
    withNodes({ nodes: 1 }, async (cluster) => {
      await cluster.startServers();
      const client = await cluster.connect();
      await client.put("k", "1");
      await sleep(100);
      const readAll = (): Uint8Array[] => disk.paths().map((path) => disk.bytesOf(path));
      const before = readAll();
      disk.deleteLock(`${cluster.folder}/n1`);

      const options = { timeoutMs: 500 };
      assert.is.not(
        await codeOf(call === "put" ? client.put("k", "2", options) : client.get("k", options)),
        "resolved",
      );
      assert.is(cluster.fatal.all[0]?.error.code, "DATA_LOCKED");
      await cluster.stop("n1");
      assert.equal(readAll(), before);
    }));
}

test("an idle node stops within seconds after its lock was deleted", ({ disk }) =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await sleep(10_000);
    disk.deleteLock(`${cluster.folder}/n1`);
    await sleep(2_100);
    assert.is(cluster.fatal.all[0]?.error.code, "DATA_LOCKED");
  }));

test.run();
