/** Payload files: what snapshots write and list, what survives a crash, and when a file is deleted. */

import * as assert from "uvu/assert";
import { PayloadHandle } from "../../src/base/codec/payload.ts";
import { type SnapshotReceiver, SnapshotStore, totalBytesOf } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf, turns } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { FOLDER } from "./plain-log.ts";
import { CLUSTER_SALT, headerOf, text } from "./plain-snapshot.ts";

const test = suite("storage: payload files");

const BYTES = 300;
const RECORD_BYTES = BYTES + 8;

const contentOf = (id: number): Uint8Array => new Uint8Array(BYTES).fill(id);
/** Returns handles with the ids from `first` on. */
const payloadsOf = (first: number, length: number): PayloadHandle[] =>
  Array.from({ length }, (_, i) => new PayloadHandle(first + i, BYTES, contentOf(first + i)));
const filesOn = (disk: MemoryDisk): string[] => disk.paths().filter((path) => path.includes("payloads"));
const open = (disk: MemoryDisk, smallPayloadFileBytes = 1): Promise<SnapshotStore> =>
  SnapshotStore.open(disk, FOLDER, { salt: CLUSTER_SALT, smallPayloadFileBytes });

async function setUp(smallPayloadFileBytes?: number) {
  const disk = new MemoryDisk([FOLDER]);
  const store = await open(disk, smallPayloadFileBytes);
  /** Writes a snapshot, and deletes the others. */
  const save = async (index: number, payloads: readonly PayloadHandle[]) => {
    const info = await store.write(headerOf(index), [payloads, text("state")]);
    await store.keepOnly(new Set([index]));
    return info;
  };
  return { disk, store, save };
}

/** Starts from a disk as a node does, and returns the ids of the payloads that are intact. */
async function intactOn(disk: MemoryDisk): Promise<number[]> {
  const store = await open(disk);
  const payloads: PayloadHandle[] = [];
  if (store.latest === null) return [];
  await store.loadInto(
    {
      async restore(_, pieces) {
        for await (const piece of pieces) if (!(piece instanceof Uint8Array)) payloads.push(...piece);
      },
    },
    store.latest.index,
  );
  const contents = await store.payloads.read(payloads);
  return payloads
    .filter(({ id }, i) => contents[i] instanceof Uint8Array && contents[i].every((byte) => byte === id))
    .map(({ id }) => id);
}

/** Sends a snapshot in parts of one record, and stops after `maxParts`. Returns the number of bytes. */
async function send(from: SnapshotStore, receiver: SnapshotReceiver, maxParts = Number.POSITIVE_INFINITY) {
  const info = from.latest as NonNullable<SnapshotStore["latest"]>;
  let sentBytes = 0;
  for (let parts = 0; receiver.offset < totalBytesOf(info) && parts < maxParts; parts++) {
    const { bytes } = await from.readChunks(info.index, receiver.offset, RECORD_BYTES);
    await receiver.write(bytes);
    sentBytes += bytes.byteLength;
  }
  return sentBytes;
}

function receive(store: SnapshotStore, from: SnapshotStore): Promise<SnapshotReceiver> {
  const info = from.latest as NonNullable<SnapshotStore["latest"]>;
  return store.receive({ index: info.index, term: 1, bytes: totalBytesOf(info), id: "sender" });
}

test("a snapshot writes only the payloads that are in memory, and their handles then drop the bytes", async () => {
  const { disk, store, save } = await setUp();
  const payloads = payloadsOf(1, 3);
  await save(1, payloads);
  payloads.push(...payloadsOf(4, 2));
  const { files } = await save(2, payloads);
  assert.equal(
    files.map(({ bytes, liveBytes }) => [bytes / RECORD_BYTES, liveBytes / RECORD_BYTES]),
    [
      [2, 2],
      [3, 3],
    ],
  );
  assert.ok(payloads.every(({ home }) => typeof home === "string"));
  assert.equal(await store.payloads.read(payloads.toReversed()), [5, 4, 3, 2, 1].map(contentOf));
  assert.equal(await intactOn(disk.crash()), [1, 2, 3, 4, 5]);
});

test("a dead file is deleted, and the survivors of a file that is mostly dead are copied by the next snapshot", async () => {
  const { disk, store, save } = await setUp();
  const [first, second] = [payloadsOf(1, 4), payloadsOf(5, 4)];
  await save(1, first);
  await save(2, [...first, ...second]);
  await save(3, second.slice(3));
  assert.equal([filesOn(disk).length, store.payloads.gainBytes], [1, 2 * RECORD_BYTES]);
  await save(3, second.slice(3));
  assert.equal(
    filesOn(disk).map((path) => disk.bytesOf(path).byteLength),
    [RECORD_BYTES],
  );
  assert.equal(await intactOn(disk.crash()), [8]);
});

