/** The real disk and the one in memory behave alike, and slow flushes do not block the event loop. */

import * as fs from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { directDisk, Flusher } from "../../src/os/disk/direct-disk.ts";
import { disk } from "../../src/os/disk/disk.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { suite } from "../support/suite.ts";
import { testDisk } from "./disk-contract.ts";

const root = await fs.mkdtemp(path.join(os.tmpdir(), "conclave-disk-"));
const real = suite("os: disk");
testDisk(real, disk, () => fs.mkdtemp(path.join(root, "folder-")));
real("only the owner can read the files and folders that are created", async () => {
  if (process.platform === "win32") return;
  const folder = path.join(root, "own", "data");
  await disk.makeFolder(folder);
  const file = await disk.open(path.join(folder, "file"), "create");
  await file.close();
  const modeOf = async (name: string): Promise<string> => ((await fs.stat(name)).mode & 0o777).toString(8);
  assert.equal([await modeOf(folder), await modeOf(path.join(folder, "file"))], ["700", "600"]);
});
real.run();

const direct = suite("os: direct disk");
testDisk(direct, directDisk, () => fs.mkdtemp(path.join(root, "folder-")));
direct.after(() => fs.rm(root, { recursive: true }));
direct.run();

const memory = suite("os: disk in memory");
const memoryDisk = new MemoryDisk();
let folders = 0;
testDisk(memory, memoryDisk, async () => {
  const folder = `root/folder-${folders++}`;
  await memoryDisk.makeFolder(folder);
  return folder;
});
memory.run();

const flushes = suite("os: flusher");

/** A disk whose flushes take a given time, 1 ms apart. Measures how long they block the main thread. */
function slowDisk() {
  let nowMs = 0;
  let blockedMs = 0;
  const flusher = new Flusher(() => nowMs);
  const flush = async (durationMs: number, loopDelayMs = 0, bytes = 100): Promise<void> => {
    const onMainThread = (): void => {
      nowMs += durationMs;
      blockedMs += durationMs;
    };
    const onThreadPool = async (): Promise<void> => {
      nowMs += durationMs + loopDelayMs;
    };
    await flusher.flush(bytes, onMainThread, onThreadPool);
    nowMs += 1;
  };
  return { flush, now: () => nowMs, blocked: () => blockedMs };
}

flushes("a fast disk is flushed on the main thread, except after large writes", async () => {
  const { flush, blocked } = slowDisk();
  for (let i = 0; i < 100; i++) await flush(0.25);
  assert.is(blocked(), 25);
  await flush(0.25, 0, 1_000_000);
  assert.is(blocked(), 25);
});

flushes("one long flush blocks the main thread once, and the next one is not tried there soon", async () => {
  const { flush, now, blocked } = slowDisk();
  await flush(200);
  while (now() < 10_000) await flush(200);
  assert.is(blocked(), 200);
  while (now() < 30_000) await flush(0.25);
  assert.ok(blocked() > 1_000, "the disk is fast again");
});

flushes("a disk that stays slow never blocks the main thread again after a long flush", async () => {
  const { flush, now, blocked } = slowDisk();
  while (now() < 1_000_000) await flush(100);
  assert.is(blocked(), 100);
});

flushes("a moderately slow disk blocks the main thread for about 1 % of the time", async () => {
  const { flush, now, blocked } = slowDisk();
  while (now() < 100_000) await flush(8);
  assert.ok(blocked() < 1_100, `${blocked()} ms`);
});

flushes("a busy event loop does not make a fast disk look slow", async () => {
  const { flush, now, blocked } = slowDisk();
  for (let i = 0; i < 20; i++) await flush(8);
  const before = blocked();
  while (now() < 3_000) await flush(0.25, 10);
  assert.ok(blocked() - before > 300, `${blocked() - before} ms`);
});

flushes.run();
