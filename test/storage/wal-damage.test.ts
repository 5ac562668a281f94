/** A log that was closed opens unchanged, or is rejected with file and offset of the damage. */

// @slow

import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { Wal } from "../../src/storage/index.ts";
import { decodeSegmentHeader, FRAME_HEADER_BYTES } from "../../src/storage/wal-format.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { suite } from "../support/suite.ts";
import { batchOf, FOLDER, linesOn, logOf, openLog, PlainLog, SALT, walOptions } from "./plain-log.ts";

const test = suite("storage: damaged log");
const BATCHES = [batchOf(1), batchOf(2), batchOf(3), batchOf(2, 2), batchOf(3, 2), batchOf(4, 2)];

async function closedLog(maxSegmentBytes: number): Promise<MemoryDisk> {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk, maxSegmentBytes);
  for (const batch of BATCHES) await wal.append(batch);
  await wal.close();
  return disk;
}

/** Flips every bit in turn. The log must be rejected, except for bits of the empty last frame, which have no effect. */
async function flipEveryBit(disk: MemoryDisk, lines: readonly string[]): Promise<void> {
  const last = disk.paths().at(-1);
  for (const file of disk.paths()) {
    const bytes = disk.bytesOf(file).byteLength;
    const endFrameAt = file === last ? bytes - FRAME_HEADER_BYTES : bytes;
    for (let bit = 0; bit < bytes * 8; bit++) {
      const damaged = disk.crash();
      damaged.flipBit(file, bit);
      const where = `bit ${bit % 8} of byte ${Math.floor(bit / 8)} of ${file}`;
      if (bit / 8 >= endFrameAt) {
        assert.equal(await linesOn(damaged), lines, where);
      } else {
        const error = await openLog(damaged).catch((thrown: unknown) => thrown);
        if (!hasCode(error, "DATA_CORRUPT")) throw new Error(`${where} was not detected`);
        assert.is(error.details["file"], file, where);
        assert.ok(Number(error.details["offset"]) * 8 <= bit, where);
        assert.ok(error.message.includes(file) && error.message.includes(`offset ${error.details["offset"]}`));
      }
    }
  }
}

for (const maxSegmentBytes of [1 << 20, 200, 1]) {
  test(`every flipped bit is detected in segments of ${maxSegmentBytes} bytes`, async () => {
    await flipEveryBit(await closedLog(maxSegmentBytes), logOf(BATCHES).lines());
  });
}

test("every flipped bit is detected if the process was killed, and the next one has closed the log", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk);
  await wal.append(batchOf(1));
  await wal.append(batchOf(2));
  const killed = disk.kill();
  await (await openLog(killed)).wal.close();
  await flipEveryBit(killed, logOf([batchOf(1), batchOf(2)]).lines());
});

test("a missing segment is reported with its name", async () => {
  const disk = await closedLog(1);
  await disk.remove(`${FOLDER}/wal-0000000004.log`);
  const error = await openLog(disk).catch((thrown: unknown) => thrown);
  assert.ok(hasCode(error, "DATA_CORRUPT"));
  assert.is(error.details["file"], `${FOLDER}/wal-0000000004.log`);
});

test("a repeated frame is not replayed twice", async () => {
  const disk = new MemoryDisk([FOLDER]);
  await (await openLog(disk)).wal.append(batchOf(1));
  const path = `${FOLDER}/wal-0000000001.log`;
  const log = disk.bytesOf(path);
  const { end } = decodeSegmentHeader(SALT, log) ?? { end: 0 };
  disk.putFile(path, Buffer.concat([log, log.subarray(end)]));
  let replayed = 0;
  const replay = { base: () => {}, reset: () => {}, entry: () => void replayed++, state: () => {} };
  await Wal.open(disk, FOLDER, walOptions(), replay);
  assert.is(replayed, 1);
});

test("a segment with the name of another one is rejected", async () => {
  const disk = await closedLog(1);
  disk.putFile(`${FOLDER}/wal-0000000003.log`, disk.bytesOf(`${FOLDER}/wal-0000000004.log`));
  assert.is(await codeOf(openLog(disk)), "DATA_CORRUPT");
});

test("a last segment in place of the one before it is rejected", async () => {
  const disk = await closedLog(1);
  const [previous, last] = disk.paths().slice(-2);
  if (previous === undefined || last === undefined) throw new Error("expected more segments");
  const moved = disk.bytesOf(last);
  await disk.remove(last);
  disk.putFile(previous, moved);
  assert.is(await codeOf(openLog(disk)), "DATA_CORRUPT");
});

test("an incomplete segment is rejected, unless it is the last one", async () => {
  const disk = await closedLog(200);
  const first = disk.bytesOf(`${FOLDER}/wal-0000000001.log`);
  for (let length = 0; length < first.byteLength; length++) {
    const damaged = disk.crash();
    damaged.putFile(`${FOLDER}/wal-0000000001.log`, first.subarray(0, length));
    assert.is(await codeOf(openLog(damaged)), "DATA_CORRUPT", `${length} bytes are left`);
  }
});

test("the log of another node is rejected", async () => {
  const disk = await closedLog(200);
  const opened = Wal.open(disk, FOLDER, { ...walOptions(200), salt: 1 }, new PlainLog());
  assert.is(await codeOf(opened), "DATA_CORRUPT");
});

test("the log of another node is rejected if it has only one segment", async () => {
  const disk = await closedLog(1 << 20);
  const opened = Wal.open(disk, FOLDER, { ...walOptions(200), salt: 1 }, new PlainLog());
  assert.is(await codeOf(opened), "DATA_CORRUPT");
});

test("other files in the folder are not changed", async () => {
  const disk = await closedLog(200);
  for (const name of ["identity.json", "lock", "wal-1.log", "wal-0000000001.log.bak"]) {
    disk.putFile(`${FOLDER}/${name}`, new Uint8Array([1]));
  }
  const before = disk.paths();
  assert.equal(await linesOn(disk), logOf(BATCHES).lines());
  assert.equal(disk.paths(), before);
});

test("a read detects damage that occurs while the log is open, and returns no wrong entry", async () => {
  const disk = new MemoryDisk([FOLDER]);
  const { wal } = await openLog(disk, 200);
  for (let index = 1; index <= 8; index++) await wal.append(batchOf(index));
  const path = `${FOLDER}/wal-0000000001.log`;
  disk.flipBit(path, (disk.bytesOf(path).byteLength - 20) * 8);
  assert.is(await codeOf(wal.read(1, 8, 1e6, () => 1)), "DATA_CORRUPT");
  disk.failNext("read", "EIO");
  assert.is(await codeOf(wal.read(1, 8, 1e6, () => 1)), "DISK_FAILED");
});

test.run();
