/** Two processes use one log, because another program has deleted the lock of the first. */

import * as assert from "uvu/assert";
import { fenceDisk, Wal } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { batch, entry, FOLDER, linesOn, logOf, PlainLog, walOptions } from "./plain-log.ts";

const test = suite("storage: fenced disk");

async function lockAndOpen(disk: MemoryDisk): Promise<Wal> {
  const lock = await disk.lock(FOLDER);
  const options = { ...walOptions(1 << 20), mayHaveOtherWriter: !lock.hasSeenOwnerEnd };
  return Wal.open(fenceDisk(disk, lock, FOLDER), FOLDER, options, new PlainLog());
}

/** Resolves when the next operation of a kind has begun. Only that operation waits, until the result is called. */
const pauseNext = (disk: MemoryDisk, kind: string): Promise<() => void> =>
  new Promise((onPaused) => {
    const { delay } = disk;
    disk.delay = async (operation) => {
      if (operation !== kind) return;
      disk.delay = delay;
      await new Promise<void>((resume) => onPaused(resume));
    };
  });

test("a write that continues after a takeover is not acknowledged, and does not damage the log", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const [old, next] = [batch([entry(1, 1)]), batch([entry(2, 2, "of the second process")])];
  const first = await lockAndOpen(disk);
  await first.append(old);
  const paused = pauseNext(disk, "write");
  const late = codeOf(first.append(batch([entry(2, 1, "late")])));
  const resume = await paused;
  disk.deleteLock(FOLDER);
  await (await lockAndOpen(disk)).append(next);
  resume();

  assert.is(await late, "DATA_LOCKED");
  await first.close();
  assert.equal(await linesOn(disk.kill()), logOf([old, next]).lines());
});

test("a log that was not closed can be opened without space for a copy", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const large = batch([entry(1, 1, new Uint8Array(100_000))]);
  await (await lockAndOpen(disk)).append(large);
  disk.deleteLock(FOLDER);
  disk.freeBytes = 0;
  await (await lockAndOpen(disk)).close();
  assert.equal(await linesOn(disk), logOf([large]).lines());
});

test.run();
