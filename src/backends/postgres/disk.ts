/**
 * The files of a node, stored as rows. The log, snapshots, backups and restores therefore use the same code and formats
 * as on a disk. That code only appends to its files, and a flush of the log is one statement.
 */

import { ByteWriter } from "../../base/codec/bytes.ts";
import type { Clock, Disk, DiskFile, FolderLock, OpenMode } from "../../base/environment.ts";
import type { Epoch } from "./epoch.ts";
import { FileReader } from "./reader.ts";

/**
 * A file's buffer is written when it reaches this size, even without a flush. The limit is small because an append to
 * the log might have to wait for one such write.
 */
const MAX_BUFFER_BYTES = 512 * 1024;
/**
 * One statement deletes this many bytes, plus the bytes that were appended since the previous such statement. That
 * keeps up with any rate of writes. It is not more, because an append to the log might have to wait for the statement.
 */
const DELETE_BYTES = 1024 * 1024;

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
  readonly #reader: FileReader;
  readonly #files = new Map<string, File>();
  #lastId = 0;
  /**
   * The most recently queued deletion. Files are deleted one after the other, so that other writes can run in between.
   */
  #deleted: Promise<void> = Promise.resolve();
  /** See `DELETE_BYTES`. */
  #appendedBytes = 0;

  private constructor(epoch: Epoch, clock: Clock) {
    this.#epoch = epoch;
    this.#reader = new FileReader(epoch, clock);
  }

  /** @throws as `Epoch` does, like all methods */
  static async open(epoch: Epoch, clock: Clock): Promise<TableDisk> {
    const disk = new TableDisk(epoch, clock);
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
    return start < end ? this.#reader.read({ file: file.id, start, end }) : new Uint8Array(0);
  }

  async #append(file: File, offset: number, chunks: readonly Uint8Array[]): Promise<void> {
    if (offset !== file.size) throw systemError("ENOTSUP", `${file.name} can only grow at its end`);
    const bytes = chunks.reduce((sum, { byteLength }) => sum + byteLength, 0);
    if (bytes === 0) return;
    file.buffer ??= new ByteWriter(bytes);
    for (const chunk of chunks) file.buffer.raw(chunk);
    file.size += bytes;
    this.#appendedBytes += bytes;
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
    if (name === null && openCount === 0) this.#deleted = this.#deleted.then(() => this.#delete(id, size));
  }

  async #delete(file: number, size: number): Promise<void> {
    let start = size;
    // Earlier appends do not count, because they could make the first statement delete a whole large file.
    this.#appendedBytes = 0;
    do {
      start = Math.max(0, start - DELETE_BYTES - this.#appendedBytes);
      this.#appendedBytes = 0;
      await this.#epoch.write({ type: "delete", file, start }).catch(() => {});
    } while (start > 0 && !this.#epoch.lost.aborted);
  }
}
