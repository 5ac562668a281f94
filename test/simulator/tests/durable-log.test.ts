/** The simulator's view of a disk is the same as that of a restarted node, also after log segments were deleted. */

// @node-only

import * as assert from "uvu/assert";
import { EMPTY_CONFIGURATION, encodeConfiguration } from "../../../src/raft/index.ts";
import { clusterSaltOf } from "../../../src/storage/identity.ts";
import { SnapshotStore, Wal } from "../../../src/storage/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { batch, batchOf, FOLDER, openLog, PlainLog, walOptions } from "../../storage/plain-log.ts";
import { suite } from "../../support/suite.ts";
import { DurableLog } from "../checkers/durable-log.ts";

const test = suite("simulation: durable log");

/** Opens a log with small segments, and observes its disk. */
async function openObserved(maxSegmentBytes: number) {
  const memory = new MemoryDisk([FOLDER]);
  const observed = new DurableLog({ cluster: "demo", onSnapshot: () => {}, onEntryLost: () => {} });
  const disk = observed.observe(memory);
  const wal = await Wal.open(disk, FOLDER, walOptions(maxSegmentBytes), new PlainLog());
  const saveSnapshot = async (index: number, term: number): Promise<void> => {
    const store = await SnapshotStore.open(disk, FOLDER, { salt: clusterSaltOf({ cluster: "demo" }) });
    const configuration = encodeConfiguration(EMPTY_CONFIGURATION);
    await store.write({ index, term, configuration }, [Uint8Array.of(1)]);
  };
  const countSegments = (): number => memory.paths().filter((path) => path.endsWith(".log")).length;
  return { memory, observed, wal, saveSnapshot, countSegments };
}

test("a log that was reset within a segment is complete after the older segments are deleted", async () => {
  const deletedCounts = new Set<number>();
  for (let maxSegmentBytes = 1; maxSegmentBytes < 600; maxSegmentBytes += 7) {
    const { memory, observed, wal, saveSnapshot, countSegments } = await openObserved(maxSegmentBytes);
    for (const index of [1, 2, 3, 4, 5]) await wal.append(batchOf(index));
    const before = countSegments();
    await saveSnapshot(10, 3);
    await wal.append(batch([], null, { index: 10, term: 3 }));
    await wal.append(batchOf(11, 3));
    await wal.append(batchOf(12, 3));
    await wal.compact(4);
    deletedCounts.add(before - countSegments());

    const { found } = await openLog(memory.crash());
    assert.equal([found.start, found.lastIndex], [10, 12], `${maxSegmentBytes}`);
    assert.is(observed.lastIndex, 12, `${maxSegmentBytes}`);
    assert.ok(observed.contains(11, 3) && observed.contains(12, 3), `${maxSegmentBytes}`);
    await wal.close();
  }
  assert.ok(deletedCounts.size > 1, "different numbers of segments were deleted");
});

test("a log whose last entries were replaced is complete after the older segments are deleted", async () => {
  const deletedCounts = new Set<number>();
  for (let maxSegmentBytes = 1; maxSegmentBytes < 600; maxSegmentBytes += 7) {
    const { memory, observed, wal, saveSnapshot, countSegments } = await openObserved(maxSegmentBytes);
    for (const index of [1, 2, 3, 4, 5]) await wal.append(batchOf(index, 1));
    for (const index of [4, 5, 6, 7]) await wal.append(batchOf(index, 2));
    const before = countSegments();
    await saveSnapshot(5, 2);
    await wal.compact(5);
    deletedCounts.add(before - countSegments());

    const { found } = await openLog(memory.crash());
    assert.is(found.lastIndex, 7, `${maxSegmentBytes}`);
    assert.is(observed.lastIndex, 7, `${maxSegmentBytes}`);
    assert.ok(observed.contains(6, 2) && observed.contains(7, 2), `${maxSegmentBytes}`);
    await wal.close();
  }
  assert.ok(deletedCounts.size > 1, "different numbers of segments were deleted");
});

test.run();
