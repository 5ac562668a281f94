/**
 * Keeps a node from using a data directory whose lock it has lost. Another program might delete the lock, or move or
 * replace the whole folder, and a second node can then start there.
 *
 * - The lock is checked before each change, so that the node does not damage the files of the second node.
 * - The lock is checked again with each flush, and so after the writes. If it is still held, a second node reads the
 *   files later, and finds every acknowledged write.
 *
 * A node can be paused between a check and its write. `detachNewestSegment` protects the log from that write.
 */

import type { Disk, DiskFile, FolderLock } from "../base/environment.ts";
import { ConclaveError } from "../base/errors.ts";

export const lostLockError = (folder: string): ConclaveError =>
  new ConclaveError(
    "DATA_LOCKED",
    `This node has lost the lock of ${folder}: another program has deleted, moved or replaced that folder or its lock ` +
      "file. Exclude the folder from that program, and start the node again.",
  );

/** Calls `use` with the result of `isHeld`, without a delay if the lock responds at once. */
export function checkLock<T>(lock: Pick<FolderLock, "isHeld">, use: (isHeld: boolean) => Promise<T>): Promise<T> {
  const isHeld = lock.isHeld();
  return typeof isHeld === "boolean" ? use(isHeld) : isHeld.then(use);
}

/** Returns a disk that rejects with `DATA_LOCKED` while the lock is lost. Open files can still be read and closed. */
export function fenceDisk(disk: Disk, lock: FolderLock, folder: string): Disk {
  const ifHeld = <T>(operation: () => Promise<T>): Promise<T> =>
    checkLock(lock, (isHeld) => (isHeld ? operation() : Promise.reject(lostLockError(folder))));
  const confirm = (flushed: Promise<void>): Promise<void> => {
    flushed.catch(() => {}); // The flush might fail before the check has ended.
    return ifHeld(() => flushed);
  };
  const fenceFile = (file: DiskFile): DiskFile => ({
    size: () => file.size(),
    read: (offset, length) => file.read(offset, length),
    write: (offset, chunks) => ifHeld(() => file.write(offset, chunks)),
    truncate: (length) => ifHeld(() => file.truncate(length)),
    sync: (expectedPath) => confirm(file.sync(expectedPath)),
    close: () => file.close(),
  });
  return {
    isAppendOnly: disk.isAppendOnly,
    makeFolder: (path) => ifHeld(() => disk.makeFolder(path)),
    list: (path) => ifHeld(() => disk.list(path)),
    open: (path, mode) => ifHeld(() => disk.open(path, mode)).then(fenceFile),
    rename: (from, to) => ifHeld(() => disk.rename(from, to)),
    remove: (path) => ifHeld(() => disk.remove(path)),
    syncFolder: (path) => confirm(disk.syncFolder(path)),
    lock: (path) => disk.lock(path),
  };
}
