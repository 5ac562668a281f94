/** The disk in memory loses and keeps what a real one may after a crash. */

import * as assert from "uvu/assert";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../../os/code-of.ts";
import { suite } from "../../support/suite.ts";

const test = suite("testing: memory disk");
const text = (value: string): Uint8Array => new TextEncoder().encode(value);
const contentOf = (disk: MemoryDisk, path: string): string => new TextDecoder().decode(disk.bytesOf(path));

async function withFile(content: string): Promise<{ disk: MemoryDisk; file: Awaited<ReturnType<MemoryDisk["open"]>> }> {
  const disk = new MemoryDisk(["d"]);
  const file = await disk.open("d/a", "create");
  await file.write(0, [text(content)]);
  await file.sync();
  await disk.syncFolder("d");
  return { disk, file };
}

test("synced writes survive a crash, and others as far as the test chooses", async () => {
  const { disk, file } = await withFile("old ");
  await file.write(4, [text("new")]);
  assert.is(disk.unsyncedBytes, 3);
  assert.is(contentOf(disk.crash(), "d/a"), "old ");
  assert.is(contentOf(disk.crash({ bytesKept: 2 }), "d/a"), "old ne");
  assert.is(contentOf(disk.crash({ bytesKept: 1, tail: "zeros" }), "d/a"), "old n\0\0");
  assert.equal([...disk.crash({ bytesKept: 2, tail: "garbage" }).bytesOf("d/a")].at(-1), 0xff ^ "w".charCodeAt(0));
  assert.is(contentOf(disk.kill(), "d/a"), "old new");
  assert.is(contentOf(disk.kill().crash(), "d/a"), "old ");
  await file.sync();
  assert.is(contentOf(disk.crash(), "d/a"), "old new");
});

test("a slow sync does not undo a later write that was synced before it ended", async () => {
  const { disk, file } = await withFile("0");
  await file.write(0, [text("1")]);
  const slow = Promise.withResolvers<void>();
  disk.delay = () => slow.promise;
  const first = file.sync();
  disk.delay = () => null;
  await file.write(0, [text("2")]);
  await file.sync();
  slow.resolve();
  await first;
  assert.is(contentOf(disk.crash(), "d/a"), "2");
});

test("a file that replaces another one frees its space", async () => {
  const { disk } = await withFile("0123456789");
  disk.freeBytes = 15;
  for (let i = 0; i < 5; i++) {
    await (await disk.open("d/new", "create")).write(0, [text("0123456789")]);
    await disk.rename("d/new", "d/a");
  }
  assert.is(disk.freeBytes, 15);
});

test("a synced file is lost if its folder was not synced", async () => {
  const disk = new MemoryDisk(["d"]);
  const file = await disk.open("d/a", "create");
  await file.write(0, [text("content")]);
  await file.sync();
  assert.equal(disk.crash().paths(), []);
  assert.is(contentOf(disk.crash({ namesKept: 1 }), "d/a"), "content");
  await disk.syncFolder("d");
  assert.is(contentOf(disk.crash(), "d/a"), "content");
});

test("a crash undoes a rename or removal if the folder was not synced", async () => {
  const { disk } = await withFile("content");
  await disk.rename("d/a", "d/b");
  assert.equal(disk.crash().paths(), ["d/a"]);
  await disk.syncFolder("d");
  assert.equal(disk.crash().paths(), ["d/b"]);
  await disk.remove("d/b");
  assert.equal(disk.crash().paths(), ["d/b"]);
});

test("a crash undoes an unsynced truncation, or not, as the test chooses", async () => {
  const { disk, file } = await withFile("content");
  await file.truncate(3);
  assert.is(contentOf(disk.crash(), "d/a"), "content");
  assert.is(contentOf(disk.crash({ bytesKept: 1 }), "d/a"), "con");
});

test("a sync after a failed one succeeds without writing the data of the failed one (cockroach#37102)", async () => {
  const { disk, file } = await withFile("old ");
  await file.write(4, [text("new")]);
  disk.failNext("sync", "EIO");
  assert.is(await codeOf(file.sync()), "EIO");
  assert.is(await codeOf(file.sync()), "resolved");
  assert.is(contentOf(disk.crash(), "d/a"), "old ");
});

test("a write may fail with ENOSPC after some of its bytes", async () => {
  const { disk, file } = await withFile("old ");
  disk.failNext("write", "ENOSPC", 2);
  assert.is(await codeOf(file.write(4, [text("new")])), "ENOSPC");
  assert.is(contentOf(disk.kill(), "d/a"), "old ne");
});

test("an almost full disk accepts as many bytes as fit", async () => {
  const { disk, file } = await withFile("old ");
  disk.freeBytes = 2;
  assert.is(await codeOf(file.write(0, [text("same")])), "resolved", "the file does not grow");
  assert.is(await codeOf(file.write(4, [text("new")])), "ENOSPC");
  assert.is(contentOf(disk.kill(), "d/a"), "samene");
  assert.is(disk.crash().freeBytes, 0);
  disk.freeBytes = 10;
  assert.is(await codeOf(file.write(6, [text("w")])), "resolved");
  assert.is(disk.freeBytes, 9);
});

test("truncating or removing a file frees its space", async () => {
  const { disk, file } = await withFile("content");
  disk.freeBytes = 0;
  await file.truncate(3);
  assert.is(disk.freeBytes, 4);
  await disk.remove("d/a");
  assert.is(disk.freeBytes, 7);
});

test("flipBit changes a file durably, even if it is open", async () => {
  const { disk, file } = await withFile("old ");
  disk.flipBit("d/a", 1);
  assert.is(new TextDecoder().decode(await file.read(0, 4)), "mld ");
  assert.is(contentOf(disk.crash(), "d/a"), "mld ");
  assert.equal(disk.durableBytesOf("d/a"), text("mld "));
  assert.is(disk.durableBytesOf("d/b"), null);
});

test("clearFaults cancels faults that have not occurred yet", async () => {
  const { disk, file } = await withFile("old ");
  disk.failNext("sync", "EIO");
  disk.clearFaults();
  assert.is(await codeOf(file.sync()), "resolved");
});

test("a sync covers only what was written before it started", async () => {
  const { disk, file } = await withFile("old ");
  await file.write(4, [text("A")]);
  const gate = disk.hold("sync");
  const synced = file.sync();
  await gate.reached;
  await file.write(5, [text("B")]);
  gate.release();
  await synced;
  assert.is(contentOf(disk.crash(), "d/a"), "old A");
});

test("a path that Windows has resolved names the same file as on other systems", async () => {
  const disk = new MemoryDisk();
  await disk.makeFolder("C:\\data\\n1");
  const file = await disk.open("C:\\data\\n1/a", "create");
  await file.sync("\\\\host\\share\\data\\n1\\a");
  await disk.rename("C:\\data\\n1/a", "C:\\data\\n1/b");
  assert.equal(disk.paths(), ["/data/n1/b"]);
});

test.run();
