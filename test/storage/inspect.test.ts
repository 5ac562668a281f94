/** An inspection reports what a start of the node would find, and changes nothing. */

// @heavy

import { mkdtemp, rm } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { PayloadHandle } from "../../src/base/codec/payload.ts";
import type { Disk } from "../../src/base/environment.ts";
import { hasCode } from "../../src/base/errors.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { EMPTY_CONFIGURATION, logIndex, term } from "../../src/raft/index.ts";
import { Recovery } from "../../src/server/recovery.ts";
import {
  IdentityFile,
  inspect,
  type SnapshotHeader,
  SnapshotStore,
  Wal,
  type WalBatch,
} from "../../src/storage/index.ts";
import { decodeSegmentHeader } from "../../src/storage/wal-format.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { batch, batchOf, entry, FOLDER, PlainLog, walOptions } from "./plain-log.ts";

const test = suite("storage: inspect");

const random = { next: () => 0.5, id: () => "incarnation" };
const BEGINNING = { index: logIndex(0), term: term(0), configuration: EMPTY_CONFIGURATION };
const identityOn = (disk: MemoryDisk): Promise<IdentityFile> =>
  IdentityFile.open({ disk, random }, FOLDER, "cluster", "n1", []);

async function startOn(disk: MemoryDisk, maxSegmentBytes = 1 << 20): Promise<{ wal: Wal; found: PlainLog }> {
  const found = new PlainLog();
  const { salt } = await identityOn(disk);
  return { wal: await Wal.open(disk, FOLDER, { ...walOptions(maxSegmentBytes), salt }, found), found };
}

/** Returns a disk that throws on every change. */
function readOnly(disk: Disk): Disk {
  const refuse = (): never => {
    throw new Error("it writes");
  };
  const changes = { makeFolder: refuse, rename: refuse, remove: refuse, syncFolder: refuse, lock: refuse };
  return {
    ...changes,
    list: (path) => disk.list(path),
    open: async (path, mode) => {
      if (mode !== "reading") refuse();
      return { ...(await disk.open(path, mode)), write: refuse, truncate: refuse, sync: refuse };
    },
  };
}

const look = (disk: MemoryDisk) => inspect(readOnly(disk), FOLDER);

/** Three entries of term 1, two of which are overwritten in term 3, and one entry of term 4. */
const BATCHES: readonly WalBatch[] = [
  batchOf(1),
  batch([entry(2, 1), entry(3, 1)]),
  batch([entry(2, 3), entry(3, 3)], { term: 3, votedFor: null, commitIndex: 1 }),
  batchOf(4, 4),
];

async function logOn(disk: MemoryDisk, maxSegmentBytes?: number): Promise<void> {
  const { wal } = await startOn(disk, maxSegmentBytes);
  for (const batch of BATCHES) await wal.append(batch);
  await wal.close();
}

test("inspect reports the valid entries by term, the last vote, and the content of each file", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk, 150);
  const { identity, terms, state, segments, tornBytes, damage } = await look(disk);
  assert.equal(identity, {
    cluster: "cluster",
    node: "n1",
    incarnation: "incarnation",
    clusterId: null,
    admitted: false,
    url: null,
    removed: false,
    newestSegment: 0,
  });
  assert.equal(terms, [
    { term: 1, first: 1, last: 1 },
    { term: 3, first: 2, last: 3 },
    { term: 4, first: 4, last: 4 },
  ]);
  assert.equal(state, { term: 4, votedFor: "node-1", commitIndex: 3 });
  assert.equal([tornBytes, damage], [0, null]);
  assert.ok(segments.length > 1);
  assert.equal(
    segments.map(({ file }) => file),
    disk.paths().flatMap((path) => (path.includes("wal-") ? [path.slice(FOLDER.length + 1)] : [])),
  );
  const [first] = segments;
  assert.equal([first?.frames?.[0], first?.entries?.[0], first?.terms], [1, 1, [1, 1]]);
});

test("inspect reports the directory of a node that has not written a log yet", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await identityOn(disk);
  const { segments, terms, state, tornBytes, damage } = await look(disk);
  assert.equal([segments, terms, state, tornBytes, damage], [[], [], null, 0, null]);
});

