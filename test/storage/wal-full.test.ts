/** On a full disk, appends wait for space, and then succeed in their order. */

// @slow

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import type { Wal } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { everyCrash } from "./crashes.ts";
import { batch, batchOf, entry, FOLDER, linesOn, logOf, ManualTimers, openLog, turn } from "./plain-log.ts";

const test = suite("storage: log on a full disk");
const FIRST = `${FOLDER}/wal-0000000001.log`;

interface TestLog {
  readonly disk: MemoryDisk;
  readonly wal: Wal;
  readonly clock: ManualTimers;
  /** The arguments of `onFull`. */
  readonly reports: boolean[];
  /** The indexes of the entries that were reported as durable. */
  readonly durable: number[];
  append(index: number): Promise<void>;
}

async function open(disk: MemoryDisk, maxSegmentBytes?: number): Promise<TestLog> {
  const clock = new ManualTimers();
  const reports: boolean[] = [];
  const durable: number[] = [];
  // Without reserved space, each write needs exactly its own size.
  const options = { reserveBytes: 0, clock, onFull: (isFull: boolean) => void reports.push(isFull) };
  const { wal } = await openLog(disk, maxSegmentBytes, options);
  const append = (index: number): Promise<void> => wal.append(batchOf(index)).then(() => void durable.push(index));
  return { disk, wal, clock, reports, durable, append };
}

/** Waits until the log has set a timer, or until all appends are settled. */
async function settled({ clock }: TestLog, appends: readonly Promise<unknown>[]): Promise<void> {
  let isOver = false;
  void Promise.allSettled(appends).then(() => {
    isOver = true;
  });
  while (!isOver && clock.delays.length === 0) await turn();
}

test("a write that fails at any byte is repeated, and reported only when it is durable", async () => {
  const frameBytes = 100;
  for (let freeBytes = 0; freeBytes < frameBytes; freeBytes += 3) {
    const disk = new MemoryDisk([FOLDER]);
    const log = await open(disk);
    await log.append(1);
    const end = disk.bytesOf(FIRST).byteLength;
    disk.freeBytes = freeBytes;
    const appends = [log.append(2), log.append(3)];
    await settled(log, appends);
    appends.push(log.append(4));
    for (let tries = 0; tries < 3; tries++) {
      assert.equal([log.reports, log.durable, log.clock.delays], [[true], [1], [500]]);
      assert.is(disk.bytesOf(FIRST).byteLength, end, "a partial write is truncated");
      assert.is(disk.freeBytes, freeBytes);
      log.clock.fire();
      await settled(log, appends);
    }
    for (const left of [...everyCrash(disk), disk.kill()]) {
      assert.equal(await linesOn(left), logOf([batchOf(1)]).lines());
    }
    disk.freeBytes = 10_000;
    log.clock.fire();
    await Promise.all(appends);
    assert.equal(
      [log.reports, log.durable],
      [
        [true, false],
        [1, 2, 3, 4],
      ],
    );
    assert.equal(await linesOn(disk.crash()), logOf([1, 2, 3, 4].map((index) => batchOf(index))).lines());
  }
});

for (const code of ["ENOSPC", "EDQUOT"] as const) {
  for (const operation of ["create", "write"] as const) {
    test(`a new segment is completed after ${code} in ${operation}, and a crash before that loses nothing`, async () => {
      const disk = new MemoryDisk([FOLDER]);
      const log = await open(disk, 1);
      await log.append(1);
      for (let tries = 1; tries <= 3; tries++) disk.failNext(operation, code, 20 * tries);
      const appends = [log.append(2)];
      for (let tries = 1; tries <= 3; tries++) {
        await settled(log, appends);
        assert.equal([log.reports, log.durable], [[true], [1]]);
        for (const left of [...everyCrash(disk), disk.kill()]) {
          assert.equal(await linesOn(left), logOf([batchOf(1)]).lines());
        }
        log.clock.fire();
      }
      await Promise.all(appends);
      assert.equal(
        [log.reports, log.durable],
        [
          [true, false],
          [1, 2],
        ],
      );
      assert.equal(await linesOn(disk.crash()), logOf([batchOf(1), batchOf(2)]).lines());
    });
  }
}

test("on a full disk, entries can be read, and segments deleted to free space", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const log = await open(disk, 1);
  for (const index of [1, 2, 3]) await log.append(index);
  disk.freeBytes = 0;
  const appends = [log.append(4)];
  await settled(log, appends);
  assert.is((await log.wal.read(1, 3, 1e6, () => 1)).length, 3);
  await log.wal.compact(2);
  log.clock.fire();
  await Promise.all(appends);
  assert.equal(log.reports, [true, false]);
});

test("no space is reserved on an almost full disk", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk, undefined, { reserveBytes: 1_000 });
  disk.freeBytes = 500;
  let appended = 0;
  const appends = [1, 2, 3].map((index) => wal.append(batchOf(index)).then(() => appended++));
  await Promise.all(appends);
  assert.is(appended, 3);
  const end = disk.bytesOf(FIRST).byteLength;
  assert.ok(disk.freeBytes > 200, `${disk.freeBytes} bytes are left`);
  disk.freeBytes = 5_000;
  await wal.append(batchOf(4));
  assert.ok(disk.bytesOf(FIRST).byteLength > end + 1_000);
  assert.is((await openLog(disk.crash())).found.lastIndex, 4);
});