test("a snapshot splits its payloads into files with different names, even if all payloads are equal", async () => {
  const { disk, store, save } = await setUp();
  const payloads = Array.from({ length: 42 }, (_, id) => new PayloadHandle(id, BYTES, contentOf(1)));
  disk.freeBytes = 30 * RECORD_BYTES;
  assert.equal([await codeOf(save(1, payloads)), filesOn(disk)], ["DISK_FULL", []]);
  disk.freeBytes = Number.POSITIVE_INFINITY;
  await save(1, payloads);
  assert.is(filesOn(disk).length, 3);
  assert.equal(await store.payloads.read(payloads), Array(42).fill(contentOf(1)));
});

test("small files are merged, so that a slow producer does not leave a file for each snapshot", async () => {
  const { disk, save } = await setUp(100 * RECORD_BYTES);
  const payloads: PayloadHandle[] = [];
  for (let index = 1; index <= 30; index++) {
    payloads.push(...payloadsOf(index, 1));
    await save(index, payloads);
    assert.ok(filesOn(disk).length <= 2);
  }
  assert.is((await intactOn(disk)).length, 30);
});

test("a power failure during a snapshot or its compaction leaves the old payloads or the new ones", async () => {
  const { disk, save } = await setUp();
  const old = payloadsOf(1, 4);
  await save(1, old);
  await save(2, old.slice(3));
  const crashed: MemoryDisk[] = [];
  disk.onOperation = () => {
    for (let namesKept = 0; namesKept <= disk.unsyncedNames; namesKept++) crashed.push(disk.crash({ namesKept }));
  };
  await save(3, [...old.slice(3), ...payloadsOf(5, 1)]);
  const found = new Set<string>();
  for (const one of crashed) found.add((await intactOn(one)).join());
  assert.equal([...found], ["4", "4,5"]);
});

test("after a failed snapshot, the handles keep their bytes, and no file is left", async () => {
  for (const operation of ["write", "sync", "rename"] as const) {
    const { disk, store, save } = await setUp();
    const payloads = payloadsOf(1, 2);
    disk.failNext(operation, "ENOSPC");
    assert.is(await codeOf(save(1, payloads)), "DISK_FULL");
    await store.keepOnly(new Set());
    assert.equal([payloads.map(({ home }) => home), filesOn(disk)], [[1, 2].map(contentOf), []]);
    await save(2, payloads);
    assert.equal(await intactOn(disk.crash()), [1, 2]);
  }
});

test("a file stays while a read or an older snapshot needs it", async () => {
  const { disk, store, save } = await setUp();
  const payloads = payloadsOf(1, 1);
  await save(1, payloads);
  await store.write(headerOf(2), [text("state")]);
  await store.keepOnly(new Set([1, 2]));
  const gate = disk.hold("read");
  const reads = [store.payloads.read(payloads), store.payloads.read(payloads)];
  await turns();
  await store.keepOnly(new Set([2]));
  gate.release();
  assert.equal(await Promise.all(reads), [[contentOf(1)], [contentOf(1)]]);
  await store.keepOnly(new Set([2]));
  assert.equal(filesOn(disk), []);
});

test("the replicated state's files stay beside a newer snapshot that was received but not loaded", async () => {
  const [sender, own] = [await setUp(), await setUp()];
  await sender.save(9, payloadsOf(1, 3));
  const payloads = payloadsOf(1, 2);
  await own.save(1, payloads);
  const receiver = await receive(own.store, sender.store);
  await send(sender.store, receiver);
  await receiver.finish();
  await own.store.keepOnly(new Set([9]));
  assert.equal(await own.store.payloads.read(payloads), [1, 2].map(contentOf));
});

test("a slow deletion of a file that a crash has left does not hit the new file with the same name", async () => {
  const { disk, save } = await setUp();
  await save(1, payloadsOf(1, 2));
  disk.deleteFile(disk.paths().find((path) => path.endsWith(".snap")) as string);
  const store = await open(disk);
  const flush = disk.hold("sync");
  const writing = store.write(headerOf(1), [payloadsOf(1, 2), text("state")]);
  await flush.reached;
  const deletion = disk.hold("remove");
  const deleting = store.keepOnly(new Set([0]));
  await deletion.reached;
  flush.release();
  await turns();
  deletion.release();
  await Promise.all([writing, deleting]);
  assert.equal(await intactOn(disk), [1, 2]);
});