test("inspect reports the same damage as a start, whichever bit of the log is flipped", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk, 150);
  let damaged = 0;
  for (const path of disk.paths().filter((one) => one.includes("wal-"))) {
    for (let bit = 0; bit < disk.bytesOf(path).byteLength * 8; bit += 3) {
      const flipped = disk.crash();
      flipped.flipBit(path, bit);
      const { damage, tornBytes, terms } = await look(flipped);
      const started = await startOn(flipped, 150).catch((thrown: unknown) => thrown);
      if (hasCode(started, "DATA_CORRUPT")) {
        assert.equal(
          [`${FOLDER}/${damage?.file}`, damage?.offset],
          [started.details["file"], started.details["offset"]],
        );
        damaged++;
      } else {
        const { wal, found } = started as { wal: Wal; found: PlainLog };
        assert.equal([damage, tornBytes], [null, wal.tornBytes]);
        assert.is(terms.at(-1)?.last, found.entries.length);
      }
    }
  }
  assert.ok(damaged > 0);
});

test("inspect reports a torn write, and no damage, wherever a crash has cut the log", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk);
  for (const batch of BATCHES) await wal.append(batch);
  const path = `${FOLDER}/wal-0000000001.log`;
  const bytes = disk.bytesOf(path);
  const headerBytes = decodeSegmentHeader((await identityOn(disk)).salt, bytes)?.end ?? 0;
  assert.ok(headerBytes > 0);
  for (let length = 0; length < bytes.byteLength; length++) {
    const torn = disk.crash();
    torn.putFile(path, bytes.subarray(0, length));
    const { damage, tornBytes, terms } = await look(torn);
    const { wal: reopened, found } = await startOn(torn);
    assert.is(damage, null);
    assert.is(terms.at(-1)?.last ?? 0, found.entries.length, `${length} bytes are left`);
    if (length >= headerBytes) assert.is(tornBytes, reopened.tornBytes);
  }
});

test("inspect reports the name of a missing segment, and the content of the segments before it", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk, 1);
  await disk.remove(`${FOLDER}/wal-0000000003.log`);
  const { damage, segments } = await look(disk);
  assert.equal(damage, { file: "wal-0000000003.log", offset: 0, why: "the file is missing" });
  assert.is(segments.length, 2);
});

const headerOf = (index: number, term: number): SnapshotHeader => ({ index, term, configuration: new Uint8Array(3) });

async function snapshotsOn(disk: MemoryDisk): Promise<SnapshotStore> {
  const { clusterSalt } = await identityOn(disk);
  return SnapshotStore.open(disk, FOLDER, { salt: clusterSalt });
}

test("inspect reports no damage if the log starts after a snapshot", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk, 1);
  for (const one of BATCHES) await wal.append(one);
  const store = await snapshotsOn(disk);
  await store.write(headerOf(2, 3), [new Uint8Array(5), new Uint8Array(6)]);
  const { bytes } = await store.write(headerOf(3, 3), [new Uint8Array(5)]);
  await wal.compact(3);
  const { snapshots, base, terms, damage, state } = await look(disk);
  assert.equal(
    snapshots.map(({ index, term, pieces }) => [index, term, pieces]),
    [
      [2, 3, 2],
      [3, 3, 1],
    ],
  );
  assert.equal(snapshots[1], {
    file: "snapshot-0000000000000003.snap",
    index: 3,
    term: 3,
    bytes,
    pieces: 1,
    payloadFiles: [],
    missingPayloads: 0,
    damage: null,
  });
  assert.equal([base, terms, damage], [3, [{ term: 4, first: 4, last: 4 }], null]);
  assert.equal(state, { term: 4, votedFor: "node-1", commitIndex: 3 });
});

test("inspect reports any flipped bit of a snapshot, as damage of the node only if the snapshot is the newest one", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk);
  const store = await snapshotsOn(disk);
  for (const index of [1, 2]) await store.write(headerOf(index, 1), [new Uint8Array(20), new Uint8Array(3)]);
  for (const [i, path] of disk
    .paths()
    .filter((one) => one.endsWith(".snap"))
    .entries()) {
    for (let bit = 0; bit < disk.bytesOf(path).byteLength * 8; bit += 3) {
      const flipped = disk.crash();
      flipped.flipBit(path, bit);
      const { snapshots, damage } = await look(flipped);
      const { file, damage: found } = snapshots[i] ?? { file: "", damage: null };
      assert.is(`${FOLDER}/${file}`, path);
      assert.ok(found !== null && found.offset * 8 <= bit);
      assert.is(snapshots[1 - i]?.damage, null);
      assert.equal(damage, i === 1 ? { file, ...found } : null);
    }
  }
});

