/**
 * Receives a snapshot from another node, and then those of its payloads that this node lacks. Every chunk is
 * written to the disk as it arrives, so that an interrupted transfer is resumed after the last complete chunk, even
 * after a restart.
 */

import { joinBytes } from "../base/codec/bytes.ts";
import { crc32 } from "../base/codec/crc32.ts";
import type { Disk, DiskFile } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import { dataError, removeIfExists, toDiskError } from "./files.ts";
import { bytesOfFiles } from "./payload-format.ts";
import type { PayloadReceiver } from "./payload-receiver.ts";
import type { PayloadStore } from "./payload-store.ts";
import {
  type FileCopy,
  type ReadableSnapshot,
  relocated,
  selectRecords,
  type Transfer,
  toSourceOffset,
} from "./payload-transfer.ts";
import { createLister } from "./payload-writer.ts";
import { readSnapshot, scanChunks, writeSnapshot } from "./snapshot-file.ts";
import {
  addChunk,
  INITIAL_PROGRESS,
  isConsistent,
  readChunk,
  type SnapshotHeader,
  type SnapshotInfo,
  type SnapshotProgress,
} from "./snapshot-format.ts";
import type { EntryId } from "./wal-format.ts";

/** A snapshot that another node offers to send. */
export interface IncomingSnapshot extends EntryId {
  /** The size of its file and of its payload files. */
  readonly bytes: number;
  /**
   * Identifies the file. Another node's snapshot of the same entry can differ, and can't be used to resume a transfer.
   */
  readonly id: string;
}

/** The paths of a received snapshot. The file has the names `partial`, `draft` and `final`, in this order. */
interface ReceiverPaths {
  readonly folder: string;
  /** The name while the snapshot is being received. */
  readonly partial: string;
  /** The copy of `partial` that replaces it if payloads have other places on this node. */
  readonly relocated: string;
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
  readonly maxChunkBytes: number | undefined;
  readonly payloads: Pick<PayloadStore, "hasIntact" | "receive" | "addReceived">;
  /** Called when the snapshot's own file is complete, before any payload is received. */
  readonly plan: (incoming: ReadableSnapshot) => Promise<Transfer>;
  /** Calls `store` while the node writes no snapshot of the same entry. */
  readonly inTurn: (store: () => Promise<SnapshotInfo>) => Promise<SnapshotInfo>;
  /** Called when the snapshot has its final name, and when that name is durable. */
  readonly onRenamed: (info: SnapshotInfo) => void;
  readonly onFinished: (info: SnapshotInfo) => void;
}

