/** The snapshots of a node: each is complete or does not exist, whatever crash or error interrupts a change. */

// @heavy

import * as assert from "uvu/assert";
import type { SnapshotStore } from "../../src/storage/index.ts";
import { type DiskOperation, MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { turns } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { everyCrash } from "./crashes.ts";
import { FOLDER } from "./plain-log.ts";
import { collect, damageOf, headerOf, newestOn, openStore, piecesOf, snapshotPath } from "./plain-snapshot.ts";

const test = suite("storage: snapshot store");

const write = (store: SnapshotStore, index: number) => store.write(headerOf(index), piecesOf(index));

async function storeWith(...indices: readonly number[]): Promise<{ disk: MemoryDisk; store: SnapshotStore }> {
  const disk = new MemoryDisk([FOLDER]);
  const store = await openStore(disk);
  for (const index of indices) await write(store, index);
  return { disk, store };
}

const indexesOf = ({ all }: SnapshotStore): number[] => all.map(({ index }) => index);

test("the latest snapshot is the one with the highest index, not the one that was written last", async () => {
  const { disk, store } = await storeWith(9, 100, 12);
  for (const one of [store, await openStore(disk.crash())]) {
    assert.equal(indexesOf(one), [9, 12, 100]);
    assert.equal(
      [one.latest?.index, one.latest?.term, one.latest?.configuration],
      [100, 1, headerOf(100).configuration],
    );
    assert.equal(await collect(one.read(12)), piecesOf(12));
  }
});

test("a snapshot that is written again ends the reads of its old file, even if its flush fails", async () => {
  const { disk, store } = await storeWith(5);
  const gate = disk.hold("read");
  const reading = codeOf(store.readChunks(5, 0, 100));
  await gate.reached;
  disk.failNext("syncFolder", "EIO");
  assert.is(await codeOf(store.write(headerOf(5), [Uint8Array.of(1)])), "DISK_FAILED");
  gate.release();
  assert.is(await reading, "COMPACTED");
  assert.is(store.latest?.bytes, disk.bytesOf(snapshotPath(5)).byteLength);
});

test("a read does not return the new file of a snapshot before the store has learned of its rename", async () => {
  const { disk, store } = await storeWith(5);
  const rename = disk.rename.bind(disk);
  let reading: Promise<unknown> | undefined;
  disk.rename = async (from, to) => {
    await rename(from, to);
    reading = codeOf(store.readChunks(5, 0, 100));
    await turns(10);
  };
  await store.write(headerOf(5), [Uint8Array.of(1)]);
  assert.is(await reading, "COMPACTED");
});

test("an empty folder has no snapshots", async () => {
  const { store } = await storeWith();
  assert.equal([store.latest, store.all], [null, []]);
  assert.is(await codeOf(store.readChunks(1, 0, 100)), "COMPACTED");
});

test("a crash during a write leaves the old snapshot or the new one, and the next write succeeds", async () => {
  const { disk, store } = await storeWith(5);
  const left: MemoryDisk[] = [];
  disk.onOperation = () => void left.push(...everyCrash(disk), disk.kill());
  await write(store, 8);

  const found = new Set<number | undefined>();
  for (const crashed of left) {
    const newest = await newestOn(crashed);
    found.add(newest?.index);
    assert.equal(newest?.pieces, piecesOf(newest?.index ?? 0));
    assert.not(crashed.paths().some((path) => path.endsWith(".new")));
    assert.is(
      (await newestOn(crashed.crash()))?.index,
      newest?.index,
      "a snapshot that was found survives another crash",
    );
    await write(await openStore(crashed), 8);
    assert.is((await newestOn(crashed.crash()))?.index, 8);
  }
  assert.equal(found, new Set([5, 8]));
});

test("a snapshot of the same entry replaces the old one atomically", async () => {
  const { disk, store } = await storeWith(5);
  const left: MemoryDisk[] = [];
  disk.onOperation = () => void left.push(...everyCrash(disk));
  const info = await store.write(headerOf(5), piecesOf(6));
  assert.equal(store.all, [info]);
  for (const crashed of left) {
    const pieces = String((await newestOn(crashed))?.pieces);
    assert.ok([String(piecesOf(5)), String(piecesOf(6))].includes(pieces));
  }
  assert.equal((await newestOn(disk.crash()))?.pieces, piecesOf(6));
});

test("a snapshot survives a crash as soon as `write` has returned", async () => {
  const { disk } = await storeWith(5, 6);
  assert.is((await newestOn(disk.crash()))?.index, 6);
});

for (const [operation, code, expected] of [
  ["create", "ENOSPC", "DISK_FULL"],
  ["write", "ENOSPC", "DISK_FULL"],
  ["write", "EDQUOT", "DISK_FULL"],
  ["write", "EIO", "DISK_FAILED"],
  ["sync", "ENOSPC", "DISK_FULL"],
  ["sync", "EIO", "DISK_FAILED"],
  ["close", "EIO", "DISK_FAILED"],
  ["rename", "EIO", "DISK_FAILED"],
] as const) {
  test(`${code} in ${operation} is reported and leaves no file, and the next write succeeds`, async () => {
    const { disk, store } = await storeWith(5);
    const before = disk.paths();
    disk.failNext(operation, code, 20);
    assert.is(await codeOf(write(store, 8)), expected);
    assert.equal(disk.paths(), before);
    assert.equal(indexesOf(store), [5]);
    await write(store, 8);
    assert.is((await newestOn(disk.crash()))?.index, 8);
  });
}

test("a draft that could not be deleted after an error does not prevent the next write", async () => {
  const { disk, store } = await storeWith(5);
  disk.failNext("write", "EIO");
  const gate = disk.hold("write");
  const failing = codeOf(write(store, 8));
  await gate.reached;
  disk.failNext("remove", "EIO");
  gate.release();
  assert.is(await failing, "DISK_FAILED");
  assert.is(disk.paths().length, 2);
  await write(store, 8);
  assert.is((await newestOn(disk.crash()))?.index, 8);
});

test("a failed write releases its space on a full disk", async () => {
  const { disk, store } = await storeWith(5);
  disk.freeBytes = 300_000;
  const pieces = [new Uint8Array(200_000), new Uint8Array(200_000)];
  assert.is(await codeOf(store.write(headerOf(8), pieces)), "DISK_FULL");
  assert.is(disk.freeBytes, 300_000);
});

test("an error of the folder's flush is reported, and the old snapshot still exists", async () => {
  const { disk, store } = await storeWith(5);
  disk.failNext("syncFolder", "EIO");
  assert.is(await codeOf(write(store, 8)), "DISK_FAILED");
  for (const left of everyCrash(disk)) {
    const newest = await newestOn(left);
    assert.equal(newest?.pieces, piecesOf(newest?.index ?? 0));
  }
});

test("an error of the state machine is passed on unchanged, and leaves no file", async () => {
  const { disk, store } = await storeWith(5);
  const before = disk.paths();
  const failure = Object.assign(new Error("no piece"), { code: "ENOSPC" });
  function* pieces(): Generator<Uint8Array> {
    yield new Uint8Array(500_000);
    throw failure;
  }
  assert.is(await store.write(headerOf(8), pieces()).catch((error: unknown) => error), failure);
  assert.equal(disk.paths(), before);
});

test("the iterator of the state machine is closed if the write fails", async () => {
  const { disk, store } = await storeWith();
  let isClosed = false;
  function* pieces(): Generator<Uint8Array> {
    try {
      for (;;) yield new Uint8Array(300_000);
    } finally {
      isClosed = true;
    }
  }
  disk.failNext("write", "ENOSPC");
  assert.is(await codeOf(store.write(headerOf(8), pieces())), "DISK_FULL");
  assert.ok(isClosed);
});

test("keepOnly deletes other snapshots, and a crash during that leaves the kept ones", async () => {
  const { disk, store } = await storeWith(1, 2, 3, 4);
  const left: MemoryDisk[] = [];
  disk.onOperation = () => void left.push(...everyCrash(disk));
  await store.keepOnly(new Set([2, 4]));
  assert.equal(indexesOf(store), [2, 4]);
  assert.equal(disk.crash().paths(), [snapshotPath(2), snapshotPath(4)]);
  await store.keepOnly(new Set([4]));
  await store.keepOnly(new Set([4]));
  assert.equal(disk.crash().paths(), [snapshotPath(4)]);
  assert.is(await codeOf(collect((await openStore(disk)).read(4))), "resolved");
  assert.is(await codeOf(store.readChunks(2, 0, 100)), "COMPACTED");
  for (const crashed of left) assert.equal((await newestOn(crashed))?.pieces, piecesOf(4));
});

test("keepOnly keeps a snapshot that is newer than all given ones", async () => {
  const { disk, store } = await storeWith(1, 2, 3);
  await store.keepOnly(new Set([2]));
  assert.equal(indexesOf(store), [2, 3]);
  assert.equal(disk.crash().paths(), [snapshotPath(2), snapshotPath(3)]);
});

for (const operation of ["list", "remove", "syncFolder"] as const satisfies readonly DiskOperation[]) {
  test(`an error in ${operation} during a deletion is reported, and the next call completes it`, async () => {
    const { disk, store } = await storeWith(1, 2, 3);
    disk.failNext(operation, "EIO");
    assert.is(await codeOf(store.keepOnly(new Set([3]))), "DISK_FAILED");
    await store.keepOnly(new Set([3]));
    assert.equal(disk.crash().paths(), [snapshotPath(3)]);
  });
}

test("the store does not open if the newest snapshot is damaged at its start or end", async () => {
  const { disk } = await storeWith(3, 4);
  const bytes = disk.bytesOf(snapshotPath(4)).byteLength;
  for (const bit of [0, 100, 300, (bytes - 1) * 8, (bytes - 30) * 8]) {
    const damaged = disk.crash();
    damaged.flipBit(snapshotPath(4), bit);
    const { file, offset } = await damageOf(openStore(damaged));
    assert.equal([file, offset], [snapshotPath(4), bit < 400 ? 0 : bytes - 37]);
  }
});

test("damage in the middle of a snapshot is detected when it is read or sent", async () => {
  const { disk, store } = await storeWith(3, 4);
  disk.flipBit(snapshotPath(4), 80 * 8);
  assert.is((await openStore(disk)).latest?.index, 4);
  const { file, offset } = await damageOf(collect(store.read(4)));
  assert.is(file, snapshotPath(4));
  assert.equal(await damageOf(store.readChunks(4, offset, 1000)), { file, offset });
  assert.equal(
    await damageOf(store.readChunks(4, 7, 1000)),
    { file, offset },
    "also for an offset where no chunk starts",
  );
});

test("a damaged older snapshot is ignored, and deleted by the next keepOnly", async () => {
  const { disk } = await storeWith(3, 4);
  disk.flipBit(snapshotPath(3), 0);
  const store = await openStore(disk);
  assert.equal(indexesOf(store), [4]);
  await store.keepOnly(new Set([4]));
  assert.equal(disk.paths(), [snapshotPath(4)]);
});

test("a snapshot with the name of another one is rejected", async () => {
  const { disk } = await storeWith(3);
  disk.putFile(snapshotPath(4), disk.bytesOf(snapshotPath(3)));
  assert.equal(await damageOf(openStore(disk)), { file: snapshotPath(4), offset: 0 });
});

test("other files in the folder are not changed", async () => {
  const { disk } = await storeWith(3);
  for (const name of ["identity.json", "wal-0000000001.log", "snapshot-3.snap", "snapshot.new"]) {
    disk.putFile(`${FOLDER}/${name}`, new Uint8Array([1]));
  }
  const before = disk.paths();
  const store = await openStore(disk);
  await store.keepOnly(new Set([3]));
  assert.equal(disk.paths(), before);
});

test("an error of the disk is reported as DISK_FAILED, not as damage", async () => {
  for (const operation of ["syncFolder", "list", "open", "size", "read"] as const) {
    const { disk } = await storeWith(3);
    disk.failNext(operation, "EIO");
    assert.is(await codeOf(openStore(disk)), "DISK_FAILED", operation);
  }
});

test("snapshots that are marked as diverged can't be opened, also after a crash with a full disk", async () => {
  const { disk, store } = await storeWith(4, 5);
  disk.freeBytes = 0;
  await store.markDiverged(7);
  for (const left of [disk.crash(), disk.kill()]) assert.is(await codeOf(openStore(left)), "DIVERGED");
});

test("snapshots can be deleted by several calls at the same time", async () => {
  const { disk, store } = await storeWith(1, 2, 3);
  await Promise.all([store.keepOnly(new Set([3])), store.keepOnly(new Set([1, 3])), store.keepOnly(new Set([2, 3]))]);
  assert.equal(disk.crash().paths(), [snapshotPath(3)]);
});

test.run();
