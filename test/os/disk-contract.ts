/** Tests that every implementation of `Disk` has to pass (see environment.ts). */

import * as assert from "uvu/assert";
import type { Disk } from "../../src/base/environment.ts";
import { IS_WINDOWS } from "../support/platform.ts";
import type { Suite } from "../support/suite.ts";
import { codeOf } from "./code-of.ts";

const bytes = (...values: number[]): Uint8Array => new Uint8Array(values);
const content = (read: Uint8Array): number[] => [...read];

/** Adds the tests that an append-only disk with one folder has to pass too. Each test needs an empty folder. */
export function testFiles(test: (name: string, body: (disk: Disk, folder: string) => Promise<void>) => void): void {
  test("written bytes can be read, also by another handle", async (disk, folder) => {
    const file = await disk.open(`${folder}/a`, "create");
    await file.write(0, [bytes(1, 2), bytes(3, 4)]);
    assert.equal(content(await file.read(1, 2)), [2, 3]);
    const other = await disk.open(`${folder}/a`, "existing");
    assert.equal(content(await other.read(0, 4)), [1, 2, 3, 4]);
    await other.close();
    await file.close();
  });

  test("creating a file that exists fails, and does not change it", async (disk, folder) => {
    const file = await disk.open(`${folder}/a`, "create");
    await file.write(0, [bytes(1)]);
    assert.is(await codeOf(disk.open(`${folder}/a`, "create")), "EEXIST");
    assert.equal(content(await file.read(0, 9)), [1]);
    await file.close();
  });

  test("opening, renaming or removing a missing file fails", async (disk, folder) => {
    assert.is(await codeOf(disk.open(`${folder}/a`, "existing")), "ENOENT");
    assert.is(await codeOf(disk.rename(`${folder}/a`, `${folder}/b`)), "ENOENT");
    assert.is(await codeOf(disk.remove(`${folder}/a`)), "ENOENT");
    assert.equal(await disk.list(folder), []);
  });

  test("a read returns fewer bytes only at the end of the file", async (disk, folder) => {
    const file = await disk.open(`${folder}/a`, "create");
    assert.is((await file.read(0, 10)).byteLength, 0);
    await file.write(0, [new Uint8Array(100_000).fill(7)]);
    assert.is((await file.read(0, 100_000)).byteLength, 100_000);
    assert.is((await file.read(99_990, 100)).byteLength, 10);
    assert.is((await file.read(100_000, 1)).byteLength, 0);
    assert.is((await file.read(200_000, 1)).byteLength, 0);
    assert.is((await file.read(5, 0)).byteLength, 0);
    await file.close();
  });

  test("names are listed in order, without removed files", async (disk, folder) => {
    for (const name of ["c", "a", "b", "D", "a10", "a9"])
      await (await disk.open(`${folder}/${name}`, "create")).close();
    await disk.remove(`${folder}/b`);
    assert.equal(await disk.list(folder), ["D", "a", "a10", "a9", "c"]);
  });

  test("a renamed file replaces another one", async (disk, folder) => {
    for (const [name, value] of [
      ["old", 1],
      ["new", 2],
    ] as const) {
      const file = await disk.open(`${folder}/${name}`, "create");
      await file.write(0, [bytes(value)]);
      await file.close();
    }
    await disk.rename(`${folder}/new`, `${folder}/old`);
    await disk.syncFolder(folder);
    assert.equal(await disk.list(folder), ["old"]);
    const file = await disk.open(`${folder}/old`, "existing");
    assert.equal(content(await file.read(0, 2)), [2]);
    await file.close();
  });

  test("a disk rejects truncations, and writes that are not at the end, only if it is append-only", async (disk, folder) => {
    const file = await disk.open(`${folder}/a`, "create");
    await file.write(0, [bytes(1, 2)]);
    for (const change of [() => file.truncate(2), () => file.write(1, [bytes(3)]), () => file.write(3, [bytes(4)])]) {
      assert.is(await codeOf(change()), disk.isAppendOnly ? "ENOTSUP" : "resolved");
    }
    await file.close();
  });
}

