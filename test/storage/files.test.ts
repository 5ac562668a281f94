/** Files that are replaced atomically have the old content or the new one, whatever happens. */

import * as assert from "uvu/assert";
import { readFile, replaceFile, toDiskError } from "../../src/storage/files.ts";
import { type DiskOperation, MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { everyCrash } from "./crashes.ts";
import { FOLDER } from "./plain-log.ts";

const test = suite("storage: atomically replaced file");
const text = (value: string): Uint8Array => new TextEncoder().encode(value);
const replace = (disk: MemoryDisk, content: string): Promise<void> =>
  replaceFile(disk, `${FOLDER}/note`, text(content));
const contentOn = async (disk: MemoryDisk): Promise<string | null> => {
  if (!disk.paths().includes(`${FOLDER}/note`)) return null;
  return new TextDecoder().decode(await readFile(disk, `${FOLDER}/note`));
};

test("the new content survives a crash once the replacement is complete", async () => {
  const disk = new MemoryDisk([FOLDER]);
  for (const content of ["first", "", "third, and longer"]) {
    await replace(disk, content);
    assert.is(await contentOn(disk.crash()), content);
  }
  assert.equal(disk.paths(), [`${FOLDER}/note`]);
});

for (const [old, title] of [
  [null, "no file"],
  ["old", "the old content"],
] as const) {
  test(`a crash during the replacement leaves ${title} or the new content, and the file can be replaced again`, async () => {
    const disk = new MemoryDisk([FOLDER]);
    if (old !== null) await replace(disk, old);
    const left: MemoryDisk[] = [];
    disk.onOperation = () => void left.push(...everyCrash(disk));
    await replace(disk, "the new content");

    const found = new Set<string | null>();
    for (const crashed of left) {
      found.add(await contentOn(crashed));
      await replace(crashed, "the next content");
      assert.is(await contentOn(crashed.crash()), "the next content");
    }
    assert.equal(found, new Set([old, "the new content"]));
  });
}

test("an error of the disk is reported, and the file keeps its old content", async () => {
  const operations: DiskOperation[] = ["create", "write", "sync", "rename"];
  for (const operation of operations) {
    const disk = new MemoryDisk([FOLDER]);
    await replace(disk, "old");
    disk.failNext(operation, "ENOSPC", 1);
    assert.is(await codeOf(replace(disk, "new")), "ENOSPC");
    assert.is(await contentOn(disk), "old", operation);
    await replace(disk, "newer");
    assert.is(await contentOn(disk.crash()), "newer");
  }
});

test("errors for files of another user and for a read-only disk name the remedy", () => {
  const messageFor = (code: string): string => toDiskError(Object.assign(new Error(code), { code }), "No log").message;
  assert.match(messageFor("EACCES"), /^No log: EACCES\. .*"chown -R USER FOLDER"/);
  assert.match(messageFor("EROFS"), "Choose a folder that is writable");
  assert.is(messageFor("EIO"), "No log: EIO");
});

test.run();
