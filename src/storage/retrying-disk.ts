/** Wraps a disk, so that its operations outlast a lack of file descriptors, and short faults of a volume. */

import { retryRead } from "../base/async/retry-read.ts";
import { sleep } from "../base/async/wait.ts";
import type { Clock, Disk, DiskFile } from "../base/environment.ts";
import { isNoDescriptorError } from "./files.ts";
import { isPayloadFile } from "./payload-format.ts";

const RETRY_MS = 100;

export interface DescriptorOptions {
  readonly clock: Pick<Clock, "setTimer">;
  /** While this returns false, operations fail instead of waiting. */
  canWait(): boolean;
  /** Called with true when the first operation starts to wait, and with false when no operation waits any longer. */
  onWaiting(isWaiting: boolean): void;
}

/**
 * Returns a disk whose operations wait while the process or the system has no free file descriptor, for example during
 * a burst of connections. An operation that fails for this reason has had no effect, so it is safe to retry.
 */
export function waitForDescriptors(disk: Disk, { clock, canWait, onWaiting }: DescriptorOptions): Disk {
  let waiting = 0;
  const shouldWait = (error: unknown): boolean => isNoDescriptorError(error) && canWait();

  async function retry<T>(operation: () => Promise<T>): Promise<T> {
    if (waiting++ === 0) onWaiting(true);
    try {
      for (;;) {
        await sleep(clock, RETRY_MS);
        try {
          return await operation();
        } catch (error) {
          if (!shouldWait(error)) throw error;
        }
      }
    } finally {
      if (--waiting === 0 && canWait()) onWaiting(false);
    }
  }

  const run = <T>(operation: () => Promise<T>): Promise<T> =>
    operation().catch((error: unknown) => (shouldWait(error) ? retry(operation) : Promise.reject(error)));

  return {
    isAppendOnly: disk.isAppendOnly,
    makeFolder: (path) => disk.makeFolder(path),
    list: (path) => run(() => disk.list(path)),
    open: (path, mode) => run(() => disk.open(path, mode)),
    rename: (from, to) => disk.rename(from, to),
    remove: (path) => disk.remove(path),
    syncFolder: (path) => run(() => disk.syncFolder(path)),
    lock: (path) => disk.lock(path),
  };
}

/**
 * Returns a disk that repeats failed reads of the log, the snapshots and the other files that a node can't do without,
 * so that a short fault of a volume stops neither a node nor its start. Reads of payload files fail at once, because
 * other jobs would wait for them.
 */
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
