/**
 * A `Disk` in memory, mainly for tests. It can return a copy of itself as it would be after a crash: with everything
 * that was synced, and as much of the rest as the test chooses. It assumes the worst behaviour of real file systems. A
 * new file is lost if its folder was not synced, and a later sync does not write the data of a sync that has failed.
 */

import { joinBytes } from "../../base/codec/bytes.ts";
import type { Disk, DiskFile, FolderLock, OpenMode } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";

/** The operations of a `Disk` and its files. */
export type DiskOperation = "list" | "create" | "open" | "rename" | "remove" | "syncFolder" | FileOperation;
type FileOperation = "size" | "read" | "write" | "truncate" | "sync" | "close";

/** Which of the changes that were not synced survive a crash; by default none. */
export interface CrashOptions {
  /** How many bytes of the writes survive, oldest first. A truncation counts as one byte. */
  readonly bytesKept?: number;
  /** Replaces lost bytes at the end of a file: by nothing, by zeros, or by their complement. */
  readonly tail?: "lost" | "zeros" | "garbage";
  /** How many creations, renamings and removals of files survive, oldest first. */
  readonly namesKept?: number;
}

/** Holds back all operations of one kind until it is released; see `MemoryDisk.hold`. */
export interface Gate {
  /** Resolves when the first operation waits. */
  readonly reached: Promise<void>;
  release(): void;
}

/** The bytes of a file. */
class Content {
  #buffer: Uint8Array;
  #length: number;

  constructor(bytes: Uint8Array = new Uint8Array(0)) {
    this.#buffer = bytes;
    this.#length = bytes.byteLength;
  }

  get length(): number {
    return this.#length;
  }