export class SnapshotReceiver {
  readonly #parts: Parts;
  #file: DiskFile;
  #progress: SnapshotProgress;
  /** The size of the snapshot's own file so far. */
  #offset: number;
  /** Null until the snapshot's own file is complete. */
  #transfer: Transfer | null = null;
  /** The number of the transfer's copies that this node has, counted from the start of the list. */
  #completeFiles = 0;
  #payloadFile: PayloadReceiver | null = null;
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
      const receiver = new SnapshotReceiver(parts, file, progress, offset);
      if (progress.end !== null) await receiver.#beginPayloads();
      return receiver;
    } catch (error) {
      await file.close().catch(() => {});
      throw error;
    }
  }

  /** The offset of the next chunk to request. */
  get offset(): number {
    if (this.#transfer === null) return this.#offset;
    const copy = this.#transfer.copies[this.#completeFiles];
    return copy === undefined ? this.#parts.expected.bytes : toSourceOffset(copy, this.#payloadFile?.offset ?? 0);
  }

  /** The disk space that the rest of the transfer takes; null until the snapshot's own file is complete. */
  get neededBytes(): number | null {
    if (this.#transfer === null) return null;
    const { copies, relocate } = this.#transfer;
    const lacking = copies.map(({ info }) => info).filter(({ name }) => !this.#parts.payloads.hasIntact(name));
    const partialBytes = this.#isClosed ? 0 : (this.#payloadFile?.offset ?? 0);
    return bytesOfFiles(lacking) - partialBytes + (relocate === null ? 0 : this.#offset);
  }

  /** Returns whether this node lacks payloads between two offsets. False until the snapshot's own file is complete. */
  lacksPayloads(from: number, to: number): boolean {
    const isLacking = ({ info, ranges }: FileCopy): boolean =>
      ranges.some(({ start, end }) => start < to && end > from) && !this.#parts.payloads.hasIntact(info.name);
    return this.#transfer?.copies.some(isLacking) ?? false;
  }

  get isOpen(): boolean {
    return !this.#isClosed;
  }

  /**
   * Appends the bytes that `SnapshotStore.readChunks` has returned for `offset` on the other node.
   *
   * @throws ConclaveError `DATA_CORRUPT` if any chunk is damaged or not the next one. None of the bytes are kept;
   * request them again from `offset`, which is 0 if the earlier chunks belong to another snapshot. `DATA_TOO_NEW`.
   * `DISK_FULL`, `DISK_FAILED`, after which a new receiver can resume. `CLOSED`
   */
  write(bytes: Uint8Array): Promise<void> {
    return this.#run(async () => {
      const copy = this.#transfer?.copies[this.#completeFiles];
      if (copy !== undefined && this.#payloadFile !== null) {
        await this.#payloadFile.write(joinBytes(selectRecords(copy, this.offset, bytes)));
        return this.#skipCompleteFiles();
      }
      const progress = this.#check(bytes);
      if (progress.end !== null && !isConsistent(progress)) {
        await this.#restart();
        throw this.#invalid(0, "the chunks belong to several snapshots");
      }
      await this.#file.write(this.#offset, [bytes]);
      this.#progress = progress;
      this.#offset += bytes.byteLength;
      if (progress.end !== null) await this.#beginPayloads();
    });
  }

  /**
   * Makes the snapshot durable and adds it to the store. If the disk fails, the received data is deleted.
   *
   * @throws ConclaveError `DATA_CORRUPT` if the snapshot is incomplete, `DISK_FULL`, `DISK_FAILED`, `CLOSED`
   */
  finish(): Promise<SnapshotInfo> {
    return this.#run(() => this.#parts.inTurn(() => this.#store()));
  }

  async #store(): Promise<SnapshotInfo> {
    const { disk, paths, onRenamed, onFinished } = this.#parts;
    const { header, payloads, checksum } = this.#progress;
    const transfer = this.#transfer;
    if (header === null || transfer === null || this.#completeFiles < transfer.copies.length) {
      throw this.#invalid(this.offset, "the snapshot is incomplete");
    }
    const rewritten = await this.#relocate(header, transfer);
    const info = rewritten ?? { ...header, ...payloads, bytes: this.#offset, checksum };
    this.#isClosed = true;
    let path = rewritten === null ? paths.partial : paths.relocated;
    try {
      // A crash must not leave the snapshot without the names of its payload files.
      if (payloads.files.length > 0) await disk.syncFolder(paths.folder);
      await disk.rename(path, paths.draft);
      path = paths.draft;
      await this.#file.sync();
      await this.#file.close();
      await disk.rename(paths.draft, paths.final);
      onRenamed(info);
      await disk.syncFolder(paths.folder);
    } catch (error) {
      await this.#file.close().catch(() => {});
      await disk.remove(path).catch(() => {});
      throw error;
    }
    onFinished(info);
    return info;
  }

  /**
   * Closes the receiver and deletes the received snapshot. Its payload files stay, because a newer one lists them too.
   */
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
    await Promise.all([this.#file.close(), this.#payloadFile?.close()]).catch((error: unknown) => {
      throw toDiskError(error, `${this.#parts.paths.partial} can't be closed`);
    });
  }

  /** The snapshot as the other node has written it. */
  get #incoming(): ReadableSnapshot {
    const { disk, paths, salt } = this.#parts;
    const { files } = this.#progress.payloads;
    return { bytes: this.#offset, files, read: () => readSnapshot(disk, paths.partial, salt, files) };
  }

  /** Replaces the received file by one with this node's places of the payloads. Returns null if they are the same. */
  async #relocate(header: SnapshotHeader, { copies, ownFiles, relocate }: Transfer): Promise<SnapshotInfo | null> {
    if (relocate === null) return null;
    const { disk, paths, salt, maxChunkBytes } = this.#parts;
    const lister = createLister(disk, paths.folder, [...ownFiles, ...copies.map(({ info }) => info)]);
    const received = this.#file;
    this.#file = await disk.open(paths.relocated, "create");
    try {
      await received.close();
      const pieces = relocated(this.#incoming.read(), relocate);
      const info = await writeSnapshot(this.#file, salt, header, pieces, maxChunkBytes, lister);
      await disk.remove(paths.partial);
      return info;
    } catch (error) {
      await removeIfExists(disk, paths.relocated).catch(() => {});
      throw error;
    }
  }

  async #beginPayloads(): Promise<void> {
    this.#transfer = await this.#parts.plan(this.#incoming);
    await this.#skipCompleteFiles();
  }

  /** Stores the payload file that is being received if it is complete, and opens the next one that this node lacks. */
  async #skipCompleteFiles(): Promise<void> {
    const { payloads } = this.#parts;
    for (const { info } of this.#transfer?.copies.slice(this.#completeFiles) ?? []) {
      this.#payloadFile ??= await payloads.receive(info);
      if (this.#payloadFile?.isComplete === false) return;
      if (this.#payloadFile !== null) await payloads.addReceived(this.#payloadFile);
      this.#payloadFile = null;
      this.#completeFiles++;
    }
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
    const size = this.#offset + bytes.byteLength + bytesOfFiles(progress.payloads.files);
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
