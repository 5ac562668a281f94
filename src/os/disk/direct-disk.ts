/**
 * The disk of a node that has its own thread. It blocks that thread, so it must not be used on a thread that runs the
 * program's code. "Main thread" in this file means the node's thread, as opposed to the thread pool.
 */

import * as fs from "node:fs";
import { standardClock } from "../../base/async/clock.ts";
import { isDeviceError } from "../../base/async/retry-read.ts";
import type { Disk, DiskFile, FolderLock, OpenMode } from "../../base/environment.ts";
import { hasLockFile, isLockFile, type LockFile, lockFolder } from "./data-lock.ts";
import { checkSameFile, disk, EXACT, fileOf, openHandle, writeAll } from "./disk.ts";

/** Smaller writes and flushes use the main thread: they take less time than waking a thread of the pool. */
const MAX_DIRECT_BYTES = 64 * 1024;

/** Up to this duration, a flush on the main thread costs less than one on the thread pool, which wakes two threads. */
const SLOW_FLUSH_MS = 5;
/** A longer flush on the main thread could delay heartbeats. */
const STALL_MS = 50;
/**
 * After a slow flush, the main thread is avoided for this many times the duration of that flush. Slow flushes thus
 * block that thread for at most 1 % of the time.
 */
const RETRY_FACTOR = 100;

/** Decides where to flush: on the main thread while the disk is fast, and on the thread pool while it is slow. */
export class Flusher {
  readonly #nowMs: () => number;
  #isDirect = true;
  /** The fraction of recent flushes on the main thread that were slow, as a moving average. */
  #slowShare = 0;
  /** The main thread is not used again before this time. */
  #retryMs = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Flushes by calling either `onMainThread` or `onThreadPool`, and measures how long that takes. */
  async flush(unflushedBytes: number, onMainThread: () => void, onThreadPool: () => Promise<void>): Promise<void> {
    const startMs = this.#nowMs();
    if (this.#isDirect && unflushedBytes <= MAX_DIRECT_BYTES) {
      onMainThread();
      const endMs = this.#nowMs();
      const durationMs = endMs - startMs;
      this.#slowShare += (Number(durationMs > SLOW_FLUSH_MS) - this.#slowShare) / 16;
      this.#isDirect = this.#slowShare < 0.5 && durationMs < STALL_MS;
      this.#retryMs = endMs + durationMs * RETRY_FACTOR;
    } else {
      await onThreadPool();
      const endMs = this.#nowMs();
      // This duration includes the event loop's delay, so it can only prove that the disk is fast, not slow.
      if (endMs >= this.#retryMs && endMs - startMs < STALL_MS) this.#isDirect = true;
    }
  }
}

const flusher = new Flusher(standardClock.nowMs);

async function open(file: string, mode: OpenMode): Promise<DiskFile> {
  const handle = await openHandle(file, mode);
  const pooled = fileOf(handle);
  let unflushedBytes = 0;
  let inode: bigint | undefined;
  const flush = (expectedPath: string | undefined): void => {
    fs.fdatasyncSync(handle.fd);
    if (expectedPath === undefined) return;
    inode ??= fs.fstatSync(handle.fd, EXACT).ino;
    checkSameFile(expectedPath, fs.statSync(expectedPath, EXACT).ino, inode);
  };
  return {
    ...pooled,
    write: (offset, chunks) => {
      const bytes = chunks.reduce((sum, { byteLength }) => sum + byteLength, 0);
      unflushedBytes += bytes;
      if (bytes > MAX_DIRECT_BYTES) return pooled.write(offset, chunks);
      return writeAll(offset, chunks, (some, position) => fs.writevSync(handle.fd, some, position));
    },
    sync: (expectedPath) => {
      const bytes = unflushedBytes;
      unflushedBytes = 0;
      return flusher.flush(
        bytes,
        () => flush(expectedPath),
        () => pooled.sync(expectedPath),
      );
    },
  };
}

/** Returns a lock that checks its file without the thread pool. */
export function toDirectLock(lockFile: LockFile, release: () => Promise<void>): FolderLock {
  const isHeld = (): boolean | Promise<boolean> => {
    try {
      return isLockFile(fs.statSync(lockFile.file, EXACT), lockFile);
    } catch (error) {
      return isDeviceError(error) && hasLockFile(lockFile);
    }
  };
  return { hasSeenOwnerEnd: lockFile.hasSeenOwnerEnd, isHeld, release };
}

const lock: Disk["lock"] = (folder) =>
  lockFolder(folder).then(({ lockFile, release }) => toDirectLock(lockFile, release));

/** Like `disk`, but small writes and flushes do without the thread pool while the disk is fast. */
export const directDisk: Disk = { ...disk, open, lock };
