/** Every file has a version. A file of a newer version is rejected with an error that names the version and the remedy. */

import { crc32 } from "node:zlib";
import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { encodeBackupHeader, IdentityFile, inspect, verifyBackup } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { suite } from "../support/suite.ts";
import { batchOf, FOLDER, openLog, SALT } from "./plain-log.ts";
import { CLUSTER_SALT, headerOf, openStore, piecesOf, snapshotPath } from "./plain-snapshot.ts";

const test = suite("storage: file versions");
const random = { next: () => 0.5, id: () => "incarnation" };
const openIdentity = (disk: MemoryDisk): Promise<IdentityFile> =>
  IdentityFile.open({ disk, random }, FOLDER, "cluster", "n1", []);

async function assertTooNew(promise: Promise<unknown>, file: string): Promise<void> {
  const error = await promise.catch((thrown: unknown) => thrown);
  if (!hasCode(error, "DATA_TOO_NEW")) throw new Error(`expected DATA_TOO_NEW, not ${error}`);
  assert.is(
    error.message,
    `${file} has format version 2, and this release of Conclave reads version 1. Use the release that has written it, or a ` +
      "newer one.",
  );
}

/** Sets the version in the header of a segment, which has its length at 12 and ends with its checksum. */
function asNewerSegment(segment: Uint8Array): Uint8Array {
  const bytes = segment.slice();
  const view = new DataView(bytes.buffer);
  view.setUint32(8, 2, true);
  const end = view.getUint32(12, true);
  view.setUint32(end - 4, crc32(bytes.subarray(0, end - 4), SALT), true);
  return bytes;
}

/** Sets the version in the first chunk of a snapshot or backup, which has its length at 4 and its content at 13. */
function asNewerChunk(file: Uint8Array, salt: number): Uint8Array {
  const bytes = file.slice();
  const view = new DataView(bytes.buffer);
  view.setUint32(13 + 8, 2, true);
  const content = bytes.subarray(13, 13 + view.getUint32(4, true));
  view.setUint32(0, crc32(content, crc32(bytes.subarray(4, 13), salt)), true);
  return bytes;
}

test("a log with a segment of a newer version is rejected, even if it holds only a header", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const path = `${FOLDER}/wal-0000000001.log`;
  const { wal } = await openLog(disk);
  const empty = disk.bytesOf(path);
  await wal.append(batchOf(1));
  for (const bytes of [empty, disk.bytesOf(path)]) {
    disk.putFile(path, asNewerSegment(bytes));
    await assertTooNew(openLog(disk), path);
  }
});

test("a snapshot of a newer version is rejected, even if a later snapshot has the current version", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const store = await openStore(disk);
  for (const index of [7, 8]) await store.write(headerOf(index), piecesOf(index));
  disk.putFile(snapshotPath(7), asNewerChunk(disk.bytesOf(snapshotPath(7)), CLUSTER_SALT));
  await assertTooNew(openStore(disk), snapshotPath(7));
});

test("a snapshot of a newer version that another node sends is rejected", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const store = await openStore(disk);
  const info = await store.write(headerOf(7), piecesOf(7));
  const bytes = asNewerChunk(disk.bytesOf(snapshotPath(7)), CLUSTER_SALT);
  const receiver = await (await openStore(new MemoryDisk([FOLDER]))).receive({ ...info, id: "n2" });
  await assertTooNew(receiver.write(bytes), "The received snapshot of entry 7");
});

test("a partially received snapshot of a newer version is requested again from the start", async () => {
  const sender = new MemoryDisk([FOLDER]);
  const info = await (await openStore(sender)).write(headerOf(7), piecesOf(7));
  const bytes = sender.bytesOf(snapshotPath(7));
  const disk = new MemoryDisk([FOLDER]);
  const receiver = await (await openStore(disk)).receive({ ...info, id: "n2" });
  await receiver.write(bytes);
  await receiver.close();
  disk.putFile(disk.paths()[0] ?? "", asNewerChunk(bytes, CLUSTER_SALT));
  assert.is((await (await openStore(disk)).receive({ ...info, id: "n2" })).offset, 0);
});

test("a backup of a newer version is rejected", async () => {
  const disk = new MemoryDisk([FOLDER]);
  disk.putFile(
    `${FOLDER}/a.backup`,
    asNewerChunk(encodeBackupHeader({ cluster: "demo", clusterId: "c1", savedAt: 0 }), 0),
  );
  await assertTooNew(verifyBackup(disk, `${FOLDER}/a.backup`), `${FOLDER}/a.backup`);
});

test("an identity of a newer version is rejected, whatever fields it has", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await openIdentity(disk);
  const path = `${FOLDER}/identity.json`;
  const { checksum: _, ...fields } = JSON.parse(new TextDecoder().decode(disk.bytesOf(path)));
  const newer = { ...fields, version: 2, zone: "b" };
  const values = Object.keys(newer)
    .sort()
    .map((name) => newer[name]);
  const content = JSON.stringify({ ...newer, checksum: crc32(JSON.stringify(values)) });
  disk.putFile(path, new TextEncoder().encode(content));
  await assertTooNew(openIdentity(disk), path);
  await assertTooNew(inspect(disk, FOLDER), path);
});

test.run();
