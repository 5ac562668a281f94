/** The file of `conclave record`: everything before a damage or a crash can be read. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../src/platform/errors.ts";
import { MemoryDisk } from "../../src/platform/runtime/memory-disk.ts";
import { encodeBackupHeader, IncidentWriter, readIncident } from "../../src/storage/index.ts";
import { codeOf } from "../platform/runtime/code-of.ts";
import { suite } from "../support/suite.ts";

const test = suite("storage: incident file");
const FOLDER = "/data";
const PATH = `${FOLDER}/a.conclave`;
/** One of them needs several chunks. */
const PIECES = [10, 0, 600_000, 20].map((length, i) => new Uint8Array(length).fill(i));

async function written(): Promise<MemoryDisk> {
  const disk = new MemoryDisk([FOLDER]);
  const writer = await IncidentWriter.create(disk, PATH);
  await Promise.all(PIECES.map((piece) => writer.add(piece)));
  await writer.close();
  assert.is(writer.bytes, disk.bytesOf(PATH).byteLength);
  return disk;
}

async function read(disk: MemoryDisk): Promise<{ lengths: number[]; error: unknown }> {
  const lengths: number[] = [];
  try {
    for await (const piece of readIncident(disk, PATH)) lengths.push(piece.byteLength);
    return { lengths, error: null };
  } catch (error) {
    return { lengths, error };
  }
}

test("the pieces of a file are those that were written", async () => {
  const pieces: Uint8Array[] = [];
  for await (const piece of readIncident(await written(), PATH)) pieces.push(piece);
  assert.equal(
    pieces.map((piece) => [piece.byteLength, piece[0]]),
    PIECES.map((piece) => [piece.byteLength, piece[0]]),
  );
});

test("of a file that a crash has cut off, or that is damaged, all pieces before that are read, and then an error", async () => {
  const bytes = (await written()).bytesOf(PATH);
  const flipped = bytes.slice();
  flipped[bytes.byteLength - 1] = 255;
  for (const content of [flipped, bytes.slice(0, -1), bytes.slice(0, -25)]) {
    const disk = new MemoryDisk([FOLDER]);
    disk.putFile(PATH, content);
    const { lengths, error } = await read(disk);
    assert.equal(lengths, [10, 0, 600_000]);
    assert.ok(error instanceof ConclaveError && error.code === "DATA_CORRUPT", String(error));
  }
});

test("an empty file, and a file of another kind, are rejected", async () => {
  for (const content of [
    new Uint8Array(0),
    new Uint8Array(100),
    encodeBackupHeader({ cluster: "demo", clusterId: "c1", savedAt: 0 }),
  ]) {
    const disk = new MemoryDisk([FOLDER]);
    disk.putFile(PATH, content);
    const { lengths, error } = await read(disk);
    assert.ok(lengths.length === 0 && error instanceof ConclaveError && error.code === "DATA_CORRUPT");
  }
});

test("an existing file is not replaced", async () => {
  const disk = await written();
  assert.is(await codeOf(IncidentWriter.create(disk, PATH)), "DISK_FAILED");
  assert.is((await read(disk)).lengths.length, PIECES.length);
});

test.run();
