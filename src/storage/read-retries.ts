/**
 * Repeats failed reads of the log, the snapshots and the other files that a node can't do without, so that a short
 * fault of a volume stops neither a node nor its start. A read has no effect, so it is safe to repeat. If the error
 * lasts, the read fails. Reads of payload files fail at once, because other jobs would wait for them.
 */

import { sleep } from "../platform/runtime/async/abort.ts";
import type { Clock, Disk, DiskFile } from "../platform/runtime/environment.ts";
import { isDeviceError } from "./files.ts";
import { isPayloadFile } from "./payload-format.ts";

const RETRY_MS = 250;
const MAX_RETRYING_MS = 10_000;

/** Returns a disk that repeats failed reads. */
export function retryReads(disk: Disk, clock: Pick<Clock, "nowMs" | "setTimer">): Disk {
  async function retry<T>(read: () => Promise<T>): Promise<T> {
    for (let deadlineMs: number | undefined; ; await sleep(clock, RETRY_MS)) {
      try {
        return await read();
      } catch (error) {
        deadlineMs ??= clock.nowMs() + MAX_RETRYING_MS;
        if (!isDeviceError(error) || clock.nowMs() >= deadlineMs) throw error;
      }
    }
  }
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
