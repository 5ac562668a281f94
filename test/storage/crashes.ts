/** The states in which a crash can leave a disk. */

import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";

/** Yields the result of `disk.crash` for every useful combination of its options. */
export function* everyCrash(disk: MemoryDisk): Generator<MemoryDisk> {
  for (let namesKept = 0; namesKept <= disk.unsyncedNames; namesKept++) {
    for (let bytesKept = 0; bytesKept < disk.unsyncedBytes; bytesKept++) {
      for (const tail of ["lost", "zeros", "garbage"] as const) yield disk.crash({ bytesKept, tail, namesKept });
    }
    yield disk.crash({ bytesKept: disk.unsyncedBytes, namesKept });
  }
}
