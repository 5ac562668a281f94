/** Compaction deletes the oldest segments, but no entry that the snapshot does not cover, and neither term nor vote. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { Wal, type WalBatch } from "../../src/storage/index.ts";
import { decodeSegmentHeader, encodeSegmentHeader, type SegmentHeader } from "../../src/storage/wal-format.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { everyCrash } from "./crashes.ts";
import { batch, batchOf, entry, FOLDER, logOf, openLog, SALT, turn, walOptions } from "./plain-log.ts";

const test = suite("storage: compacted log");

const pathOf = (segment: number): string => `${FOLDER}/wal-${String(segment).padStart(10, "0")}.log`;
const oneTo = (last: number, term = 1): WalBatch[] => Array.from({ length: last }, (_, i) => batchOf(i + 1, term));

/** A log with a segment for every batch, the first of them in segment 2. */
async function logWith(batches: readonly WalBatch[], maxSegmentBytes = 1): Promise<{ disk: MemoryDisk; wal: Wal }> {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk, maxSegmentBytes);
  for (const one of batches) await wal.append(one);
  return { disk, wal };
}

test("compact deletes the segments whose entries are all covered, but never the newest one", async () => {
  const { disk, wal } = await logWith(oneTo(5));
  await wal.compact(3);
  assert.equal(disk.paths(), [pathOf(5), pathOf(6)]);
  await wal.compact(3);
  assert.equal(disk.paths(), [pathOf(5), pathOf(6)]);
  await wal.compact(100);
  assert.equal(disk.crash().paths(), [pathOf(6)]);
});

test("a compacted log opens with the entry before it, the term and the vote", async () => {
  for (let through = 0; through <= 5; through++) {
    const { disk, wal } = await logWith([batchOf(1), batchOf(2), batchOf(3, 2), batch([entry(4, 3)]), batchOf(5, 3)]);
    await wal.compact(through);
    await wal.close();
    const { wal: reopened, found } = await openLog(disk.crash(), 1);
    assert.is(found.start, Math.min(through, 4));
    assert.is(found.lastIndex, 5);
    assert.equal(found.last, { term: 3, votedFor: "node-1", commitIndex: 4 });
    await reopened.append(batchOf(6, 3));
  }
});

test("a compacted log reports the entry before it once, with its term", async () => {
  const { disk, wal } = await logWith([batchOf(1), batchOf(2, 7), batchOf(3, 8), batchOf(4, 8)]);
  await wal.compact(2);
  const bases: [number, number][] = [];
  const replay = {
    base: (...base: [number, number]) => void bases.push(base),
    reset: () => {},
    entry: () => {},
    state: () => {},
  };
  await Wal.open(disk, FOLDER, walOptions(), replay);
  assert.equal(bases, [[2, 7]]);
});

test("a segment is kept if its last entry, though overwritten later, is not covered", async () => {
  const { disk, wal } = await logWith([batchOf(1), batchOf(2), batchOf(3), batchOf(2, 2)]);
  await wal.compact(2);
  assert.equal(disk.paths(), [pathOf(4), pathOf(5)]);
  const { found } = await openLog(disk.crash());
  assert.equal(found.lines(), logOf([batchOf(1), batchOf(2, 2)]).lines(1));
});

test("a segment is not kept for entries that it has itself overwritten", async () => {
  const { disk, wal } = await logWith([
    batch([...[1, 2, 3].map((index) => entry(index, 1)), entry(2, 2)]),
    batchOf(3, 2),
  ]);
  await wal.compact(2);
  assert.equal(disk.paths(), [pathOf(3)]);
  const { found } = await openLog(disk.crash());
  assert.equal([found.start, found.lines()], [2, logOf([batchOf(1), batchOf(2, 2), batchOf(3, 2)]).lines(2)]);
});

test("an entry can overwrite one from a deleted segment", async () => {
  const { disk, wal } = await logWith([...oneTo(5), batchOf(3, 2)]);
  await wal.compact(5);
  await wal.append(batchOf(4, 2));
  const reopened = await openLog(disk.crash(), 1);
  assert.equal([reopened.found.start, reopened.found.lastIndex], [2, 4]);
  for (const log of [wal, reopened.wal]) {
    assert.equal(await log.read(3, 4, 1e6, () => 2), reopened.found.entries);
    assert.is(await codeOf(log.read(2, 4, 1e6, () => 1)), "COMPACTED");
  }
});

