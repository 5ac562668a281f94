/** `saveBackup` with clusters of real nodes in this process. */

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { saveBackup } from "../src/index.ts";
import { ASK } from "./server/requests.ts";
import { codeOf } from "./support/network.ts";
import { type Nodes, withNodes } from "./support/nodes.ts";
import { virtualSuite } from "./support/suite.ts";

const test = virtualSuite("backup: cluster");

const backupFile = ({ folder }: Nodes): string => path.join(folder, "a.backup");

test.slow("if saveBackup is aborted, an existing file is unchanged, and no partial file remains", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    await saveBackup(client, backupFile(cluster));
    const before = readFileSync(backupFile(cluster));
    const abort = new AbortController();
    const aborting = {
      backup: async function* () {
        for await (const part of client.cluster.backup({ signal: abort.signal })) {
          abort.abort();
          yield part;
        }
        await client.get("a", { signal: abort.signal });
      },
    };
    assert.is(await codeOf(saveBackup({ cluster: aborting }, backupFile(cluster))), "ABORTED");
    assert.equal(readFileSync(backupFile(cluster)), before);
    assert.equal(
      readdirSync(cluster.folder).filter((name) => name.includes("backup")),
      ["a.backup"],
    );
  }),
);

test.virtual.slow("a node keeps a snapshot while a client reads it as a backup, and deletes it afterwards", (host) =>
  withNodes({ nodes: 1, limits: { maxLogBytes: 200_000, maxSegmentBytes: 50_000 } }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    const snapshots = (): number => host.disk.paths().filter((name) => name.endsWith(".snap")).length;
    const fill = async (): Promise<void> => {
      for (let i = 0; i < 10; i++) await client.put("filler", "x".repeat(50_000));
    };
    for (let i = 0; i < 40; i++) await client.put(`k${i}`, "x".repeat(50_000));
    const parts = client.cluster.backup()[Symbol.asyncIterator]();
    let end = 0;
    for (let next = await parts.next(); next.done !== true; next = await parts.next()) {
      await fill();
      assert.is(next.value.offset, end);
      end += next.value.bytes.byteLength;
      if (end === next.value.total) assert.ok(snapshots() > 1, "the snapshot that the client reads, and a newer one");
    }
    while (snapshots() > 1) await fill();
  }),
);

test("a node serves two backups at a time, and others wait until one of them is complete", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "x".repeat(1_000_000));
    const first = client.cluster.backup()[Symbol.asyncIterator]();
    const second = (await cluster.connect()).cluster.backup()[Symbol.asyncIterator]();
    await Promise.all([first.next(), second.next()]);
    const other = cluster.ref(cluster.system(), "n1");
    assert.is(await codeOf(other.ask({ type: "take-snapshot" }, ASK)), "BUSY");
    const third = (await cluster.connect()).cluster.backup()[Symbol.asyncIterator]().next();
    await first.return?.();
    assert.is((await third).done, false);
    await second.return?.();
  }));

test("a client cannot read a snapshot that it has not requested", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    await saveBackup(client, backupFile(cluster));
    const { snapshotIndex: index } = cluster.server("n1").status();
    assert.ok(index > 0);
    const node = cluster.ref(cluster.system(), "n1");
    assert.is(await codeOf(node.ask({ type: "read-snapshot", index, offset: 0 }, ASK)), "COMPACTED");
  }));

test.run();
