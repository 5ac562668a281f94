/**
 * Receives one payload file, from another node or from a backup. Every record is checked before it is written. An
 * interrupted transfer is resumed after the last intact record, even after a restart.
 */

import type { Disk, DiskFile } from "../base/environment.ts";
import { hasCode } from "../base/errors.ts";
import { dataError, removeIfExists } from "./files.ts";
import { checkRecords, type PayloadFileInfo, scanRecords } from "./payload-format.ts";

/** Matches the name of a file that is being received. The first group is its final name. */
export const PARTIAL_PAYLOADS = /^(payloads-.+)\.part$/;
/**
 * The name of a received file during its flush. The next start deletes it, because its content is uncertain after a
 * failed flush.
 */
export const RECEIVED_DRAFT = "payloads-received.new";

export class PayloadReceiver {
  readonly info: PayloadFileInfo;
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #file: DiskFile;
  #offset = 0;
  #isClosed = false;

  private constructor(disk: Disk, folder: string, info: PayloadFileInfo, file: DiskFile) {
    this.#disk = disk;
    this.#folder = folder;
    this.info = info;
    this.#file = file;
  }

  /** @throws what the disk throws */
  static async open(disk: Disk, folder: string, info: PayloadFileInfo): Promise<PayloadReceiver> {
    const name = `${info.name}.part`;
    // Starts this file again on a disk that can't truncate it after its last intact record.
    if (disk.isAppendOnly) await removeIfExists(disk, `${folder}/${name}`);
    const hasPartial = (await disk.list(folder)).includes(name);
    const file = await disk.open(`${folder}/${name}`, hasPartial ? "existing" : "create");
    const receiver = new PayloadReceiver(disk, folder, info, file);
    try {
      if (hasPartial) await receiver.#skipIntactRecords();
      return receiver;
    } catch (error) {
      await file.close().catch(() => {});
      throw error;
    }
  }

  /** The offset of the next record in the file. */
  get offset(): number {
    return this.#offset;
  }

  get isComplete(): boolean {
    return this.#offset === this.info.bytes;
  }

  /** Appends whole records. @throws ConclaveError `DATA_CORRUPT`, and then keeps none of them; what the disk throws */
  async write(records: Uint8Array): Promise<void> {
    const { end } = checkRecords(records);
    if (end < records.byteLength || this.#offset + end > this.info.bytes) {
      throw dataError(`The received file ${this.info.name}`, this.#offset + end, "a payload is damaged");
    }
    await this.#file.write(this.#offset, [records]);
    this.#offset += end;
  }

  /** Flushes the file, and gives it its final name. The caller has to flush the folder. @throws what the disk throws */
  async finish(): Promise<void> {
    const disk = this.#disk;
    const draft = `${this.#folder}/${RECEIVED_DRAFT}`;
    try {
      await disk.rename(`${this.#path}.part`, draft);
      await this.#file.sync();
      await this.close();
      await disk.rename(draft, this.#path);
    } catch (error) {
      await this.close().catch(() => {});
      await removeIfExists(disk, draft).catch(() => {});
      throw error;
    }
  }

  /** Closes the file, and keeps the received records. */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    this.#isClosed = true;
    await this.#file.close();
  }

  get #path(): string {
    return `${this.#folder}/${this.info.name}`;
  }

  async #skipIntactRecords(): Promise<void> {
    try {
      const range = { path: this.#path, start: 0, end: this.info.bytes };
      for await (const records of scanRecords(this.#file, range)) this.#offset += records.byteLength;
    } catch (error) {
      if (!hasCode(error, "DATA_CORRUPT")) throw error;
    }
    await this.#file.truncate(this.#offset);
  }
}
