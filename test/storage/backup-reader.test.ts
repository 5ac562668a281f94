/** The content of a backup: the selected pieces of a snapshot, and only the records to which they refer. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { PayloadHandle, type SnapshotPiece } from "../../src/base/codec/payload.ts";
import { clusterSaltOf } from "../../src/storage/identity.ts";
import {
  type BackupReader,
  copyPayloadFiles,
  encodeBackupHeader,
  readBackup,
  SnapshotStore,
  totalBytesOf,
  verifyBackup,
} from "../../src/storage/index.ts";
import { recordBytesOf } from "../../src/storage/payload-format.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { suite } from "../support/suite.ts";
import { FOLDER } from "./plain-log.ts";
import { headerOf } from "./plain-snapshot.ts";

const test = suite("storage: backup reader");

const PATH = `${FOLDER}/a.backup`;
const ORIGIN = { cluster: "demo", clusterId: "c1", savedAt: 5 };
const COUNT = 40;

const contentOf = (id: number): Uint8Array => new Uint8Array(300 + id).fill(id);
/** Files have about 13 records. */
const open = (disk: MemoryDisk) =>
  SnapshotStore.open(disk, FOLDER, { salt: clusterSaltOf(ORIGIN), smallPayloadFileBytes: 1 });

/** Returns the backup of a snapshot whose files have all payloads, and whose selected pieces refer to `liveIds`. */
async function openBackup(liveIds: readonly number[], maxReadBytes: number): Promise<BackupReader> {
  const store = await open(new MemoryDisk([FOLDER]));
  const all = Array.from({ length: COUNT }, (_, id) => new PayloadHandle(id, 300 + id, contentOf(id)));
  const live = liveIds.flatMap((id) => all[id] ?? []);
  const info = await store.write(headerOf(7), [all, Uint8Array.of(0), live, new Uint8Array(600_000).fill(1)]);
  async function* selectPieces(pieces: AsyncIterable<SnapshotPiece>): AsyncGenerator<SnapshotPiece> {
    let count = 0;
    for await (const piece of pieces) if (++count > 2) yield piece;
  }
  const read = async (offset: number) => (await store.readChunks(7, offset, maxReadBytes)).bytes;
  return store.openBackup({ info, read, selectPieces });
}

/** Reads each part twice, as after a lost response. */
async function download(reader: BackupReader): Promise<Uint8Array> {
  const parts = [encodeBackupHeader(ORIGIN)];
  for (let offset = 0; offset < totalBytesOf(reader.info); offset += parts.at(-1)?.byteLength ?? 0) {
    const part = await reader.read(offset, 100_000);
    assert.ok(Buffer.from(part).equals(await reader.read(offset, 100_000)));
    parts.push(part);
  }
  return new Uint8Array(Buffer.concat(parts));
}

test.random(
  "a backup has each live payload once and no other, in whichever order and however often rows refer to them",
  (runs) => {
    const ids = fc.array(fc.nat(COUNT - 1), { maxLength: 2 * COUNT, size: "max" });
    const property = fc.property(ids, fc.constantFrom(1, 1_000, 100_000), async (liveIds, maxReadBytes) => {
      const disk = new MemoryDisk([FOLDER]);
      disk.putFile(PATH, await download(await openBackup(liveIds, maxReadBytes)));
      const backup = await verifyBackup(disk, PATH);
      const { payloads } = await open(disk);
      await copyPayloadFiles(disk, PATH, backup, payloads, () => {});
      const handles: PayloadHandle[] = [];
      for await (const piece of readBackup(disk, PATH, backup.files)) if (Array.isArray(piece)) handles.push(...piece);
      const contents = await payloads.read(handles);
      assert.equal(
        contents.map((content) => Buffer.from(content ?? "").toString("hex")),
        liveIds.map((id) => Buffer.from(contentOf(id)).toString("hex")),
      );
      const liveBytes = [...new Map(handles.map((one) => [one.id, recordBytesOf(one)])).values()];
      assert.is(
        totalBytesOf({ bytes: 0, files: backup.files }),
        liveBytes.reduce((sum, bytes) => sum + bytes, 0),
      );
    });
    const all = Array.from({ length: COUNT }, (_, id) => id);
    return fc.assert(property, {
      numRuns: runs(100),
      examples: [
        [[], 1],
        [all, 1_000],
        [all.toReversed(), 1],
      ],
    });
  },
);

test("two backups give a file the same name only if it has the same records", async () => {
  const namesOf = async (ids: readonly number[]) => (await openBackup(ids, 1)).info.files.map(({ name }) => name);
  assert.equal(await namesOf([0, 2]), await namesOf([2, 0, 2]));
  assert.not.equal(await namesOf([0, 2]), await namesOf([0, 1]));
});

test("a backup can be read again from its start", async () => {
  const reader = await openBackup([1, 2], 1);
  assert.ok(Buffer.from(await download(reader)).equals(await download(reader)));
});

test.run();
