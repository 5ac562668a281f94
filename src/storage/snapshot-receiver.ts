/**
 * Receives a snapshot from another node. Every chunk is written to the disk as it arrives, so that an interrupted
 * transfer is resumed after the last complete chunk, even after a restart.
 */

import { crc32 } from "node:zlib";
import { ConclaveError, hasCode } from "../platform/errors.ts";
import type { Disk, DiskFile } from "../platform/runtime/environment.ts";
import { dataError, toDiskError } from "./files.ts";
import { scanChunks } from "./snapshot-file.ts";
import {
  addChunk,
  INITIAL_PROGRESS,
  isConsistent,
  readChunk,
  type SnapshotInfo,
  type SnapshotProgress,
} from "./snapshot-format.ts";
import type { EntryId } from "./wal-format.ts";

/** A snapshot that another node offers to send. */
export interface IncomingSnapshot extends EntryId {
  /** The size of its file. */
  readonly bytes: number;
  /**
   * Identifies the file. Another node's snapshot of the same entry can differ, and can't be used to resume a transfer.
   */
  readonly id: string;
}

/** The paths of a received snapshot. The file has the names `partial`, `draft` and `final`, in this order. */
export interface ReceiverPaths {
  readonly folder: string;
  /** The name while the snapshot is being received. */
  readonly partial: string;
  /**
   * The name during the flush. The next start of the node deletes a file with this name, because its content is
   * uncertain after a failed flush.
   */
  readonly draft: string;
  readonly final: string;
}

/** Returns the part of the file name that depends on the identity of the snapshot. */
export const tagOf = ({ term, bytes, id }: IncomingSnapshot): string =>
  crc32(JSON.stringify([term, bytes, id]))
    .toString(16)
    .padStart(8, "0");

interface Parts {
  readonly disk: Disk;
  readonly salt: number;
  readonly expected: IncomingSnapshot;
  readonly paths: ReceiverPaths;
  readonly onFinished: (info: SnapshotInfo) => void;
}

export class SnapshotReceiver {
  readonly #parts: Parts;
  readonly #file: DiskFile;
  #progress: SnapshotProgress;
  #offset: number;
  #isClosed = false;
  /** The most recent call. Each call waits for the previous call, so that they run in order. */
  #running: Promise<unknown> = Promise.resolve();

  private constructor(parts: Parts, file: DiskFile, progress: SnapshotProgress, offset: number) {
    this.#parts = parts;
    this.#file = file;
    this.#progress = progress;
    this.#offset = offset;
  }

  /** @internal Use `SnapshotStore.receive`. */
  static async open(parts: Parts, hasPartial: boolean): Promise<SnapshotReceiver> {
    const { disk, paths } = parts;
    const file = await disk.open(paths.partial, hasPartial ? "existing" : "create");
    try {
      const [progress, offset] = await readValidPart(file, parts);
      if ((await file.size()) > offset) await file.truncate(offset);
      return new SnapshotReceiver(parts, file, progress, offset);
    } catch (error) {
      await file.close().catch(() => {});
      throw error;
    }
  }

  /** The offset of the next chunk to request. */
  get offset(): number {
    return this.#offset;
  }