  copy(): Content {
    return new Content(this.read(0, this.#length));
  }

  read(offset: number, length: number): Uint8Array {
    return this.#buffer.slice(offset, Math.min(offset + length, this.#length));
  }

  /** Fills a gap between the old end and `offset` with zeros. */
  write(offset: number, bytes: Uint8Array): void {
    const length = Math.max(this.#length, offset + bytes.byteLength);
    if (length > this.#buffer.byteLength) {
      const buffer = new Uint8Array(Math.max(length, 2 * this.#buffer.byteLength));
      buffer.set(this.#buffer.subarray(0, this.#length));
      this.#buffer = buffer;
    }
    this.#buffer.set(bytes, offset);
    this.#length = length;
  }

  flipBit(bit: number): void {
    const at = Math.floor(bit / 8);
    this.#buffer[at] = (this.#buffer[at] ?? 0) ^ (1 << (bit % 8));
  }

  truncate(length: number): void {
    if (length > this.#length) this.write(length, EMPTY);
    else this.#buffer.fill(0, length, this.#length);
    this.#length = length;
  }
}

const EMPTY = new Uint8Array(0);
const NEED_DESCRIPTOR: readonly DiskOperation[] = ["list", "create", "open", "syncFolder"];

interface Inode {
  /** The content that a read returns. */
  readonly content: Content;
  /** The content that would survive a crash. */
  readonly durable: Content;
}

type UnsyncedChange =
  | { readonly inode: Inode; readonly type: "write"; readonly offset: number; readonly bytes: Uint8Array }
  | { readonly inode: Inode; readonly type: "truncate"; readonly length: number };

/** A change of file names: paths, and the file that each refers to afterwards. */
type NameChange = readonly (readonly [path: string, inode: Inode | null])[];

interface Fault {
  readonly operation: DiskOperation;
  readonly code: string;
  readonly bytesWritten: number;
}

/** On Windows, `path.resolve` turns /data into C:\data. This disk has the same paths on every system. */
const normalize = (path: string): string =>
  path.includes("\\") ? path.replace(/^([A-Za-z]:|\\\\[^\\]+\\[^\\]+)/, "").replaceAll("\\", "/") : path;
const folderOf = (path: string): string => path.slice(0, Math.max(path.lastIndexOf("/"), 0));
const nameOf = (path: string): string => path.slice(path.lastIndexOf("/") + 1);
const sizeOf = (change: UnsyncedChange): number => (change.type === "write" ? change.bytes.byteLength : 1);
const systemError = (code: string, path: string): Error => Object.assign(new Error(`${code}: ${path}`), { code });

function apply(content: Content, change: UnsyncedChange): void {
  if (change.type === "truncate") content.truncate(change.length);
  else content.write(change.offset, change.bytes);
}

/** Applies the first `kept` bytes of a change. The rest of what it overwrites keeps its old value. */
function applyTorn(content: Content, change: UnsyncedChange, kept: number, tail: CrashOptions["tail"]): void {
  if (kept >= sizeOf(change)) {
    apply(content, change);
    return;
  }
  if (change.type === "truncate") return;
  const { offset, bytes } = change;
  if (kept > 0) content.write(offset, bytes.subarray(0, kept));
  const lost = bytes.subarray(Math.max(content.length - offset, 0));
  if (tail === "zeros") content.write(offset + bytes.byteLength, EMPTY);
  if (tail === "garbage" && lost.byteLength > 0) {
    content.write(
      offset + bytes.byteLength - lost.byteLength,
      lost.map((byte) => ~byte),
    );
  }
}

function rename(names: Map<string, Inode>, change: NameChange): void {
  for (const [path, inode] of change) {
    if (inode === null) names.delete(path);
    else names.set(path, inode);
  }
}

/** A disk in memory that simulates crashes, slow operations, errors and a full disk. */
export class MemoryDisk implements Disk {
  /** Called after each operation that changes something. The function can call `crash`. */
  onOperation: (operation: DiskOperation, path: string) => void = () => {};
  /**
   * Set this to slow operations down: each operation waits for the promise that this function returns. A sync covers
   * only what was written before the sync started.
   */
  delay: (operation: DiskOperation, path: string) => Promise<void> | null = () => null;
  /** By how many bytes the files can grow before the disk is full. */
  freeBytes = Number.POSITIVE_INFINITY;
  /** While this is false, operations that need a file descriptor fail with EMFILE. */
  hasFreeDescriptors = true;
  readonly #folders = new Set<string>();
  readonly #names = new Map<string, Inode>();
  readonly #durableNames = new Map<string, Inode>();
  #changes: UnsyncedChange[] = [];
  #nameChanges: NameChange[] = [];
  #faults: Fault[] = [];
  readonly #locks = new Map<string, FolderLock>();
  #hasDeletedLock = false;
  readonly #gates = new Map<DiskOperation, { readonly open: Promise<void>; readonly reached: () => void }>();

  constructor(folders: readonly string[] = []) {
    for (const folder of folders) this.#folders.add(folder);
  }

  /** The highest useful value of `bytesKept` in `CrashOptions`. */
  get unsyncedBytes(): number {
    return this.#changes.reduce((sum, change) => sum + sizeOf(change), 0);
  }

  /** The highest useful value of `namesKept` in `CrashOptions`. */
  get unsyncedNames(): number {
    return this.#nameChanges.length;
  }

  /** Returns the disk as it would be after a crash of the host now. The original disk does not change. */
  crash({ bytesKept = 0, tail = "lost", namesKept = 0 }: CrashOptions = {}): MemoryDisk {
    const names = new Map(this.#durableNames);
    for (const change of this.#nameChanges.slice(0, namesKept)) rename(names, change);
    const contents = new Map<Inode, Content>();
    let kept = bytesKept;
    for (const change of this.#changes) {
      const content = contents.get(change.inode) ?? change.inode.durable.copy();
      contents.set(change.inode, content);
      applyTorn(content, change, Math.max(kept, 0), tail);
      kept -= sizeOf(change);
    }
    const after = new MemoryDisk([...this.#folders]);
    after.freeBytes = this.freeBytes;
    for (const [path, inode] of names) {
      const content = contents.get(inode) ?? inode.durable;
      after.putFile(path, content.read(0, content.length));
    }
    return after;
  }

  /** Returns the disk as it would be after the process is killed now: nothing is lost, and nothing more is synced. */
  kill(): MemoryDisk {
    const after = new MemoryDisk([...this.#folders]);
    after.freeBytes = this.freeBytes;
    const copies = new Map<Inode, Inode>();
    const copyOf = (inode: Inode): Inode => {
      const copy = copies.get(inode) ?? { content: inode.content.copy(), durable: inode.durable.copy() };
      copies.set(inode, copy);
      return copy;
    };
    for (const [path, inode] of this.#names) after.#names.set(path, copyOf(inode));
    for (const [path, inode] of this.#durableNames) after.#durableNames.set(path, copyOf(inode));
    after.#changes = this.#changes.map((change) => ({ ...change, inode: copyOf(change.inode) }));
    after.#nameChanges = this.#nameChanges.map((change) =>
      change.map(([path, inode]) => [path, inode && copyOf(inode)] as const),
    );
    return after;
  }

  /** Makes the next operation of a kind fail. A write fails after `bytesWritten` bytes. */
  failNext(operation: DiskOperation, code: "ENOSPC" | "EDQUOT" | "EIO", bytesWritten = 0): void {
    this.#faults.push({ operation, code, bytesWritten });
  }

  /** Cancels the faults of `failNext` that have not occurred yet. */
  clearFaults(): void {
    this.#faults = [];
  }

  /** Holds back all operations of one kind until the gate is released. */
  hold(operation: DiskOperation): Gate {
    let release: () => void = () => {};
    const open = new Promise<void>((resolve) => {
      release = () => {
        this.#gates.delete(operation);
        resolve();
      };
    });
    const reached = new Promise<void>((resolve) => this.#gates.set(operation, { open, reached: resolve }));
    return { reached, release };
  }

  /** The paths of all files, sorted. */
  paths(): string[] {
    return [...this.#names.keys()].sort();
  }

  bytesOf(path: string): Uint8Array {
    const { content } = this.#inode(path);
    return content.read(0, content.length);
  }

  /** Creates or replaces a file durably. */
  putFile(given: string, content: Uint8Array): void {
    const path = normalize(given);
    const inode = { content: new Content(content.slice()), durable: new Content(content.slice()) };
    this.#names.set(path, inode);
    this.#durableNames.set(path, inode);
  }

  /** Deletes a file durably. */
  deleteFile(path: string): void {
    this.#names.delete(path);
    this.#durableNames.delete(path);
  }

  /** Returns the content of a file after `crash()`; null if the file would be lost. */
  durableBytesOf(path: string): Uint8Array | null {
    const durable = this.#durableNames.get(path)?.durable;
    return durable?.read(0, durable.length) ?? null;
  }

  /** Flips one bit of a file durably, even if the file is open. */
  flipBit(path: string, bit: number): void {
    const { content, durable } = this.#inode(path);
    content.flipBit(bit);
    durable.flipBit(bit);
  }

  async makeFolder(given: string): Promise<void> {
    const path = normalize(given);
    for (let folder = path; folder !== ""; folder = folderOf(folder)) this.#folders.add(folder);
  }

  async list(given: string): Promise<string[]> {
    const path = normalize(given);
    await this.#begin("list", path);
    if (!this.#folders.has(path)) throw systemError("ENOENT", path);
    const inside = [...this.#names.keys(), ...this.#folders].filter((name) => folderOf(name) === path);
    return inside.map(nameOf).sort();
  }

  async open(given: string, mode: OpenMode): Promise<DiskFile> {
    const path = normalize(given);
    await this.#begin(mode === "create" ? "create" : "open", path);
    if (mode !== "create") return this.#fileOf(this.#inode(path), path);
    if (!this.#folders.has(folderOf(path))) throw systemError("ENOENT", path);
    if (this.#names.has(path)) throw systemError("EEXIST", path);
    const inode = { content: new Content(), durable: new Content() };
    this.#change("create", path, [[path, inode]]);
    return this.#fileOf(inode, path);
  }

  async rename(source: string, target: string): Promise<void> {
    const from = normalize(source);
    const to = normalize(target);
    await this.#begin("rename", from);
    this.freeBytes += this.#names.get(to)?.content.length ?? 0;
    this.#change("rename", from, [
      [from, null],
      [to, this.#inode(from)],
    ]);
  }

  async remove(given: string): Promise<void> {
    const path = normalize(given);
    await this.#begin("remove", path);
    this.freeBytes += this.#inode(path).content.length;
    this.#change("remove", path, [[path, null]]);
  }

  async syncFolder(given: string): Promise<void> {
    const path = normalize(given);
    await this.#begin("syncFolder", path);
    const isInside = (change: NameChange): boolean => change.some(([name]) => folderOf(name) === path);
    for (const change of this.#nameChanges.filter(isInside)) rename(this.#durableNames, change);
    this.#nameChanges = this.#nameChanges.filter((change) => !isInside(change));
    this.onOperation("syncFolder", path);
  }

  async lock(given: string): Promise<FolderLock> {
    const path = normalize(given);
    if (!this.#folders.has(path)) throw systemError("ENOENT", path);
    if (this.#locks.has(path)) throw new ConclaveError("DATA_LOCKED", `${path} is locked.`);
    const lock: FolderLock = {
      hasSeenOwnerEnd: !this.#hasDeletedLock,
      isHeld: () => this.#locks.get(path) === lock,
      release: async () => void (lock.isHeld() && this.#locks.delete(path)),
    };
    this.#locks.set(path, lock);
    return lock;
  }

  /** Deletes the lock of a folder while its owner runs, as a clean-up job might. */
  deleteLock(path: string): void {
    this.#locks.delete(normalize(path));
    this.#hasDeletedLock = true;
  }

  #inode(path: string): Inode {
    const inode = this.#names.get(path);
    if (inode === undefined) throw systemError("ENOENT", path);
    return inode;
  }

  #change(operation: DiskOperation, path: string, change: NameChange): void {
    rename(this.#names, change);
    this.#nameChanges.push(change);
    this.onOperation(operation, path);
  }

  #fault(operation: DiskOperation): Fault | undefined {
    const fault = this.#faults.find((one) => one.operation === operation);
    this.#faults = this.#faults.filter((one) => one !== fault);
    return fault;
  }

  /** Returns the fault of a write of `bytes` bytes up to the offset `end`, if the disk is too full for it. */
  #noSpaceFault({ content }: Inode, end: number, bytes: number): Fault | undefined {
    const missing = end - content.length - this.freeBytes;
    if (missing <= 0) return undefined;
    return { operation: "write", code: "ENOSPC", bytesWritten: Math.max(0, bytes - missing) };
  }

  async #begin(operation: DiskOperation, path: string): Promise<void> {
    const gate = this.#gates.get(operation);
    gate?.reached();
    await gate?.open;
    await this.delay(operation, path);
    if (!this.hasFreeDescriptors && NEED_DESCRIPTOR.includes(operation)) throw systemError("EMFILE", path);
    // Writes and syncs call `#fault` themselves, because they can have an effect before they fail.
    if (operation === "write" || operation === "sync") return;
    const fault = this.#fault(operation);
    if (fault !== undefined) throw systemError(fault.code, path);
  }

  #fileOf(inode: Inode, path: string): DiskFile {
    let isOpen = true;
    const begin = async (operation: FileOperation): Promise<void> => {
      if (!isOpen) throw systemError("EBADF", path);
      await this.#begin(operation, path);
    };
    const applyChange = (change: UnsyncedChange): void => {
      apply(inode.content, change);
      this.#changes.push(change);
    };
    return {
      size: async () => {
        await begin("size");
        return inode.content.length;
      },
      read: async (offset, length) => {
        await begin("read");
        return inode.content.read(offset, length);
      },
      write: async (offset, chunks) => {
        await begin("write");
        const whole = new Uint8Array(joinBytes(chunks)); // A copy, because the caller may reuse its bytes.
        const fault = this.#fault("write") ?? this.#noSpaceFault(inode, offset + whole.byteLength, whole.byteLength);
        const bytes = whole.subarray(0, fault?.bytesWritten);
        const before = inode.content.length;
        if (bytes.byteLength > 0) applyChange({ inode, type: "write", offset, bytes });
        this.freeBytes -= inode.content.length - before;
        this.onOperation("write", path);
        if (fault !== undefined) throw systemError(fault.code, path);
      },
      truncate: async (length) => {
        await begin("truncate");
        this.freeBytes += inode.content.length - length;
        applyChange({ inode, type: "truncate", length });
        this.onOperation("truncate", path);
      },
      sync: async (expectedPath) => {
        const covered = new Set(this.#changes.filter((change) => change.inode === inode));
        await begin("sync");
        // Skip the changes that another sync has already made durable, because a later sync might have finished first.
        const synced = this.#changes.filter((change) => covered.has(change));
        this.#changes = this.#changes.filter((change) => !covered.has(change));
        const fault = this.#fault("sync");
        if (fault !== undefined) throw systemError(fault.code, path);
        for (const change of synced) apply(inode.durable, change);
        this.onOperation("sync", path);
        if (expectedPath !== undefined && this.#names.get(normalize(expectedPath)) !== inode)
          throw systemError("ENOENT", path);
      },
      close: async () => {
        await begin("close");
        isOpen = false;
      },
    };
  }
}
