/** `saveBackup` and `restoreBackup` with clusters of real nodes in this process. */

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import type { Client, KeyValueEntry } from "../src/client.ts";
import { hasCode, realEnvironment, restoreBackup, saveBackup } from "../src/index.ts";
import { verifyBackup } from "../src/storage/index.ts";
import { type InProcessCluster, withNodes } from "./server/in-process.ts";
import { ASK } from "./server/requests.ts";
import { codeOf } from "./support/network.ts";
import { virtualSuite } from "./support/suite.ts";

const test = virtualSuite("backup: cluster");
const { disk } = realEnvironment;

const backupFile = ({ folder }: InProcessCluster): string => path.join(folder, "a.backup");

/** Returns all entries, and the revision of the store. */
async function readStore(client: Client): Promise<{ entries: KeyValueEntry[]; revision: number }> {
  const entries: KeyValueEntry[] = [];
  for (let after = ""; ; after = entries.at(-1)?.key ?? "") {
    const page = await client.list("", { limit: 1_000, after });
    entries.push(...page.entries);
    if (!page.more) return { entries, revision: page.revision };
  }
}

test("a backup taken under load contains a consistent state that is not older than the call, and restores into a new cluster", () =>
  withNodes(3, async (source) => {
    const [client, writer] = [await source.client(), await source.client()];
    for (let i = 0; i < 20; i++) await client.put(`large/${i}`, "x".repeat(100_000));
    let isWriting = true;
    // In a consistent state both keys have the same value, or the first is one ahead.
    const writing = (async () => {
      for (let i = 1; isWriting; i++) {
        await writer.put("first", String(i));
        await writer.put("second", String(i));
      }
    })();
    const { revision: before } = await client.put("before", "the call");
    const [leader, ...others] = [await source.leader(), ...source.ids];
    const follower = others.find((id) => id !== leader) ?? "";
    const saved = await saveBackup(client, backupFile(source));
    await saveBackup(client, `${backupFile(source)}.follower`, { node: follower });
    isWriting = false;
    await writing;
    const { revision: after } = await readStore(client);
    assert.is(saved.cluster, "test");
    assert.ok(saved.bytes > 2_000_000);

    for (const file of [backupFile(source), `${backupFile(source)}.follower`]) {
      await withNodes(3, async (target) => {
        const restorer = await target.client();
        await restoreBackup(restorer, file);
        const { entries, revision } = await readStore(restorer);
        assert.ok(revision >= before && revision <= after, `${before} <= ${revision} <= ${after}`);
        assert.is(Math.max(...entries.map((entry) => entry.revision)), revision, "the backup contains the last change");
        assert.is(new Set(entries.map((entry) => entry.revision)).size, entries.length);
        const found = new Map(entries.map(({ key, value }) => [key, value]));
        assert.is(found.get("before"), "the call");
        const [first, second] = [Number(found.get("first") ?? 0), Number(found.get("second") ?? 0)];
        assert.ok(first === second || first === second + 1, `${first} and ${second}`);
        for (let i = 0; i < 20; i++) assert.is(found.get(`large/${i}`), "x".repeat(100_000));
        // The revisions continue after those of the backup, also for watches.
        const watch = restorer.watch("", { fromRevision: revision });
        assert.is((await restorer.put("next", "1")).revision, revision + 1);
        const seen = [(await watch.next()).value, (await watch.next()).value];
        assert.equal(
          seen.map((change) => change?.revision),
          [revision, revision + 1],
        );
        await watch.return?.();
      });
    }
  }));

test("keys that were revoked before a backup are revoked in a cluster that restores it", async () => {
  const revoked: string[] = [];
  await withNodes(1, async (source) => {
    const client = await source.client();
    await client.cluster.revokeKey("JGBv0Yzi");
    await saveBackup(client, backupFile(source));
    await withNodes(1, async (target) => {
      const { cluster } = await target.client();
      const restore = cluster.restore.bind(cluster);
      await restoreBackup({ cluster: { restore, revokeKey: async (id) => void revoked.push(id) } }, backupFile(source));
    });
  });
  assert.equal(revoked, ["JGBv0Yzi"]);
});

