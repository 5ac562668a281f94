/**
 * Repeats failed reads of the log, the snapshots and the other files that a node can't do without, so that a short
 * fault of a volume stops neither a node nor its start. Reads of payload files fail at once, because other
 * jobs would wait for them.
 */

import { retryRead } from "../platform/runtime/disk/retry-read.ts";
import type { Clock, Disk, DiskFile } from "../platform/runtime/environment.ts";
import { isPayloadFile } from "./payload-format.ts";

/** Returns a disk that repeats failed reads. */
export function retryReads(disk: Disk, clock: Pick<Clock, "nowMs" | "setTimer">): Disk {
  const retry = <T>(read: () => Promise<T>): Promise<T> => retryRead(clock, read);
  const wrap = (file: DiskFile): DiskFile => ({
    ...file,
    size: () => retry(() => file.size()),
    read: (offset, length) => retry(() => file.read(offset, length)),
  });
  return {
    ...disk,
    list: (path) => retry(() => disk.list(path)),
    open: (path, mode) => {
      if (mode === "create" || isPayloadFile(path.slice(path.lastIndexOf("/") + 1))) return disk.open(path, mode);
      return retry(() => disk.open(path, mode)).then(wrap);
    },
  };
}
