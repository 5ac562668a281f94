/** The format of backups: the name of the cluster, followed by a snapshot. */

import * as assert from "uvu/assert";
import { encodeBackupHeader, readBackup, verifyBackup } from "../../src/storage/backup-file.ts";
import { clusterSaltOf } from "../../src/storage/identity.ts";
import { SnapshotStore } from "../../src/storage/index.ts";
import { addChunk, ChunkKind, encodeHeader, INITIAL_PROGRESS } from "../../src/storage/snapshot-format.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { FOLDER } from "./plain-log.ts";
import { collect, damageOf, headerOf, piecesOf, snapshotPath } from "./plain-snapshot.ts";

const test = suite("storage: backup file");
const PATH = `${FOLDER}/a.backup`;

const headerFor = (cluster: string): Uint8Array => encodeBackupHeader({ cluster, clusterId: "c1", savedAt: 5 });

/** Writes the snapshot of a cluster, with a backup header before it. */
async function backupOn(disk: MemoryDisk, cluster: string, origin = cluster): Promise<Uint8Array> {
  const store = await SnapshotStore.open(disk, FOLDER, { salt: clusterSaltOf({ cluster }) });
  await store.write(headerOf(7), piecesOf(7, 5));
  const bytes = new Uint8Array(Buffer.concat([headerFor(origin), disk.bytesOf(snapshotPath(7))]));
  disk.putFile(PATH, bytes.slice());
  return bytes;
}

test("a backup returns its origin and all pieces, for any name", async () => {
  for (const cluster of ["demo", "", "ein Haufen Ärger", "x".repeat(255)]) {
    const disk = new MemoryDisk([FOLDER]);
    const { byteLength } = await backupOn(disk, cluster);
    const verified = await verifyBackup(disk, PATH);
    assert.equal([verified.cluster, verified.index, verified.pieces, verified.bytes], [cluster, 7, 5, byteLength]);
    assert.equal([verified.clusterId, verified.savedAt], ["c1", 5]);
    assert.equal(await collect(readBackup(disk, PATH)), piecesOf(7, 5));
  }
});

test("a flipped bit, missing bytes and extra bytes are reported with their offset in the file", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const bytes = await backupOn(disk, "demo");
  for (let at = 0; at < bytes.byteLength; at++) {
    const flipped = disk.crash();
    flipped.putFile(PATH, bytes.slice());
    flipped.flipBit(PATH, at * 8);
    for (const check of [verifyBackup(flipped, PATH), collect(readBackup(flipped, PATH))]) {
      const { file, offset } = await damageOf(check);
      assert.is(file, PATH);
      assert.ok(offset <= at && at - offset < 100, `${offset} for ${at}`);
    }
    const cut = disk.crash();
    cut.putFile(PATH, bytes.slice(0, at));
    const { offset } = await damageOf(verifyBackup(cut, PATH));
    assert.ok(offset <= at, `${offset} of ${at}`);
  }
  const longer = disk.crash();
  longer.putFile(PATH, Buffer.concat([bytes, Uint8Array.of(1)]));
  assert.is((await damageOf(verifyBackup(longer, PATH))).offset, bytes.byteLength);
});

test("a snapshot without a header, with the name of another cluster, or with two headers is rejected", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await backupOn(disk, "demo", "other");
  assert.is((await damageOf(verifyBackup(disk, PATH))).offset, headerFor("other").byteLength);
  assert.is((await damageOf(verifyBackup(disk, snapshotPath(7)))).offset, 0);
  disk.putFile(PATH, headerFor("demo"));
  assert.is((await damageOf(verifyBackup(disk, PATH))).offset, headerFor("demo").byteLength);
  for (const cluster of ["demo", ""]) {
    const other = new MemoryDisk([FOLDER]);
    const twice = Buffer.concat([headerFor(cluster), await backupOn(other, cluster)]);
    other.putFile(PATH, twice);
    assert.is((await damageOf(verifyBackup(other, PATH))).offset, headerFor(cluster).byteLength);
  }
  assert.is(await codeOf(verifyBackup(disk, `${FOLDER}/none`)), "INVALID_ARGUMENT");
});

test("the header of a backup is rejected within a snapshot", () => {
  const content = encodeHeader(headerOf(7));
  const begun = addChunk(INITIAL_PROGRESS, { number: 0, kind: ChunkKind.header, content, crc: 0 });
  assert.throws(() => addChunk(begun, { number: 1, kind: ChunkKind.backup, content, crc: 0 }), /header of a backup/);
});

test.run();