test.virtual.slow(
  "every replica has the restored data, also one that was down during the restore, and after all nodes restart",
  () =>
    withNodes(
      3,
      async (cluster) => {
        const client = await cluster.client();
        for (let i = 0; i < 30; i++) await client.put(`k${i}`, "x".repeat(50_000));
        const expected = await readStore(client);
        await saveBackup(client, backupFile(cluster));
        await withNodes(
          3,
          async (target) => {
            const restorer = await target.client();
            const leader = await target.leader();
            const down = target.ids.find((id) => id !== leader) ?? "";
            await target.stop(down);
            await restoreBackup(restorer, backupFile(cluster));
            await target.start(down);
            for (const id of target.ids) {
              const { entries } = await restorer.list("", { node: id, limit: 1_000 });
              assert.equal(entries, expected.entries, id);
            }
            await Promise.all(target.ids.map((id) => target.stop(id)));
            await target.startAll();
            assert.equal(await readStore(await target.client()), expected);
          },
          { limits: { logBytesMax: 200_000, segmentBytesMax: 50_000, logCacheBytesMax: 50_000 } },
        );
      },
      { limits: { logBytesMax: 200_000, segmentBytesMax: 50_000 } },
    ),
);

test("restoreBackup rejects a cluster with data, unless `force` is set; then watches fail with COMPACTED", () =>
  withNodes(1, async (cluster) => {
    const client = await cluster.client();
    await client.put("a", "1");
    await saveBackup(client, backupFile(cluster));
    await client.put("b", "2");
    assert.is(await codeOf(restoreBackup(client, backupFile(cluster))), "NOT_EMPTY");
    assert.is((await client.get("b"))?.value, "2");
    const watch = client.watch("", { fromRevision: 3 });
    const next = codeOf(watch.next());
    await restoreBackup(client, backupFile(cluster), { force: true });
    assert.is(await next, "COMPACTED");
    assert.equal(
      (await readStore(client)).entries.map(({ key, revision }) => [key, revision]),
      [["a", 1]],
    );
  }));

test.real(
  "restoreBackup changes nothing if the file is damaged or truncated, and reports the file and the offset",
  () =>
    withNodes(1, async (cluster) => {
      const client = await cluster.client();
      await client.put("a", "x".repeat(300_000));
      const { bytes } = await saveBackup(client, backupFile(cluster));
      await client.delete("a");
      const intact = readFileSync(backupFile(cluster));
      const damagedFile = `${backupFile(cluster)}.bad`;
      for (const at of [0, 30, 100, 1_000, bytes - 1]) {
        const corrupted = new Uint8Array(intact);
        corrupted[at] = (corrupted[at] ?? 0) ^ 1;
        for (const content of [corrupted, intact.subarray(0, at)]) {
          writeFileSync(damagedFile, content);
          const error = await restoreBackup(client, damagedFile).catch((thrown: unknown) => thrown);
          if (!hasCode(error, "DATA_CORRUPT")) throw error;
          assert.is(error.details["file"], damagedFile);
          assert.ok(Number(error.details["offset"]) <= at, `${error.details["offset"]} for ${at}`);
        }
      }
      assert.equal((await readStore(client)).entries, []);
      assert.is((await verifyBackup(disk, backupFile(cluster))).bytes, bytes);
    }),
);

test.slow("if saveBackup is aborted, an existing file is unchanged, and no partial file remains", () =>
  withNodes(1, async (cluster) => {
    const client = await cluster.client();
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
  withNodes(
    1,
    async (cluster) => {
      const client = await cluster.client();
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
    },
    { limits: { logBytesMax: 200_000, segmentBytesMax: 50_000 } },
  ),
);

test("a node serves two backups at a time, and others wait until one of them is complete", () =>
  withNodes(1, async (cluster) => {
    const client = await cluster.client();
    await client.put("a", "x".repeat(1_000_000));
    const first = client.cluster.backup()[Symbol.asyncIterator]();
    const second = (await cluster.client()).cluster.backup()[Symbol.asyncIterator]();
    await Promise.all([first.next(), second.next()]);
    const other = cluster.ref(cluster.system(), "n1");
    assert.is(await codeOf(other.ask({ type: "take-snapshot" }, ASK)), "BUSY");
    const third = (await cluster.client()).cluster.backup()[Symbol.asyncIterator]().next();
    await first.return?.();
    assert.is((await third).done, false);
    await second.return?.();
  }));

test("a client cannot read a snapshot that it has not requested", () =>
  withNodes(1, async (cluster) => {
    const client = await cluster.client();
    await client.put("a", "1");
    await saveBackup(client, backupFile(cluster));
    const { snapshotIndex: index } = cluster.node("n1").status();
    assert.ok(index > 0);
    const node = cluster.ref(cluster.system(), "n1");
    assert.is(await codeOf(node.ask({ type: "read-snapshot", index, offset: 0 }, ASK)), "COMPACTED");
  }));

test.run();
