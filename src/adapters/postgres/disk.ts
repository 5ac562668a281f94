/**
 * The files of a node, stored as rows. The log, snapshots, backups and restores therefore use the same code and formats
 * as on a disk. That code only appends to its files, and a flush of the log is one statement.
 */

import { ByteWriter } from "../../platform/codec/bytes.ts";
import type { Disk, DiskFile, FolderLock, OpenMode } from "../../platform/runtime/environment.ts";
import type { Epoch } from "./epoch.ts";

/**
 * A file's buffer is written when it reaches this size, even without a flush. The limit is small because an append to
 * the log might have to wait for one such write.
 */
const MAX_BUFFER_BYTES = 512 * 1024;
/**
 * The maximum bytes that one statement deletes. It is limited, because an append to the log might have to wait for that
 * statement.
 */
const MAX_DELETE_BYTES = 1024 * 1024;
/**
 * Files are read in pieces of this size. Smaller pieces would need more round trips, and larger pieces would delay
 * heartbeats.
 */
const READ_BYTES = 2 * 1024 * 1024;

interface File {
  readonly id: number;
  /** Null once the file is removed. Its blocks are deleted when it is no longer open. */
  name: string | null;
  /** The size of the file, including the bytes in `buffer`. */
  size: number;
  buffer: ByteWriter | null;
  /** The most recent write of the file's blocks. */
  written: Promise<void>;
  openCount: number;
}

const systemError = (code: string, text: string): Error => Object.assign(new Error(`${code}: ${text}`), { code });
const nameOf = (path: string): string => path.slice(path.lastIndexOf("/") + 1);

/** A disk with one folder. Only the holder of the lock writes, so it keeps the names and sizes in memory. */
export class TableDisk implements Disk {
  readonly isAppendOnly = true;
  readonly #epoch: Epoch;
  readonly #files = new Map<string, File>();
  #lastId = 0;
  /** The most recently read bytes. They stay valid, because files only grow. */
  #window: { readonly file: File; readonly start: number; readonly bytes: Uint8Array } | null = null;

  private constructor(epoch: Epoch) {
    this.#epoch = epoch;
  }

  /** @throws as `Epoch` does, like all methods */
  static async open(epoch: Epoch): Promise<TableDisk> {
    const disk = new TableDisk(epoch);
    for (const row of await epoch.readFiles()) {
      const file: File = { ...row, buffer: null, written: Promise.resolve(), openCount: 0 };
      disk.#lastId = Math.max(disk.#lastId, file.id);
      if (file.name === null) disk.#deleteIfUnused(file);
      else disk.#files.set(file.name, file);
    }
    return disk;
  }

  async makeFolder(): Promise<void> {}

  /** Does nothing, because each change of a name is already durable. */
  async syncFolder(): Promise<void> {}

  /** Does nothing, because the holder of the epoch already has the lock, and the database checks each write. */
  async lock(): Promise<FolderLock> {
    return { hasSeenOwnerEnd: false, isHeld: () => true, release: async () => {} };
  }

  async list(): Promise<string[]> {
    return [...this.#files.keys()].sort();
  }

  async open(path: string, mode: OpenMode): Promise<DiskFile> {
    const file = mode === "create" ? await this.#create(path) : this.#find(path);
    let isOpen = true;
    file.openCount++;
    return {
      size: async () => file.size,
      read: (offset, length) => this.#read(file, offset, Math.min(offset + length, file.size)),
      write: (offset, chunks) => this.#append(file, offset, chunks),
      truncate: () => Promise.reject(systemError("ENOTSUP", `${path} can only grow`)),
      sync: () => this.#flush(file),
      close: async () => {
        if (!isOpen) return;
        isOpen = false;
        await this.#flush(file);
        file.openCount--;
        this.#deleteIfUnused(file);
      },
    };
  }

  async rename(from: string, to: string): Promise<void> {
    await this.#setName(this.#find(from), nameOf(to));
  }

  async remove(path: string): Promise<void> {
    await this.#setName(this.#find(path), null);
  }

  #find(path: string): File {
    const file = this.#files.get(nameOf(path));
    if (file === undefined) throw systemError("ENOENT", path);
    return file;
  }

  async #create(path: string): Promise<File> {
    const name = nameOf(path);
    if (this.#files.has(name)) throw systemError("EEXIST", path);
    const id = ++this.#lastId;
    const written = this.#epoch.write({ type: "create", file: id, name });
    const file: File = { id, name, size: 0, buffer: null, written, openCount: 0 };
    this.#files.set(name, file);
    await written;
    return file;
  }

  /**
   * Changes the names in memory without waiting for the write. That is safe because later writes are queued behind it.
   */
  #setName(file: File, name: string | null): Promise<void> {
    const renamed = this.#epoch.write({ type: "rename", file: file.id, name });
    if (file.name !== null) this.#files.delete(file.name);
    const replaced = name === null ? undefined : this.#files.get(name);
    if (replaced !== undefined) replaced.name = null;
    if (name !== null) this.#files.set(name, file);
    file.name = name;
    this.#deleteIfUnused(replaced ?? file);
    return renamed;
  }

  async #read(file: File, start: number, end: number): Promise<Uint8Array> {
    await this.#flush(file);
    if (start >= end) return new Uint8Array(0);
    const last = this.#window;
    const known =
      last?.file === file && last.start <= start ? last.bytes.subarray(start - last.start) : new Uint8Array(0);
    if (known.byteLength >= end - start) return known.slice(0, end - start);
    const pieces = new ByteWriter(end - start + READ_BYTES).raw(known);
    for (let from = start + known.byteLength; from < end; from += READ_BYTES) {
      pieces.raw(await this.#epoch.read(file.id, from, from + READ_BYTES));
    }
    const bytes = pieces.finish();
    this.#window = { file, start, bytes };
    return bytes.slice(0, end - start);
  }

  async #append(file: File, offset: number, chunks: readonly Uint8Array[]): Promise<void> {
    if (offset !== file.size) throw systemError("ENOTSUP", `${file.name} can only grow at its end`);
    const bytes = chunks.reduce((sum, { byteLength }) => sum + byteLength, 0);
    if (bytes === 0) return;
    file.buffer ??= new ByteWriter(bytes);
    for (const chunk of chunks) file.buffer.raw(chunk);
    file.size += bytes;
    if (file.buffer.length >= MAX_BUFFER_BYTES) await this.#flush(file);
  }

  #flush(file: File): Promise<void> {
    if (file.buffer === null) return file.written;
    const bytes = file.buffer.finish();
    file.buffer = null;
    file.written = this.#epoch.write({ type: "append", file: file.id, start: file.size - bytes.byteLength, bytes });
    return file.written;
  }

  /**
   * Deletes the blocks of a removed and closed file in the background. If the lock is lost first, the next holder
   * continues.
   */
  #deleteIfUnused({ id, name, size, openCount }: File): void {
    const deleteFrom = async (end: number): Promise<void> => {
      const start = Math.max(0, end - MAX_DELETE_BYTES);
      await this.#epoch.write({ type: "delete", file: id, start });
      if (start > 0) await deleteFrom(start);
    };
    if (name === null && openCount === 0) deleteFrom(size).catch(() => {});
  }
}