/** @param newFolder creates an empty folder */
export function testDisk(test: Suite, disk: Disk, newFolder: () => Promise<string>): void {
  testFiles((name, body) => test(name, async () => body(disk, await newFolder())));

  test("a sync fails if the file no longer has the expected path, because it was deleted, renamed or replaced", async () => {
    const folder = await newFolder();
    const path = `${folder}/a`;
    const replace = async (): Promise<void> => {
      await (await disk.open(`${folder}/new`, "create")).close();
      await disk.rename(`${folder}/new`, path);
    };
    // Windows replaces no file that is open, and may keep its name until it is closed.
    const losses = [...(IS_WINDOWS ? [] : [() => disk.remove(path), replace]), () => disk.rename(path, `${folder}/b`)];
    // Small and large writes are flushed on different threads.
    for (const size of [1, 100_000]) {
      for (const lose of losses) {
        const file = await disk.open(path, "create");
        await file.sync(path);
        await lose();
        await file.write(0, [new Uint8Array(size)]);
        assert.is(await codeOf(file.sync(path)), "ENOENT");
        await file.close();
        await disk.remove(path).catch(() => {});
      }
    }
  });

  test("a write replaces bytes, extends the file, and fills a gap with zeros", async () => {
    const file = await disk.open(`${await newFolder()}/a`, "create");
    await file.write(0, [bytes(1, 2, 3)]);
    await file.write(1, [bytes(9)]);
    await file.write(5, [bytes(8)]);
    assert.equal(content(await file.read(0, 10)), [1, 9, 3, 0, 0, 8]);
    assert.is(await file.size(), 6);
    await file.close();
  });

  test("a write accepts thousands of chunks, some of them empty", async () => {
    const file = await disk.open(`${await newFolder()}/a`, "create");
    const chunks = Array.from({ length: 3000 }, (_, i) => new Uint8Array(i % 5).fill(i % 251));
    await file.write(3, chunks);
    const expected = Buffer.concat(chunks);
    assert.ok(expected.equals(await file.read(3, expected.byteLength + 1)));
    await file.write(0, []);
    await file.write(0, [bytes()]);
    assert.is(await file.size(), 3 + expected.byteLength);
    await file.close();
  });

  test("truncated bytes do not reappear after a later write", async () => {
    const file = await disk.open(`${await newFolder()}/a`, "create");
    await file.write(0, [bytes(1, 2, 3, 4)]);
    await file.truncate(2);
    assert.is(await file.size(), 2);
    await file.write(3, [bytes(5)]);
    assert.equal(content(await file.read(0, 10)), [1, 2, 0, 5]);
    await file.sync();
    await file.close();
  });

  test("makeFolder creates missing parents, and does not change an existing folder", async () => {
    const folder = `${await newFolder()}/one/two/three`;
    await disk.makeFolder(folder);
    await (await disk.open(`${folder}/a`, "create")).close();
    await disk.makeFolder(folder);
    assert.equal(await disk.list(folder), ["a"]);
    assert.is(await codeOf(disk.open(`${folder}/missing/a`, "create")), "ENOENT");
    assert.is(await codeOf(disk.list(`${folder}/missing`)), "ENOENT");
  });

  test("writing to a closed file fails", async () => {
    const file = await disk.open(`${await newFolder()}/a`, "create");
    await file.close();
    assert.is.not(await codeOf(file.write(0, [bytes(1)])), "resolved");
    assert.is.not(await codeOf(file.sync()), "resolved");
  });

  test("a folder can be locked only once at a time", async () => {
    const folder = await newFolder();
    const lock = await disk.lock(folder);
    assert.is(await codeOf(disk.lock(folder)), "DATA_LOCKED");
    await lock.release();
    await (await disk.lock(folder)).release();
  });
}