test("inspect reports a snapshot with the name of another one as damaged", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk);
  await (await snapshotsOn(disk)).write(headerOf(1, 1), []);
  await disk.rename(`${FOLDER}/snapshot-0000000000000001.snap`, `${FOLDER}/snapshot-0000000000000004.snap`);
  const file = "snapshot-0000000000000004.snap";
  assert.equal((await look(disk)).damage, { file, offset: 0, why: "this is the snapshot of entry 1" });
});

test("inspect reports a gap between the newest snapshot and the log, with the place that defines the start of the log", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk, 1);
  for (const one of BATCHES) await wal.append(one);
  await wal.append(batch([entry(9, 4)], null, { index: 8, term: 4 }));
  const store = await snapshotsOn(disk);
  const why = "the log starts after entry 8, but";
  const { damage } = await look(disk);
  assert.equal([damage?.file, damage?.why], ["wal-0000000006.log", `${why} there is no snapshot`]);
  assert.ok(damage !== null && damage.offset > 0, "the offset of the reset");
  await store.write(headerOf(7, 4), []);
  assert.is((await look(disk)).damage?.why, `${why} the newest snapshot ends at entry 7`);
  await store.write(headerOf(8, 4), []);
  assert.is((await look(disk)).damage, null);

  await wal.append(batchOf(10, 4));
  await wal.compact(9);
  assert.equal((await look(disk)).damage, {
    file: "wal-0000000007.log",
    offset: 0,
    why: "the log starts after entry 9, but the newest snapshot ends at entry 8",
  });
});

test("inspect reports an earlier start of the log if an entry has overwritten one from a deleted segment", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk, 1);
  for (const index of [1, 2, 3]) await wal.append(batchOf(index));
  await wal.append(batchOf(2, 2));
  await (await snapshotsOn(disk)).write(headerOf(3, 2), []);
  await wal.compact(3);
  await wal.append(batchOf(3, 2));
  const { base, terms, damage } = await look(disk);
  assert.equal([base, terms, damage], [1, [{ term: 2, first: 2, last: 3 }], null]);
});

test("inspect starts again if a running node deletes files during the inspection", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk, 1);
  for (const one of BATCHES) await wal.append(one);
  const store = await snapshotsOn(disk);
  await store.write(headerOf(1, 1), []);
  let opened = 0;
  const watched: Disk = {
    ...readOnly(disk),
    open: async (path, mode) => {
      if (path.endsWith("wal-0000000002.log") && opened++ === 0) {
        await store.write(headerOf(3, 3), []);
        await store.keepOnly(new Set([3]));
        await wal.compact(3);
      }
      return await disk.open(path, mode);
    },
  };
  const { base, damage, snapshots } = await inspect(watched, FOLDER);
  assert.equal([base, damage, snapshots.map(({ index }) => index)], [3, null, [3]]);
  const vanishing: Disk = { ...readOnly(disk), open: (path) => disk.open(path.replace("wal", "gone"), "reading") };
  assert.is(await codeOf(inspect(vanishing, FOLDER)), "DISK_FAILED");
});

test("inspect reports no gap if the log is compacted during the inspection", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await startOn(disk, 1);
  for (const one of BATCHES) await wal.append(one);
  const store = await snapshotsOn(disk);
  await store.write(headerOf(1, 1), []);
  const watched: Disk = {
    ...readOnly(disk),
    open: async (path, mode) => {
      if (path.endsWith(".snap") && store.latest?.index === 1) {
        await store.write(headerOf(3, 3), []);
        await wal.compact(3);
      }
      return await disk.open(path, mode);
    },
  };
  assert.is((await inspect(watched, FOLDER)).damage, null);
});

test("inspect reports the same damage as a start if the oldest segments are missing", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk, 1);
  for (const segment of [1, 2]) await disk.remove(`${FOLDER}/wal-000000000${segment}.log`);
  const { salt } = await identityOn(disk);
  const options = { ...walOptions(1), salt };
  const started = await Wal.open(disk, FOLDER, options, new Recovery(BEGINNING, 0)).catch((thrown) => thrown);
  if (!hasCode(started, "DATA_CORRUPT")) throw new Error("it starts");
  const { damage } = await look(disk);
  assert.equal([`${FOLDER}/${damage?.file}`, damage?.offset], [started.details["file"], started.details["offset"]]);
});

