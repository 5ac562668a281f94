/** `Disk` on the file system of Node, Deno and Bun. */

import * as fs from "node:fs";
import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { standardClock } from "./clock.ts";
import { lockFolder } from "./data-lock.ts";
import type { Disk, DiskFile, OpenMode } from "./environment.ts";

/** The system accepts at most this number of buffers per write (IOV_MAX). */
const CHUNKS_PER_WRITE = 1024;
/** Smaller writes and flushes use the main thread: they take less time than waking a thread of the pool. */
const DIRECT_BYTES_MAX = 64 * 1024;

/** Up to this duration, a flush on the main thread costs less than one on the thread pool, which wakes two threads. */
const SLOW_FLUSH_MS = 5;
/** A longer flush on the main thread could delay heartbeats. */
const STALL_MS = 50;
/** Limits slow flushes on the main thread to 1 % of the time. */
const RETRY_FACTOR = 100;

/** Decides where to flush: on the main thread while the disk is fast, and on the thread pool while it is slow. */
export class Flusher {
  readonly #nowMs: () => number;
  #isDirect = true;
  /** The share of slow ones among recent flushes on the main thread. */
  #slowShare = 0;
  /** The main thread is not used again before this time. */
  #retryMs = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Calls one of the two functions. */
  async flush(unflushedBytes: number, onMainThread: () => void, onThreadPool: () => Promise<void>): Promise<void> {
    const startMs = this.#nowMs();
    if (this.#isDirect && unflushedBytes <= DIRECT_BYTES_MAX) {
      onMainThread();
      const endMs = this.#nowMs();
      const durationMs = endMs - startMs;
      this.#slowShare += (Number(durationMs > SLOW_FLUSH_MS) - this.#slowShare) / 16;
      this.#isDirect = this.#slowShare < 0.5 && durationMs < STALL_MS;
      this.#retryMs = endMs + durationMs * RETRY_FACTOR;
    } else {
      await onThreadPool();
      const endMs = this.#nowMs();
      // This duration includes the delay of the event loop. So it can prove that the disk is fast, but not that it is slow.
      if (endMs >= this.#retryMs && endMs - startMs < STALL_MS) this.#isDirect = true;
    }
  }
}

const flusher = new Flusher(standardClock.nowMs);

const bytesOf = (chunks: readonly Uint8Array[]): number => chunks.reduce((sum, { byteLength }) => sum + byteLength, 0);

async function writeAll(handle: fsp.FileHandle, offset: number, chunks: readonly Uint8Array[]): Promise<void> {
  let position = offset;
  let rest = chunks.filter((chunk) => chunk.byteLength > 0);
  const isDirect = bytesOf(rest) <= DIRECT_BYTES_MAX;
  while (rest.length > 0) {
    const some = rest.slice(0, CHUNKS_PER_WRITE);
    const written = isDirect
      ? fs.writevSync(handle.fd, some, position)
      : (await handle.writev(some, position)).bytesWritten;
    position += written;
    rest = skipBytes(rest, written);
  }
}

/** Returns the chunks without their first `bytes` bytes: the system may write less than it was given. */
function skipBytes(chunks: readonly Uint8Array[], bytes: number): Uint8Array[] {
  let skip = bytes;
  let i = 0;
  while (i < chunks.length && skip >= (chunks[i]?.byteLength ?? 0)) skip -= chunks[i++]?.byteLength ?? 0;
  const rest = chunks.slice(i);
  const first = rest[0];
  if (skip > 0 && first !== undefined) rest[0] = first.subarray(skip);
  return rest;
}

const FLAGS: Readonly<Record<OpenMode, string>> = { existing: "r+", create: "wx+", reading: "r" };

/** Logs and snapshots hold everything that the cluster stores: only their owner may read them. */
const FILE_MODE = 0o600;
const FOLDER_MODE = 0o700;
/** Inode numbers can exceed the safe integers. */
const EXACT = { bigint: true } as const;

async function open(file: string, mode: OpenMode): Promise<DiskFile> {
  const handle = await fsp.open(file, FLAGS[mode], FILE_MODE);
  let unflushedBytes = 0;
  let inode: bigint | undefined;
  const checkSameFile = ({ ino }: fs.BigIntStats): void => {
    inode ??= fs.fstatSync(handle.fd, EXACT).ino;
    if (ino !== inode) throw Object.assign(new Error(`ENOENT: ${file} is another file now`), { code: "ENOENT" });
  };
  return {
    size: async () => (await handle.stat()).size,
    read: async (offset, length) => {
      const buffer = new Uint8Array(length);
      let filled = 0;
      while (filled < length) {
        const { bytesRead } = await handle.read(buffer, filled, length - filled, offset + filled);
        if (bytesRead === 0) break;
        filled += bytesRead;
      }
      return buffer.subarray(0, filled);
    },
    write: (offset, chunks) => {
      unflushedBytes += bytesOf(chunks);
      return writeAll(handle, offset, chunks);
    },
    truncate: (length) => handle.truncate(length),
    sync: (expectedPath) => {
      const bytes = unflushedBytes;
      unflushedBytes = 0;
      return flusher.flush(
        bytes,
        () => {
          fs.fdatasyncSync(handle.fd);
          if (expectedPath !== undefined) checkSameFile(fs.statSync(expectedPath, EXACT));
        },
        async () => {
          const check = expectedPath === undefined ? null : fsp.stat(expectedPath, EXACT).then(checkSameFile);
          await Promise.all([handle.datasync(), check]);
        },
      );
    },
    close: () => handle.close(),
  };
}

async function makeFolder(folder: string): Promise<void> {
  const first = await fsp.mkdir(folder, { recursive: true, mode: FOLDER_MODE });
  if (first === undefined) return;
  // Flushes the parent of each new folder, from the innermost one outwards.
  for (let made = path.resolve(folder); made !== path.dirname(path.resolve(first)); made = path.dirname(made)) {
    await syncFolder(path.dirname(made));
  }
}

async function syncFolder(folder: string): Promise<void> {
  const handle = await fsp.open(folder, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

export const disk: Disk = {
  makeFolder,
  list: async (folder) => (await fsp.readdir(folder)).sort(),
  open,
  rename: (from, to) => fsp.rename(from, to),
  remove: (file) => fsp.rm(file),
  syncFolder,
  lock: lockFolder,
};
