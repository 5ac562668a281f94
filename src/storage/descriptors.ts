/**
 * Lets disk operations wait while the process or the system has no free file descriptor, for example during a burst of
 * connections. An operation that fails for this reason has had no effect, so it is safe to retry.
 */

import { sleep } from "../platform/runtime/async/abort.ts";
import type { Clock, Disk } from "../platform/runtime/environment.ts";
import { isNoDescriptorError } from "./files.ts";

const RETRY_MS = 100;

export interface DescriptorOptions {
  readonly clock: Pick<Clock, "setTimer">;
  /** While this returns false, operations fail instead of waiting. */
  canWait(): boolean;
  /** Called with true when the first operation starts to wait, and with false when no operation waits any longer. */
  onWaiting(isWaiting: boolean): void;
}

/** Returns a disk whose operations wait for a free file descriptor. */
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