test("another error while a write waits for space makes the log fail", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const log = await open(disk);
  disk.failNext("write", "ENOSPC", 5);
  disk.failNext("write", "EIO", 5);
  const appends = [codeOf(log.append(1))];
  await settled(log, appends);
  appends.push(codeOf(log.append(2)));
  log.clock.fire();
  assert.equal(await Promise.all(appends), ["DISK_FAILED", "DISK_FAILED"]);
  assert.is(await codeOf(log.append(3)), "DISK_FAILED");
  await log.wal.close();
});

test("close does not wait for space: waiting appends fail, and the log can be opened again", async () => {
  for (const maxSegmentBytes of [1 << 20, 1]) {
    const disk = new MemoryDisk([FOLDER]);
    const log = await open(disk, maxSegmentBytes);
    await log.append(1);
    disk.freeBytes = 30;
    const appends = [codeOf(log.append(2))];
    await settled(log, appends);
    appends.push(codeOf(log.append(3)));
    await log.wal.close();
    assert.equal(await Promise.all(appends), ["DISK_FULL", "DISK_FULL"]);
    assert.is(await codeOf(log.append(4)), "CLOSED");
    assert.equal(log.clock.delays, [], "the timer is cancelled");
    await log.wal.close();

    const again = await open(disk, maxSegmentBytes);
    assert.is(again.wal.tornBytes, 0);
    disk.freeBytes = 1000;
    await again.append(2);
    assert.equal(await linesOn(disk.crash()), logOf([batchOf(1), batchOf(2)]).lines());
  }
});

test("close closes the file of an unfinished segment", async () => {
  const disk = new MemoryDisk([FOLDER]);
  let openFiles = 0;
  const open = disk.open.bind(disk);
  disk.open = async (path, mode) => {
    const file = await open(path, mode);
    openFiles++;
    return { ...file, close: () => file.close().then(() => void openFiles--) };
  };
  const { wal } = await openLog(disk, 1);
  disk.freeBytes = 20;
  const failing = codeOf(wal.append(batchOf(1)));
  await turn();
  await wal.close();
  assert.is(await failing, "DISK_FULL");
  assert.is(openFiles, 0);
});

test("close does not wait for space if the disk becomes full during close", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const log = await open(disk);
  await log.append(1);
  disk.freeBytes = 5;
  const gate = disk.hold("write");
  const failing = codeOf(log.append(2));
  await gate.reached;
  const closing = log.wal.close();
  gate.release();
  await closing;
  assert.is(await failing, "DISK_FULL");
  assert.equal(await linesOn(disk), logOf([batchOf(1)]).lines());
});

test("a log is closed without its empty last frame if there is no space for it", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const log = await open(disk);
  await log.append(1);
  disk.freeBytes = 5;
  await log.wal.close();
  assert.equal(log.reports, []);
  const { wal } = await openLog(disk);
  assert.is(wal.tornBytes, 0);
});

test("a first start on a full disk fails with DISK_FULL, and a later one succeeds", async () => {
  for (const freeBytes of [0, 10]) {
    const disk = new MemoryDisk([FOLDER]);
    disk.freeBytes = freeBytes;
    assert.is(await codeOf(openLog(disk)), "DISK_FULL");
    assert.equal(await disk.list(FOLDER), []);
    disk.freeBytes = 1000;
    assert.equal(await linesOn(disk), logOf([]).lines());
  }
});

test("a restart needs no space, even if a segment is unfinished", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const log = await open(disk, 1);
  await log.append(1);
  disk.freeBytes = 20;
  void log.append(2).catch(() => {});
  await settled(log, [new Promise(() => {})]);
  const left = disk.kill();
  left.freeBytes = 0;
  assert.is(left.paths().length, 3);
  const again = await open(left, 1);
  assert.is(left.paths().length, 2);
  const appended = again.append(2);
  await settled(again, [appended]);
  left.freeBytes = 1000;
  again.clock.fire();
  await appended;
  assert.equal(await linesOn(left.crash()), logOf([batchOf(1), batchOf(2)]).lines());
});

test.random("all appends are durable in their order, however often the disk is full", async (runs) => {
  await fc.assert(
    fc.property(
      fc.array(fc.record({ size: fc.nat(300), freeBytes: fc.nat(500) }), { minLength: 1, maxLength: 20 }),
      fc.integer({ min: 1, max: 600 }),
      async (steps, maxSegmentBytes) => {
        const disk = new MemoryDisk([FOLDER]);
        const log = await open(disk, maxSegmentBytes);
        const order: number[] = [];
        const batches = steps.map(({ size }, i) => batch([entry(i + 1, 1, new Uint8Array(size).fill(i))]));
        const appends: Promise<void>[] = [];
        for (const [i, { freeBytes }] of steps.entries()) {
          disk.freeBytes = freeBytes;
          log.clock.fire();
          appends.push(...batches.slice(i, i + 1).map((one) => log.wal.append(one).then(() => void order.push(i))));
          await settled(log, appends);
          const { found } = await openLog(disk.crash());
          assert.ok(found.entries.length >= order.length, "reported entries are durable");
        }
        disk.freeBytes = Number.POSITIVE_INFINITY;
        log.clock.fire();
        await Promise.all(appends);
        assert.equal(order, [...steps.keys()]);
        assert.equal(await linesOn(disk.crash()), logOf(batches).lines());
      },
    ),
    { numRuns: runs(60) },
  );
});

test.run();
