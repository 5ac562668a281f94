/** A receiver keeps several parts of a snapshot in flight, and the sender serves them in order. */

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import { PartCursor, ReadAhead, type SnapshotPart } from "../../../src/transport/protocol/snapshot-parts.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("protocol: parts of snapshots");

const SNAPSHOT = Uint8Array.from({ length: 200 }, (_, i) => i);
const PART_BYTES = 4;

async function readAt(offset: number): Promise<SnapshotPart> {
  const [bytes, total] = [SNAPSHOT.subarray(offset, offset + PART_BYTES), SNAPSHOT.length];
  const next = offset + PART_BYTES < total ? offset + PART_BYTES : null;
  return { type: "chunks", bytes, next, total, fileBytes: total, source: "s" };
}

interface Settings {
  readonly tripMs?: number;
  readonly isNeeded?: (start: number, end: number) => boolean;
  /** Replaces the response to a request, which is given by its number. */
  readonly alter?: (part: SnapshotPart, number: number) => SnapshotPart | Promise<SnapshotPart>;
}

/** Copies the bytes that are needed, and checks them. */
async function copy({ tripMs = 80, isNeeded = () => true, alter = (part) => part }: Settings) {
  const cursor = new PartCursor();
  const seen = { offsets: [] as (number | null)[], open: 0, maxOpen: 0 };
  const request = async (offset: number | null): Promise<SnapshotPart> => {
    const number = seen.offsets.push(offset);
    seen.maxOpen = Math.max(seen.maxOpen, ++seen.open);
    const [part] = await Promise.all([cursor.read(offset, readAt), sleep(tripMs)]).finally(() => seen.open--);
    return alter(part, number);
  };
  const parts = new ReadAhead(standardClock, request, isNeeded);
  for (let offset = 0; offset < SNAPSHOT.length;) {
    const bytes = isNeeded(offset, offset + 1) ? (await parts.read(offset)).bytes : SNAPSHOT.slice(offset, offset + 1);
    assert.equal(bytes, SNAPSHOT.slice(offset, offset + bytes.length));
    offset += bytes.length;
  }
  return { ...seen, explicit: seen.offsets.filter((offset) => offset !== null) };
}

test("eight parts are in flight, and each part is requested once", async () => {
  const { offsets, explicit, maxOpen } = await copy({});
  assert.equal([offsets.length, explicit, maxOpen], [SNAPSHOT.length / PART_BYTES, [0], 8]);
});

test("if a part takes seconds, only one part is in flight", async () => {
  assert.is((await copy({ tripMs: 3_000 })).maxOpen, 1);
});

test("a part that is lost, or is not the next one, is requested again by its offset", async () => {
  for (const wrong of [() => Promise.reject(new Error("lost")), () => readAt(0), () => readAt(180)]) {
    const { explicit, maxOpen } = await copy({ alter: (part, number) => (number === 21 ? wrong() : part) });
    assert.equal([explicit, maxOpen], [[0, 20 * PART_BYTES], 8]);
  }
});

test("the parts in a long gap of bytes that are not needed are not requested", async () => {
  const { offsets, explicit } = await copy({ isNeeded: (start, end) => start < 80 || end > 160 });
  assert.equal([offsets.length, explicit], [120 / PART_BYTES, [0, 160]]);
});

test("after a short gap, the rest of a part that was requested ahead is used", async () => {
  const { explicit } = await copy({ isNeeded: (start, end) => start < 80 || end > 82 });
  assert.equal(explicit, [0]);
});

test("the sender reads one part at a time, and rejects more requests than a receiver sends", async () => {
  const cursor = new PartCursor();
  const started: number[] = [];
  const read = (offset: number | null) =>
    cursor.read(offset, (start) => sleep(10 * started.push(start)).then(() => readAt(start)));
  const parts = [0, ...Array(8).fill(null)].map(read);
  assert.throws(() => read(null), /Too many parts/);
  await sleep(5);
  assert.equal(started, [0]);
  assert.is((await Promise.all(parts)).at(-1)?.next, 9 * PART_BYTES);
});

test.run();