  /**
   * Appends the bytes that `SnapshotStore.readChunks` has returned for `offset` on the other node.
   *
   * @throws ConclaveError `DATA_CORRUPT` if any chunk is damaged or not the next one. None of the bytes are kept;
   * request them again from `offset`, which is 0 if the earlier chunks belong to another snapshot. `DATA_TOO_NEW`.
   * `DISK_FULL`, `DISK_FAILED`; it can be called again. `CLOSED`
   */
  write(bytes: Uint8Array): Promise<void> {
    return this.#run(async () => {
      const progress = this.#check(bytes);
      if (progress.end !== null && !isConsistent(progress)) {
        await this.#restart();
        throw this.#invalid(0, "the chunks belong to several snapshots");
      }
      await this.#file.write(this.#offset, [bytes]);
      this.#progress = progress;
      this.#offset += bytes.byteLength;
    });
  }

  /**
   * Makes the snapshot durable and adds it to the store. If the disk fails, the received data is deleted.
   *
   * @throws ConclaveError `DATA_CORRUPT` if the snapshot is incomplete, `DISK_FULL`, `DISK_FAILED`, `CLOSED`
   */
  finish(): Promise<SnapshotInfo> {
    return this.#run(async () => {
      const { disk, paths, expected, onFinished } = this.#parts;
      const { header, end, checksum } = this.#progress;
      if (header === null || end === null || this.#offset !== expected.bytes) {
        throw this.#invalid(this.#offset, "the snapshot is incomplete");
      }
      this.#isClosed = true;
      let path = paths.partial;
      try {
        await disk.rename(paths.partial, paths.draft);
        path = paths.draft;
        await this.#file.sync();
        await this.#file.close();
        await disk.rename(paths.draft, paths.final);
        await disk.syncFolder(paths.folder);
      } catch (error) {
        await this.#file.close().catch(() => {});
        await disk.remove(path).catch(() => {});
        throw error;
      }
      const info = { ...header, bytes: this.#offset, checksum };
      onFinished(info);
      return info;
    });
  }

  /** Closes the receiver and deletes the received data. */
  async abandon(): Promise<void> {
    const wasClosed = this.#isClosed;
    await this.close();
    if (wasClosed) return;
    const { disk, paths } = this.#parts;
    await disk.remove(paths.partial).catch((error: unknown) => {
      throw toDiskError(error, `${paths.partial} can't be deleted`);
    });
  }

  /** Closes the receiver and keeps the received data, so that the transfer can be resumed. */
  async close(): Promise<void> {
    await this.#running;
    if (this.#isClosed) return;
    this.#isClosed = true;
    await this.#file.close().catch((error: unknown) => {
      throw toDiskError(error, `${this.#parts.paths.partial} can't be closed`);
    });
  }

  #run<T>(act: () => Promise<T>): Promise<T> {
    const { partial } = this.#parts.paths;
    const done = this.#running.then(async () => {
      if (this.#isClosed) throw new ConclaveError("CLOSED", `${partial} is closed.`);
      return await act();
    });
    const reported = done.catch((error: unknown) => {
      throw toDiskError(error, `${partial} can't be written`);
    });
    this.#running = reported.catch(() => {});
    return reported;
  }

  /** Returns the progress after these bytes. @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW` */
  #check(bytes: Uint8Array): SnapshotProgress {
    const { salt, expected } = this.#parts;
    let progress = this.#progress;
    let at = 0;
    while (at < bytes.byteLength) {
      const result = readChunk(salt, bytes, at);
      if (result.type !== "chunk") throw this.#invalid(this.#offset + at, "a chunk is damaged");
      try {
        progress = addChunk(progress, result.chunk);
        if (!isOf(progress, expected)) throw new RangeError("this is the snapshot of another entry");
      } catch (error) {
        throw this.#invalid(this.#offset + at, error);
      }
      at = result.end;
    }
    const size = this.#offset + bytes.byteLength;
    if (size > expected.bytes || (progress.end !== null && size < expected.bytes)) {
      throw this.#invalid(expected.bytes, "the size differs from the offered one");
    }
    return progress;
  }

  async #restart(): Promise<void> {
    await this.#file.truncate(0);
    this.#progress = INITIAL_PROGRESS;
    this.#offset = 0;
  }

  #invalid(offset: number, why: unknown): ConclaveError {
    return dataError(`The received snapshot of entry ${this.#parts.expected.index}`, offset, why);
  }
}

const isOf = ({ header }: SnapshotProgress, { index, term }: EntryId): boolean =>
  header?.index === index && header.term === term;

/** Returns the valid start of a partial file, and where it ends. A crash may have torn the rest. */
async function readValidPart(
  file: DiskFile,
  { salt, expected, paths }: Parts,
): Promise<[progress: SnapshotProgress, end: number]> {
  let valid: [SnapshotProgress, number] = [INITIAL_PROGRESS, 0];
  try {
    for await (const { progress, end } of scanChunks(file, paths.partial, salt)) {
      if (!isOf(progress, expected) || end > expected.bytes) break;
      valid = [progress, end];
    }
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT", "DATA_TOO_NEW")) throw error;
  }
  return valid;
}
