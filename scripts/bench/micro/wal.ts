/** Benchmarks of appends to the log: in memory, which shows the cost of our own code, and on the real disk. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { bench, do_not_optimize, group } from "mitata";
import { standardClock } from "../../../src/platform/runtime/clock.ts";
import { disk as realDisk } from "../../../src/platform/runtime/disk/disk.ts";
import { MemoryDisk } from "../../../src/platform/runtime/disk/memory-disk.ts";
import type { Disk } from "../../../src/platform/runtime/environment.ts";
import { RESERVE_BYTES, Wal } from "../../../src/storage/wal.ts";
import { type Batch, encodeFrame } from "../../../src/storage/wal-format.ts";

const MAX_SEGMENT_BYTES = 8 * 1024 * 1024;
const SALT = 1;

const batchAt = (index: number, bytes: number): Batch => ({
  reset: null,
  entries: [{ index, term: 1, kind: 1, data: new Uint8Array(bytes) }],
  state: null,
});

async function openLog(disk: Disk, folder: string): Promise<(bytes: number) => Promise<void>> {
  const options = {
    maxSegmentBytes: MAX_SEGMENT_BYTES,
    reserveBytes: RESERVE_BYTES,
    salt: SALT,
    clock: standardClock,
  };
  const wal = await Wal.open(disk, folder, options, {
    entry: () => {},
    state: () => {},
    reset: () => {},
    base: () => {},
  });
  let index = 0;
  return async (bytes) => {
    index++;
    await wal.append(batchAt(index, bytes));
    if (index % 1_000 === 0) await wal.compact(index - 1);
  };
}

group("append an entry durably", () => {
  for (const bytes of [128, 2_048, 65_536]) {
    bench(`${bytes} bytes, disk in memory`, async function* () {
      const disk = new MemoryDisk();
      await disk.makeFolder("/log");
      const append = await openLog(disk, "/log");
      yield () => append(bytes);
    });
    bench(`${bytes} bytes, real disk`, async function* () {
      const folder = mkdtempSync(path.join(tmpdir(), "conclave-wal-"));
      const append = await openLog(realDisk, folder);
      try {
        yield () => append(bytes);
      } finally {
        rmSync(folder, { recursive: true });
      }
    });
  }
});

group("encode a frame", () => {
  for (const bytes of [128, 2_048, 65_536]) {
    const batch = batchAt(1, bytes);
    bench(`${bytes} bytes`, () => do_not_optimize(encodeFrame(SALT, 1, [batch])));
  }
});
