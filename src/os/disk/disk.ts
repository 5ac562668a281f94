/**
 * `Disk` on the file system of Node, Deno and Bun. It never blocks its thread. `direct-disk.ts` is faster, but blocks.
 */

import { Buffer } from "node:buffer";
import * as fs from "node:fs";
import * as fsp from "node:fs/promises";
import { availableParallelism } from "node:os";
import type { Disk, DiskFile, DiskSpace, OpenMode } from "../../base/environment.ts";
import { isPermitted } from "../process/permissions.ts";
import { lockFolder } from "./data-lock.ts";
import { makeFolder, retryWhileInUse, syncFolder } from "./folders.ts";

interface DenoFile {
  seek(offset: number, whence: number): Promise<number>;
  write(bytes: Uint8Array): Promise<number>;
  close(): void;
}

const { Deno } = globalThis as { readonly Deno?: { open(path: string, options: object): Promise<DenoFile> } };
const FROM_START = 0;

/** A second descriptor for an open file. A flush of the first descriptor also covers the writes of this one. */
interface Writer {
  /** Returns the number of bytes that it has written. */
  write(chunks: Uint8Array[], position: number): Promise<number>;
  close(): Promise<void>;
}

/**
 * Writes through Deno's own API, because on Deno even the asynchronous writes of `node:fs` block the thread. Returns null
 * on other runtimes.
 */
async function openDenoWriter(path: string): Promise<Writer | null> {
  if (Deno === undefined) return null;
  const file = await Deno.open(path, { write: true });
  /** Writes are queued, because they share one file position. */
  let last: Promise<unknown> = Promise.resolve();
  let closed: Promise<void> | null = null;
  return {
    write: (chunks, position) => {
      const written = last.then(() => file.seek(position, FROM_START)).then(() => file.write(Buffer.concat(chunks)));
      last = written.catch(() => {});
      return written;
    },
    close: () => (closed ??= last.then(() => file.close())),
  };
}

/** The system accepts at most this number of buffers per write (IOV_MAX). */
const CHUNKS_PER_WRITE = 1024;
/**
 * The maximum number of threads in the runtime's thread pool that this disk uses, so that a stalled disk leaves threads
 * for the program's DNS lookups and files. The pool of libuv has four threads. The pool of Bun has one for each
 * processor, and at least two.
 */
const MAX_THREADS = "Bun" in globalThis && availableParallelism() < 4 ? 1 : 2;

let threads = 0;
const waiting: (() => void)[] = [];

/** Runs an operation that uses one thread of the pool at a time. Operations start in the order of the calls. */
async function inPool<T>(operation: () => Promise<T>): Promise<T> {
  if (threads < MAX_THREADS) threads++;
  else await new Promise<void>((resolve) => waiting.push(resolve));
  try {
    return await operation();
  } finally {
    const next = waiting.shift();
    if (next === undefined) threads--;
    else next();
  }
}

/** @param write returns the number of bytes that it has written */
export async function writeAll(
  offset: number,
  chunks: readonly Uint8Array[],
  write: (chunks: Uint8Array[], position: number) => Promise<number> | number,
): Promise<void> {
  let position = offset;
  let rest = chunks.filter((chunk) => chunk.byteLength > 0);
  while (rest.length > 0) {
    const written = await write(rest.slice(0, CHUNKS_PER_WRITE), position);
    position += written;
    rest = skipBytes(rest, written);
  }
}

/**
 * Returns the chunks without their first `bytes` bytes. It is needed because the system can write less than it was
 * given.
 */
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

/** Only the owner can read the files, because logs and snapshots hold everything that the cluster stores. */
const FILE_MODE = 0o600;
/** The option for `stat` that returns bigints, because inode numbers can exceed the safe integers. */
export const EXACT = { bigint: true } as const;

export const openHandle = (file: string, mode: OpenMode): Promise<fsp.FileHandle> =>
  retryWhileInUse(() => inPool(() => fsp.open(file, FLAGS[mode], FILE_MODE)));

export function checkSameFile(file: string, found: bigint, opened: bigint): void {
  if (found !== opened) throw Object.assign(new Error(`ENOENT: ${file} is another file now`), { code: "ENOENT" });
}

/** Flushes by descriptor, because the handles of Yarn's Plug'n'Play can't flush. */
const flush = ({ fd }: fsp.FileHandle): Promise<void> =>
  new Promise((resolve, reject) => fs.fdatasync(fd, (error) => (error ? reject(error) : resolve())));

export function fileOf(handle: fsp.FileHandle, writer: Writer | null = null): DiskFile {
  let inode: bigint | undefined;
  const checkPath = async (file: string): Promise<void> => {
    inode ??= (await handle.stat(EXACT)).ino;
    checkSameFile(file, (await fsp.stat(file, EXACT)).ino, inode);
  };
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    const buffer = new Uint8Array(length);
    let filled = 0;
    while (filled < length) {
      const { bytesRead } = await handle.read(buffer, filled, length - filled, offset + filled);
      if (bytesRead === 0) break;
      filled += bytesRead;
    }
    return buffer.subarray(0, filled);
  };
  const write = async (chunks: Uint8Array[], position: number): Promise<number> =>
    (await handle.writev(chunks, position)).bytesWritten;
  return {
    size: async () => (await inPool(() => handle.stat())).size,
    read: (offset, length) => inPool(() => read(offset, length)),
    write: (offset, chunks) => inPool(() => writeAll(offset, chunks, writer?.write ?? write)),
    truncate: (length) => inPool(() => handle.truncate(length)),
    sync: async (expectedPath) => {
      const flushed = inPool(() => flush(handle));
      await Promise.all([flushed, expectedPath === undefined ? null : inPool(() => checkPath(expectedPath))]);
    },
    close: () => inPool(async () => void (await Promise.all([writer?.close(), handle.close()]))),
  };
}

async function open(file: string, mode: OpenMode): Promise<DiskFile> {
  const handle = await openHandle(file, mode);
  try {
    return fileOf(handle, mode === "reading" ? null : await openDenoWriter(file));
  } catch (error) {
    await handle.close();
    // Remove the new file, so that the caller can try again, for example once a descriptor is free.
    if (mode === "create") await fsp.rm(file);
    throw error;
  }
}

async function space(folder: string): Promise<DiskSpace> {
  if (!isPermitted({ name: "sys", kind: "statfs" })) throw new Error("Deno does not permit statfs");
  // The counts are in units of `frsize`. `bsize` is the preferred size of a transfer, such as 1 MiB in Docker Desktop.
  // Node 26.0 has only `bsize`.
  const { bsize, frsize = bsize, blocks, bavail } = await inPool(() => fsp.statfs(folder));
  // Some file systems of networks and sandboxes report zeros.
  if (!(blocks * frsize > 0)) throw new Error("the file system does not report its size");
  return { totalBytes: blocks * frsize, freeBytes: bavail * frsize };
}

export const disk: Disk = {
  makeFolder: (folder) => inPool(() => makeFolder(folder)),
  list: async (folder) => (await inPool(() => fsp.readdir(folder))).sort(),
  open,
  rename: (from, to) => retryWhileInUse(() => inPool(() => fsp.rename(from, to))),
  remove: (file) => retryWhileInUse(() => inPool(() => fsp.rm(file))),
  syncFolder: (folder) => inPool(() => syncFolder(folder)),
  space,
  lock: lockFolder,
};