test("a reset discards all entries, and the log continues after it", async () => {
  for (const maxSegmentBytes of [1, 200, 1 << 20]) {
    const reset = batch([], { term: 3, votedFor: null, commitIndex: 10 }, { index: 10, term: 3 });
    const { disk, wal } = await logWith([...oneTo(3), reset, batchOf(11, 3), batchOf(12, 3)], maxSegmentBytes);
    for (const log of [wal, (await openLog(disk.crash(), maxSegmentBytes)).wal]) {
      assert.equal((await log.read(11, 12, 1e6, () => 3)).length, 2);
      for (const index of [1, 3, 10]) assert.is(await codeOf(log.read(index, 12, 1e6, () => 1)), "COMPACTED");
      assert.is(await codeOf(log.read(13, 13, 1e6, () => 3)), "DATA_CORRUPT");
    }
    const { found } = await openLog(disk.crash());
    assert.equal([found.start, found.lastIndex, found.last?.term], [10, 12, 3]);
  }
});

test("the segment of a reset is kept until the reset is covered", async () => {
  const { disk, wal } = await logWith([batchOf(1), batch([], null, { index: 10, term: 3 }), batchOf(11, 3)]);
  await wal.compact(9);
  assert.equal(disk.paths(), [pathOf(3), pathOf(4)]);
  await wal.compact(10);
  assert.equal(disk.paths(), [pathOf(4)]);
  const { found } = await openLog(disk.crash());
  assert.equal([found.start, found.lastIndex], [10, 11]);
});

test("after a crash, reset, entries and state of a batch are found together or not at all", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk);
  await wal.append(batchOf(1));
  const last = batch([entry(8, 4), entry(9, 4)], { term: 4, votedFor: null, commitIndex: 7 }, { index: 7, term: 3 });
  const gate = disk.hold("sync");
  void wal.append(last);
  await gate.reached;
  const found = new Set<string>();
  for (const left of everyCrash(disk)) {
    const { found: log } = await openLog(left);
    found.add(JSON.stringify([log.start, ...log.lines()]));
  }
  const whole = logOf([last]);
  assert.equal(
    [...found],
    [JSON.stringify([0, ...logOf([batchOf(1)]).lines()]), JSON.stringify([7, ...whole.lines()])],
  );
});

for (const operation of ["open", "read"] as const) {
  test(`reads that ${operation} a file during compaction return entries, or COMPACTED`, async () => {
    const { disk, wal } = await logWith(oneTo(30), 200);
    const gate = disk.hold(operation);
    const reads = Array.from({ length: 30 }, (_, i) =>
      wal
        .read(i + 1, 30, 1e6, () => 1)
        .then(
          (found) => found.map(({ index }) => index),
          (error) => error.code,
        ),
    );
    await gate.reached;
    await wal.compact(25);
    gate.release();
    const outcomes = await Promise.all(reads);
    const { start } = (await openLog(disk)).found;
    assert.ok(start > 10 && start <= 25);
    for (const [i, outcome] of outcomes.entries()) {
      const isGone = i < start && outcome === "COMPACTED";
      assert.ok(isGone || outcome[0] === i + 1, `entry ${i + 1}: ${outcome}`);
      if (i >= start) assert.is(outcome.length, 30 - i);
    }
    assert.is(outcomes.includes("COMPACTED"), operation === "open");
    assert.is(await codeOf(wal.read(1, 30, 1e6, () => 1)), "COMPACTED");
  });
}

test("a read returns nothing, or COMPACTED, if its first entry is discarded during the read", async () => {
  for (const [from, to, outcome] of [
    [2, 5, "COMPACTED"],
    [5, 5, "COMPACTED"],
    [8, 5, 0],
  ] as const) {
    const { disk, wal } = await logWith(oneTo(9));
    let terms: number | null = 1;
    const gate = disk.hold("read");
    const read = wal
      .read(from, 9, 1e6, () => terms)
      .then(
        (found) => found.length,
        (error) => error.code,
      );
    await gate.reached;
    terms = null;
    await wal.append(batch([], null, { index: to, term: 2 }));
    gate.release();
    assert.is(await read, outcome);
  }
});