test("a transfer does not rely on a file that the node's own snapshot fails to name", async () => {
  const [sender, own] = [await setUp(), await setUp()];
  const payloads = payloadsOf(1, 2);
  await sender.save(1, payloads);
  await sender.save(9, payloads);
  const receiver = await receive(own.store, sender.store);
  const naming = own.disk.hold("rename");
  const writing = codeOf(own.save(1, payloadsOf(1, 2)));
  await naming.reached;
  const sending = send(sender.store, receiver);
  await turns();
  own.disk.failNext("rename", "ENOSPC");
  naming.release();
  assert.is(await writing, "DISK_FULL");
  await sending;
  await receiver.finish();
  assert.equal(await intactOn(own.disk.crash()), [1, 2]);
});

test("a node can write and receive snapshots of the same entry at once, and crash at any moment", async () => {
  const [sender, own] = [await setUp(), await setUp()];
  const payloads = payloadsOf(1, 2);
  await sender.save(1, payloads);
  await sender.save(9, payloads);
  const receiver = await receive(own.store, sender.store);
  await send(sender.store, receiver);
  const crashes: MemoryDisk[] = [];
  own.disk.onOperation = () => crashes.push(own.disk.crash({ namesKept: own.disk.unsyncedNames }));
  const flush = own.disk.hold("sync");
  const finishing = receiver.finish();
  await flush.reached;
  const writing = own.save(9, payloadsOf(1, 2));
  await turns();
  flush.release();
  await Promise.allSettled([finishing, writing]);
  const found = await Promise.all(crashes.map(intactOn));
  assert.equal([...new Set(found.map(String))], ["", "1,2"]);
});

test("a snapshot that is deleted during its last flush leaves no payload files", async () => {
  const { disk, store, save } = await setUp();
  await save(9, []);
  disk.delay = (operation) => {
    if (operation !== "syncFolder" || !disk.paths().some((path) => path.endsWith("5.snap"))) return null;
    return store.keepOnly(new Set([9]));
  };
  await store.write(headerOf(5), [payloadsOf(1, 2), text("state")]);
  await save(20, []);
  assert.equal(filesOn(disk), []);
});

test("whichever bit of a file flips, no wrong payload is read or sent, and the next snapshot keeps the others", async () => {
  for (let bit = 0; bit < 8 * 2 * RECORD_BYTES; bit += 29) {
    const { disk, store, save } = await setUp();
    const payloads = payloadsOf(1, 2);
    const { bytes } = await save(1, payloads);
    disk.flipBit(filesOn(disk)[0] as string, bit);
    const [position, byte] = [Math.floor(bit / 8 / RECORD_BYTES), Math.floor(bit / 8) % RECORD_BYTES];
    // A handle has its own copy of the record's header.
    const intact = [1, 2].filter((id) => byte < 8 || id !== position + 1);
    assert.equal(
      await store.payloads.read(payloads),
      [1, 2].map((id) => (intact.includes(id) ? contentOf(id) : null)),
    );
    assert.is(await codeOf(store.readChunks(1, bytes + position * RECORD_BYTES, 1e6)), "DATA_CORRUPT");
    assert.ok(store.payloads.needsRewrite);
    assert.is((await save(2, payloads)).missingPayloads, 2 - intact.length);
    assert.equal([await intactOn(disk), store.payloads.needsRewrite], [intact, false]);
  }
});

test("a read that fails once loses nothing, and a read that keeps failing does not count as damage", async () => {
  const { disk, store, save } = await setUp();
  const payloads = payloadsOf(1, 2);
  const { bytes } = await save(1, payloads);
  disk.failNext("read", "EIO");
  assert.equal([await store.payloads.read(payloads), store.payloads.needsRewrite], [[1, 2].map(contentOf), false]);
  disk.failNext("read", "EIO");
  assert.ok((await store.readChunks(1, bytes, 1e6)).done);
  const badSector = Object.assign(new Error("bad sector"), { code: "EIO" });
  disk.delay = (operation) => (operation === "read" ? Promise.reject(badSector) : null);
  assert.equal(await store.payloads.read(payloads), ["unreadable", "unreadable"]);
  assert.is(await codeOf(store.readChunks(1, bytes, 1e6)), "DISK_FAILED");
  assert.not(store.payloads.needsRewrite);
  disk.delay = () => null;
  await store.payloads.unreadable.retry();
  assert.equal(await store.payloads.read(payloads), [1, 2].map(contentOf));
});

test("a snapshot that can't read the file that it wants to replace keeps the file, and replaces it later", async () => {
  const { disk, store, save } = await setUp();
  const payloads = payloadsOf(1, 3);
  await save(1, payloads.slice(0, 2));
  disk.flipBit(filesOn(disk)[0] as string, 8 * 20);
  await store.payloads.read(payloads);
  disk.delay = (operation) => (operation === "read" ? Promise.reject(new Error("ESTALE")) : null);
  assert.equal([(await save(2, payloads)).missingPayloads, store.payloads.needsRewrite], [0, false]);
  disk.delay = () => null;
  assert.equal(await intactOn(disk), [2, 3]);
  await store.payloads.unreadable.retry();
  assert.ok(store.payloads.needsRewrite);
  assert.equal([(await save(3, payloads)).missingPayloads, await intactOn(disk)], [1, [2, 3]]);
});

