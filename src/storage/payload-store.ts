/**
 * The payload files of a node. Each snapshot writes new files, and lists all files that it needs. A file never
 * changes, and is complete and durable as soon as it has its final name.
 *
 * A file is deleted when no snapshot lists it, and neither the replicated state, a read nor a transfer needs it. To get
 * there, a snapshot copies the live payloads out of files that are mostly dead, small or damaged.
 */

import type { PayloadHandle } from "../base/codec/payload.ts";
import type { Disk } from "../base/environment.ts";
import { type ConclaveError, hasCode, invalidArgument } from "../base/errors.ts";
import { dataError, removeIfExists, withFile } from "./files.ts";
import {
  bytesOfFiles,
  isPayloadFile,
  NO_PAYLOADS,
  type PayloadFileInfo,
  type PayloadList,
  readRecords,
  scanRecords,
} from "./payload-format.ts";
import { ANY_BUDGET, type CopyBudget, isSparse, type PayloadPlan, planFiles } from "./payload-plan.ts";
import { type PayloadContent, PayloadReader } from "./payload-reader.ts";
import { PARTIAL_PAYLOADS, PayloadReceiver, RECEIVED_DRAFT } from "./payload-receiver.ts";
import { PAYLOAD_DRAFT, PayloadWriter } from "./payload-writer.ts";
import { UnreadableFiles } from "./unreadable-files.ts";

export class PayloadStore {
  /** Called when a file is first found to be damaged. The next snapshot replaces the file. */
  onDamaged: (error: ConclaveError) => void = () => {};
  /** The number of files that were found to be damaged, including those that are replaced by now. */
  damagedFileCount = 0;
  readonly unreadable: UnreadableFiles;
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #smallFileBytes: number;
  readonly #reader: PayloadReader;
  /** The files in the folder, including those that are partly received. */
  readonly #names = new Set<string>();
  readonly #damagedFiles = new Set<string>();
  #damaged = new Set<PayloadHandle>();
  /** The number of repaired payloads that no snapshot has written yet. */
  #repairedCount = 0;
  #current = NO_PAYLOADS;
  #bytes = 0;
  #sparse: readonly PayloadFileInfo[] = [];
  /** The files that are kept for a snapshot that is being received. */
  #incoming: ReadonlySet<string> = new Set();
  /** The files of a snapshot that is being written. */
  #unlisted: string[] = [];
  /** The files from which whole records are being read. A name occurs once for each such read. */
  readonly #scanned: string[] = [];
  #removing: Promise<unknown> = Promise.resolve();