for (const operation of ["remove", "syncFolder"] as const) {
  test(`the log stays usable after an error in ${operation}, and the next compaction completes the deletion`, async () => {
    const { disk, wal } = await logWith(oneTo(5));
    disk.failNext(operation, "EIO");
    assert.is(await codeOf(wal.compact(4)), "DISK_FAILED");
    await wal.append(batchOf(6));
    for (const left of everyCrash(disk)) {
      assert.equal((await openLog(left)).found.lines(4), logOf(oneTo(6)).lines(4));
    }
    await wal.compact(4);
    assert.equal(disk.crash().paths(), [pathOf(6), pathOf(7)]);
    await wal.close();
    assert.is(await codeOf(wal.compact(9)), "CLOSED");
  });
}

test("close waits for the deletion of one segment, and prevents further ones", async () => {
  const { disk, wal } = await logWith(oneTo(5));
  const gate = disk.hold("remove");
  const compacting = codeOf(wal.compact(5));
  await gate.reached;
  let isClosed = false;
  const closing = wal.close().then(() => {
    isClosed = true;
  });
  await turn();
  assert.not(isClosed);
  gate.release();
  await closing;
  assert.is(await compacting, "CLOSED");
  assert.is(disk.crash().paths()[0], pathOf(2));
  assert.equal((await openLog(disk)).found.lines(), logOf(oneTo(5)).lines());
});

test("the size of the log after an entry is exact to one frame or 64 KiB", async () => {
  const size = 10_000;
  const batches = Array.from({ length: 60 }, (_, i) => batch([entry(i + 1, 1, new Uint8Array(size))]));
  const { disk, wal } = await logWith(batches, 150_000);
  const onDisk = (): number => disk.paths().reduce((sum, path) => sum + disk.bytesOf(path).byteLength, 0);
  const isRight = (log: Wal): void => {
    assert.is(log.bytes, onDisk());
    for (let index = 20; index <= 60; index++) {
      const excess = log.bytesAfter(index) - (60 - index) * size;
      assert.ok(excess >= 0 && excess < 80_000, `${excess} bytes too many behind ${index}`);
    }
    assert.equal([log.bytesAfter(60), log.bytesAfter(99)], [0, 0]);
  };
  isRight(wal);
  const before = wal.bytes;
  await wal.compact(20);
  assert.ok(wal.bytes < before);
  isRight(wal);
  assert.is(wal.bytesAfter(1), wal.bytes, "the whole log comes after a deleted entry");
  isRight((await openLog(disk)).wal);
});

/** Replaces fields in the header of a segment. */
function rewrite(disk: MemoryDisk, segment: number, change: Partial<SegmentHeader>): void {
  const bytes = disk.bytesOf(pathOf(segment));
  const decoded = decodeSegmentHeader(SALT, bytes);
  if (decoded === null) throw new Error("there is no header");
  const header = encodeSegmentHeader(SALT, { ...decoded.header, ...change });
  disk.putFile(pathOf(segment), Buffer.concat([header, bytes.subarray(decoded.end)]));
}

test("a segment that does not continue the previous one is reported with its name", async () => {
  const state = { term: 1, votedFor: "node-1", commitIndex: 1 };
  for (const change of [
    { base: { index: 1, term: 1 } },
    { base: { index: 2, term: 2 } },
    { state: null },
    { state: { ...state, term: 2 } },
    { state: { ...state, votedFor: null } },
    { state: { ...state, commitIndex: 0 } },
    { firstFrame: 7 },
  ]) {
    const { disk } = await logWith(oneTo(4));
    const sound = disk.crash();
    rewrite(sound, 4, {});
    assert.is(await codeOf(openLog(sound)), "resolved");
    rewrite(disk, 4, change);
    const error = await openLog(disk).catch((thrown: unknown) => thrown);
    if (!hasCode(error, "DATA_CORRUPT")) throw new Error(`${JSON.stringify(change)} was not detected`);
    assert.equal([error.details["file"], error.details["offset"]], [pathOf(4), 0]);
  }
});

test("a torn header in the only segment is damage, since that segment holds the term and the vote", async () => {
  const { disk, wal } = await logWith(oneTo(4));
  await wal.compact(4);
  const [path = "", ...others] = disk.paths();
  assert.equal(others, []);
  const bytes = disk.bytesOf(path);
  for (const length of [0, 20, 60]) {
    disk.putFile(path, bytes.subarray(0, length));
    assert.is(await codeOf(openLog(disk)), "DATA_CORRUPT");
  }
});

type Step =
  | { readonly type: "append"; readonly back: number; readonly count: number; readonly state: boolean }
  | { readonly type: "reset"; readonly ahead: number; readonly count: number }
  | { readonly type: "snapshot"; readonly part: number }
  | { readonly type: "restart" };