test("inspect reads a data directory on the real disk", async () => {
  const folder = await mkdtemp(path.join(os.tmpdir(), "conclave-inspect-"));
  const { salt } = await IdentityFile.open(realEnvironment, folder, "cluster", "n1", []);
  const wal = await Wal.open(realEnvironment.disk, folder, { ...walOptions(1), salt }, new PlainLog());
  for (const batch of BATCHES) await wal.append(batch);
  await wal.close();
  const { damage, terms } = await inspect(readOnly(realEnvironment.disk), folder);
  assert.equal([damage, terms.at(-1)], [null, { term: 4, first: 4, last: 4 }]);
  await rm(folder, { recursive: true });
});

test("inspect rejects a folder that belongs to no node, and one with a damaged identity", async () => {
  const disk = new MemoryDisk([FOLDER]);
  assert.is(await codeOf(look(disk)), "INVALID_ARGUMENT");
  await logOn(disk);
  await disk.remove(`${FOLDER}/identity.json`);
  assert.is(await codeOf(look(disk)), "DATA_CORRUPT");
  disk.putFile(`${FOLDER}/identity.json`, new Uint8Array([1]));
  assert.is(await codeOf(look(disk)), "DATA_CORRUPT");
});

test("inspect reports an error of the disk as DISK_FAILED", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk);
  disk.failNext("open", "EIO");
  assert.is(await codeOf(look(disk)), "DISK_FAILED");
});

test("inspect reports that the state of the node has diverged", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await logOn(disk);
  const store = await snapshotsOn(disk);
  await store.write(headerOf(3, 3), [new Uint8Array(5)]);
  assert.is((await look(disk)).divergedAt, null);
  await store.markDiverged(4);
  const { divergedAt, damage } = await look(disk);
  assert.equal([divergedAt, damage], [4, null]);
});

/** Writes two snapshots. The first has payload 1 in a file, and the second has payload 2 in another file. */
async function payloadsOn(disk: MemoryDisk): Promise<{ store: SnapshotStore; older: string; newer: string }> {
  const store = await SnapshotStore.open(disk, FOLDER, { salt: (await identityOn(disk)).clusterSalt });
  const write = async (index: number): Promise<string> => {
    const payload = new PayloadHandle(index, 300, new Uint8Array(300).fill(index));
    const { files } = await store.write({ index, term: 1, configuration: new Uint8Array(0) }, [[payload]]);
    return files[0]?.name ?? "";
  };
  return { store, older: await write(1), newer: await write(2) };
}

test("inspect checks the payload files of all snapshots, and reports its progress", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { older, newer } = await payloadsOn(disk);
  const progress: string[] = [];
  const found = await inspect(readOnly(disk), FOLDER, undefined, (bytes, total) => progress.push(`${bytes}/${total}`));
  assert.equal(found.payloadFiles, [
    { file: older, bytes: 308, liveBytes: 0, isMissing: false, damage: null },
    { file: newer, bytes: 308, liveBytes: 308, isMissing: false, damage: null },
  ]);
  assert.equal(progress, ["308/616", "616/616"]);
});

test("only a missing payload file of the newest snapshot is damage that keeps the node from starting", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { older, newer } = await payloadsOn(disk);
  const { clusterSalt: salt } = await identityOn(disk);
  const file = await disk.open(`${FOLDER}/${newer}`, "existing");
  await file.write(100, [Uint8Array.of(0)]);
  await file.close();
  await disk.remove(`${FOLDER}/${older}`);
  const { payloadFiles, damage } = await look(disk);
  assert.equal(
    [...payloadFiles.map((one) => one.damage?.why), damage],
    ["the file is missing", "the checksum of a payload does not match", null],
  );
  await SnapshotStore.open(disk, FOLDER, { salt });

  await disk.remove(`${FOLDER}/${newer}`);
  assert.equal((await look(disk)).damage, { file: newer, offset: 0, why: "the file is missing" });
  assert.is(await codeOf(SnapshotStore.open(disk, FOLDER, { salt })), "DATA_CORRUPT");
});

test("a payload file that a running node deletes together with its snapshot is not missing", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { store, newer } = await payloadsOn(disk);
  const running: Disk = {
    ...readOnly(disk),
    open: async (path, mode) => {
      if (path.includes("payloads-")) await store.keepOnly(new Set([2]));
      return disk.open(path, mode);
    },
  };
  const { payloadFiles } = await inspect(running, FOLDER);
  assert.equal(
    payloadFiles.map(({ file, damage }) => [file, damage]),
    [[newer, null]],
  );
});

test.run();