test("an invalid offset from another process is not taken for damage", async () => {
  const { store, save } = await setUp();
  const info = await save(1, payloadsOf(1, 2));
  for (const offset of [info.bytes + 1, totalBytesOf(info)]) {
    assert.is(await codeOf(store.readChunks(1, offset, 1e6)), "INVALID_ARGUMENT");
  }
  assert.not(store.payloads.needsRewrite);
});

test("a missing file keeps the store from opening, and an empty file in its place gives up only its payloads", async () => {
  const { disk, save } = await setUp();
  const payloads = payloadsOf(1, 2);
  await save(1, payloads.slice(0, 1));
  await save(2, payloads);
  const path = filesOn(disk)[0] as string;
  await disk.remove(path);
  assert.match(await open(disk).then(String, String), /payloads-.* is missing\..*create an empty file/);
  disk.putFile(path, new Uint8Array(0));
  assert.equal(await intactOn(disk), [2]);
});

test("a transfer resumes after a restart, and a newer snapshot needs only the files that are new", async () => {
  const sender = await setUp();
  const payloads = payloadsOf(1, 10);
  const first = await sender.save(1, payloads);
  let disk = new MemoryDisk([FOLDER]);
  const sentBytes = await send(sender.store, await receive(await open(disk), sender.store), 6);
  const recordsSent = (sentBytes - first.bytes) / RECORD_BYTES;
  assert.ok(recordsSent > 0 && recordsSent < 10);
  disk = disk.kill();
  const store = await open(disk);
  await store.keepOnly(new Set([0]));
  const second = await sender.save(2, [...payloads, ...payloadsOf(11, 1)]);
  const receiver = await receive(store, sender.store);
  assert.is(await send(sender.store, receiver), second.bytes + (11 - recordsSent) * RECORD_BYTES);
  assert.equal(await receiver.finish(), second);
  assert.is((await intactOn(disk.crash())).length, 11);
});

/** Returns a sender with the payloads 1 to 20, and a node that has the even ones up to 12, and one that is deleted. */
async function setUpOverlap() {
  const [sender, own] = [await setUp(), await setUp()];
  const info = await sender.save(9, payloadsOf(1, 20));
  await own.save(1, [...payloadsOf(1, 12).filter(({ id }) => id % 2 === 0), ...payloadsOf(99, 1)]);
  return { sender: sender.store, own, info };
}

test("a node copies only the payloads that it lacks, although the sender has them in other files", async () => {
  for (const partBytes of [1, 3 * RECORD_BYTES, 1e6]) {
    const { sender, own, info } = await setUpOverlap();
    own.disk.freeBytes = 14 * RECORD_BYTES + 2 * info.bytes + 20;
    const receiver = await receive(own.store, sender);
    while (receiver.offset < totalBytesOf(info)) {
      await receiver.write((await sender.readChunks(9, receiver.offset, partBytes)).bytes);
    }
    await own.save(2, []); // The files that the transfer relies on have to stay.
    await receiver.finish();
    await own.store.keepOnly(new Set([9]));
    assert.is((await intactOn(own.disk.crash())).length, 20);
  }
});

test("a node copies the payloads of an own file that is damaged, and all if its own snapshot is damaged", async () => {
  for (const part of ["payloads", "snapshot"]) {
    const { sender, own } = await setUpOverlap();
    own.disk.flipBit(own.disk.paths().find((path) => path.includes(part)) ?? "", 8 * 100);
    await own.store.readChunks(1, own.store.latest?.bytes ?? 0, 1e6).catch(() => {}); // Finds a damaged payload.
    const receiver = await receive(own.store, sender);
    await send(sender, receiver);
    await receiver.finish();
    assert.is((await intactOn(own.disk.crash())).length, 20);
  }
});

test("a receiver rejects a damaged record, and does not finish without all files", async () => {
  const [sender, own] = [await setUp(), await setUp()];
  const info = await sender.save(1, payloadsOf(1, 2));
  const receiver = await receive(own.store, sender.store);
  await receiver.write((await sender.store.readChunks(1, 0, 1e6)).bytes);
  const { bytes } = await sender.store.readChunks(1, info.bytes, 1e6);
  assert.is(await codeOf(receiver.write(bytes.with(400, 77))), "DATA_CORRUPT");
  assert.equal([await codeOf(receiver.finish()), receiver.offset], ["DATA_CORRUPT", info.bytes]);
  await receiver.write(bytes);
  await receiver.finish();
  assert.equal(await intactOn(own.disk.crash()), [1, 2]);
});

test.run();