  /** @param smallFileBytes files with less live data are merged */
  constructor(disk: Disk, folder: string, smallFileBytes: number) {
    this.#disk = disk;
    this.#folder = folder;
    this.#smallFileBytes = smallFileBytes;
    this.unreadable = new UnreadableFiles(disk, folder);
    this.#reader = new PayloadReader(disk, folder, this.unreadable, (payload, file, offset) => {
      this.#damaged.add(payload);
      this.#report(
        file,
        dataError(this.#pathOf(file), offset, "a payload is incomplete, or its checksum does not match"),
      );
    });
  }

  /** Takes over the files of the folder, and deletes what a crash has left unfinished. */
  async load(names: readonly string[]): Promise<void> {
    for (const name of names) {
      if (name === PAYLOAD_DRAFT || name === RECEIVED_DRAFT) await this.#disk.remove(this.#pathOf(name));
      else if (isPayloadFile(finalNameOf(name))) this.#names.add(name);
    }
  }

  /** Returns true if the folder has a file, and no damage was found in it. */
  hasIntact(name: string): boolean {
    return this.#names.has(name) && !this.#damagedFiles.has(name);
  }

  has(name: string): boolean {
    return this.#names.has(name);
  }

  /**
   * The files to which the replicated state's handles refer: those of the snapshot that it has last written or loaded.
   */
  get current(): PayloadList {
    return this.#current;
  }

  /** The size of the `current` files. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The mostly dead files that a snapshot can replace, as of the current snapshot or a later `setLiveBytes`. */
  get sparse(): readonly PayloadFileInfo[] {
    return this.#sparse.filter(({ name, liveBytes }) => liveBytes === 0 || !this.unreadable.has(name));
  }

  /** By how much the dead bytes of the `sparse` files exceed their live bytes. */
  get gainBytes(): number {
    return this.sparse.reduce((sum, { bytes, liveBytes }) => sum + bytes - 2 * liveBytes, 0);
  }

  /** True if the current snapshot lists a damaged file, or lacks a payload that has been repaired. */
  get needsRewrite(): boolean {
    const { files, missingPayloads } = this.#current;
    if (missingPayloads > this.#damaged.size || this.#repairedCount > 0) return true;
    return this.#damagedFiles.size > 0 && files.some(({ name }) => this.#mustReplace(name));
  }

  /** The payloads that have no intact copy on this node, as far as they were read. */
  get damaged(): ReadonlySet<PayloadHandle> {
    return this.#damaged;
  }

  /** Gives a damaged or unreadable payload the bytes of another node's copy. The next snapshot writes them. */
  repair(payload: PayloadHandle, content: Uint8Array): void {
    this.#repairedCount++;
    payload.home = content;
    this.#damaged.delete(payload);
  }

  /**
   * Records that the replicated state's handles now refer to these files. @param missing its payloads that are in no
   * file
   */
  use({ files, missingPayloads }: PayloadList, missing: Iterable<PayloadHandle>): void {
    this.#current = { files, missingPayloads };
    this.#bytes = bytesOfFiles(files);
    this.#sparse = files.filter(isSparse);
    this.#damaged = new Set([...missing].filter(({ home }) => home === null));
  }

  /** Records how much of the current files is still live, so that the next snapshot replaces the right ones. */
  setLiveBytes(liveBytes: ReadonlyMap<string, number>): void {
    const files = this.#current.files.map((file) => ({ ...file, liveBytes: liveBytes.get(file.name) ?? 0 }));
    this.#current = { ...this.#current, files };
    this.#sparse = files.filter(isSparse);
  }

  /** Chooses the current files that the next snapshot replaces. A damaged file is replaced whatever the budget is. */
  plan(budget: CopyBudget): PayloadPlan {
    const files = this.#current.files.filter(({ name }) => !this.#mustReplace(name));
    return planFiles(files, this.#smallFileBytes, budget, (name) => !this.unreadable.has(name));
  }

  /** See `PayloadReader.read`. */
  read(payloads: readonly PayloadHandle[]): Promise<PayloadContent[]> {
    return this.#reader.read(payloads, (file) => this.#names.has(file));
  }

  /**
   * Moves the payloads of a snapshot into files. There is one such call at a time. If it fails, no handle has changed.
   *
   * @param save passes all handles to the writer, calls its `finish`, and stores the snapshot
   */
  async write<T extends PayloadList>(
    index: number,
    save: (writer: PayloadWriter) => Promise<T>,
    budget = ANY_BUDGET,
  ): Promise<T> {
    await this.#removing; // The snapshot might need the space.
    const repairedCount = this.#repairedCount;
    const writer = new PayloadWriter({
      disk: this.#disk,
      folder: this.#folder,
      index,
      ...this.plan(budget),
      files: this.#current.files,
      read: (payloads) => this.read(payloads),
      nameDraft: (name) => this.#nameDraft(name),
    });
    try {
      const list = await save(writer);
      this.use(list, writer.moveHandles());
      this.#repairedCount -= repairedCount;
      return list;
    } catch (error) {
      await writer.abandon();
      throw error;
    } finally {
      this.#unlisted = [];
    }
  }

  /** A name depends only on the index and the content, so an earlier file or a file of another node can have it too. */
  async #nameDraft(name: string): Promise<void> {
    this.#unlisted.push(name); // No later deletion chooses this name,
    await this.#removing; // but one that has begun might have chosen it.
    await this.#disk.rename(this.#pathOf(PAYLOAD_DRAFT), this.#pathOf(name));
    this.#names.add(name); // Only now can a transfer rely on the file.
    this.#damagedFiles.delete(name);
  }

  /**
   * Reads whole records for another process: as many as fit in `maxBytes`, and at least one.
   *
   * @throws ConclaveError `DATA_CORRUPT` if the file is damaged, `INVALID_ARGUMENT` if it is intact and no record
   * starts at `offset`, `DISK_FAILED`
   */
  async readRecords(info: PayloadFileInfo, offset: number, maxBytes: number): Promise<Uint8Array> {
    const { name, bytes: end } = info;
    const path = this.#pathOf(name);
    this.#scanned.push(name);
    try {
      return await withFile(this.#disk, path, async (file) => {
        const read = (): Promise<Uint8Array | null> =>
          readRecords(file, { path, start: offset, end }, maxBytes).catch((error: unknown) =>
            hasCode(error, "DATA_CORRUPT") ? null : Promise.reject(error),
          );
        // Reads again, because a read can fail once.
        const records = (await read().catch(() => null)) ?? (await read());
        if (records !== null) return records;
        // Verifies the whole file, because the cause may be an invalid offset from the other process.
        for await (const _ of scanRecords(file, { path, start: 0, end }));
        throw invalidArgument(`No record starts at offset ${offset} of ${path}.`);
      });
    } catch (error) {
      if (hasCode(error, "DATA_CORRUPT")) this.#report(name, error);
      else if (!hasCode(error, "INVALID_ARGUMENT"))
        await this.unreadable.add(name, { start: offset, end: offset + maxBytes }, error);
      throw error;
    } finally {
      this.#scanned.splice(this.#scanned.indexOf(name), 1);
    }
  }

  /** Keeps files for a snapshot that is being received, in place of those that were kept before. */
  keepIncoming(names: Iterable<string> = this.#names): void {
    this.#incoming = new Set([...names].map(finalNameOf));
  }

  /** Starts or resumes receiving a file. Returns null if this node already has it. @throws what the disk throws */
  async receive(info: PayloadFileInfo): Promise<PayloadReceiver | null> {
    await this.#removing;
    if (this.hasIntact(info.name)) return null;
    this.#names.add(`${info.name}.part`);
    return PayloadReceiver.open(this.#disk, this.#folder, info);
  }

  /** Adds a file that is completely received. @throws what the disk throws */
  async addReceived(receiver: PayloadReceiver): Promise<void> {
    const { name } = receiver.info;
    await receiver.finish();
    this.#names.delete(`${name}.part`);
    this.#names.add(name);
    this.#damagedFiles.delete(name);
  }

  /**
   * Deletes the files that nothing needs.
   *
   * @param getSnapshots returns the snapshots that a restart might find
   * @throws what the disk throws. The files that are left then stay until the next start
   */
  removeUnused(getSnapshots: () => readonly PayloadList[]): Promise<void> {
    const done = this.#removing.then(async () => {
      const needed = this.#getNeeded(getSnapshots());
      const unused = [...this.#names].filter((name) => !needed.has(finalNameOf(name)) && !this.#reader.needs(name));
      // Forgets all names at once, so that no read starts in a file that is about to be deleted.
      for (const name of unused) this.#names.delete(name);
      for (const name of unused) this.#damagedFiles.delete(name);
      for (const name of unused) this.unreadable.delete(name);
      for (const name of unused) await removeIfExists(this.#disk, this.#pathOf(name));
    });
    this.#removing = done.catch(() => {});
    return done;
  }

  /** Returns true if the folder has files that these snapshots do not need. */
  hasUnused(snapshots: readonly PayloadList[]): boolean {
    const needed = this.#getNeeded(snapshots);
    return [...this.#names].some((name) => !needed.has(finalNameOf(name)));
  }

  #getNeeded(snapshots: readonly PayloadList[]): ReadonlySet<string> {
    const listed = [this.#current, ...snapshots].flatMap(({ files }) => files.map(({ name }) => name));
    return new Set([...listed, ...this.#incoming, ...this.#scanned, ...this.#unlisted]);
  }

  /** A damaged file is replaced only while it can be read, because each snapshot would otherwise call for another. */
  #mustReplace(name: string): boolean {
    return this.#damagedFiles.has(name) && !this.unreadable.has(name);
  }

  #report(name: string, error: ConclaveError): void {
    if (this.#damagedFiles.has(name)) return;
    this.#damagedFiles.add(name);
    this.damagedFileCount++;
    this.onDamaged(error);
  }

  #pathOf(name: string): string {
    return `${this.#folder}/${name}`;
  }
}

const finalNameOf = (name: string): string => PARTIAL_PAYLOADS.exec(name)?.[1] ?? name;