const steps: fc.Arbitrary<Step[]> = fc.array(
  fc.oneof(
    {
      weight: 4,
      arbitrary: fc.record({
        type: fc.constant("append" as const),
        back: fc.oneof({ weight: 3, arbitrary: fc.constant(0) }, fc.nat(4)),
        count: fc.nat(3),
        state: fc.boolean(),
      }),
    },
    fc.record({ type: fc.constant("reset" as const), ahead: fc.nat(5), count: fc.nat(2) }),
    {
      weight: 2,
      arbitrary: fc.record({
        type: fc.constant("snapshot" as const),
        part: fc.double({ min: 0, max: 1, noNaN: true }),
      }),
    },
    fc.record({ type: fc.constant("restart" as const) }),
  ),
  { maxLength: 14 },
);

/** The disk after a crash, and the logs that may be on it: without and with the batch that was being written. */
interface CrashState {
  readonly disk: MemoryDisk;
  readonly snapshot: number;
  readonly logs: readonly (readonly string[])[];
}

test.random(
  "a crash at any moment loses no entry after the snapshot, no term and no vote, while segments are created and deleted",
  async (runs) => {
    await fc.assert(
      fc.property(steps, fc.integer({ min: 1, max: 400 }), async (all, maxSegmentBytes) => {
        let disk = new MemoryDisk([FOLDER]);
        let { wal } = await openLog(disk, maxSegmentBytes);
        const durable: WalBatch[] = [];
        let snapshot = 0;
        let term = 1;
        let next: WalBatch | null = null;
        const crashes: CrashState[] = [];
        const watch = (): void => {
          const batches = [durable, ...(next === null ? [] : [[...durable, next]])];
          const logs = batches.map((some) => logOf(some).lines(snapshot));
          // With all, half and none of the unsynced changes.
          const { unsyncedBytes, unsyncedNames } = disk;
          for (const namesKept of [0, 1, unsyncedNames]) {
            for (const bytesKept of [0, Math.floor(unsyncedBytes / 2), unsyncedBytes]) {
              crashes.push({ disk: disk.crash({ namesKept, bytesKept }), snapshot, logs });
            }
          }
        };
        const append = async (one: WalBatch): Promise<void> => {
          next = one;
          await wal.append(one);
          durable.push(one);
          next = null;
        };
        disk.onOperation = watch;
        for (const step of all) {
          const log = logOf(durable);
          if (step.type === "append") {
            // Entries in a snapshot are committed, and not overwritten.
            const first = Math.max(snapshot + 1, log.lastIndex + 1 - step.back);
            if (first <= log.lastIndex) term++;
            const entries = Array.from({ length: step.count }, (_, i) => entry(first + i, term));
            await append(batch(entries, step.state ? { term, votedFor: `node-${term}`, commitIndex: snapshot } : null));
          } else if (step.type === "reset") {
            // The snapshot from the leader is durable before the reset.
            snapshot = Math.max(snapshot, log.lastIndex) + step.ahead;
            const entries = Array.from({ length: step.count }, (_, i) => entry(snapshot + 1 + i, term));
            await append(batch(entries, { term, votedFor: null, commitIndex: snapshot }, { index: snapshot, term }));
          } else if (step.type === "snapshot") {
            snapshot = Math.max(snapshot, Math.floor(log.lastIndex * step.part));
            await wal.compact(snapshot);
          } else {
            await wal.close();
            disk = disk.crash();
            disk.onOperation = watch;
            const opened = await openLog(disk, maxSegmentBytes);
            wal = opened.wal;
            assert.equal(opened.found.lines(snapshot), log.lines(snapshot));
          }
          const now = logOf(durable).entriesAfter(snapshot);
          if (now.length > 0) {
            const read = await wal.read(snapshot + 1, snapshot + now.length, 1e6, logOf(durable).termAt);
            assert.equal(read, now);
          }
        }
        for (const crash of crashes) {
          const { found } = await openLog(crash.disk, maxSegmentBytes);
          assert.ok(found.start <= crash.snapshot, "there is no gap after the snapshot");
          const lines = String(found.lines(crash.snapshot));
          assert.ok(
            crash.logs.some((log) => String(log) === lines),
            `found ${lines}, not ${crash.logs.join(" or ")}`,
          );
        }
      }),
      { numRuns: runs(60) },
    );
  },
);

test.run();
