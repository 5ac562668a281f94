/**
 * Writes the payload file of one snapshot. The file gets the payloads that are still in memory, and the live payloads
 * of the files that are being replaced. The writer also counts the live bytes of every file, so nothing counts
 * references.
 */

import { crc32 } from "node:zlib";
import { ByteWriter } from "../platform/codec/bytes.ts";
import type { PayloadHandle } from "../platform/codec/payload.ts";
import type { Disk, DiskFile } from "../platform/runtime/environment.ts";
import { removeIfExists } from "./files.ts";
import {
  BUFFER_BYTES,
  encodeRecordHeader,
  type PayloadFileInfo,
  type PayloadList,
  type Place,
  payloadFileName,
  RECORD_HEADER_BYTES,
} from "./payload-format.ts";
import type { PayloadContent } from "./payload-reader.ts";

/** The name of a payload file while it is written or flushed. The next start deletes it. */
export const PAYLOAD_DRAFT = "payloads.new";

/** The parts that a writer gets from its `PayloadStore`. */
export interface PayloadWriterParts {
  readonly disk: Disk;
  readonly folder: string;
  /** The index of the snapshot. */
  readonly index: number;
  /** The sizes of the files that the snapshot can keep, by name. Payloads in any other file are copied. */
  readonly kept: ReadonlyMap<string, number>;
  /** All files that have payloads now. A payload that can't be read stays in its file, even if that is not `kept`. */
  readonly files: readonly PayloadFileInfo[];
  read(payloads: readonly PayloadHandle[]): Promise<PayloadContent[]>;
  /** Called just before the new file gets its name. */
  onNamed(name: string): void;
}

/** Stands for the new file, whose name depends on its content. */
const NEW_FILE = "";

export class PayloadWriter {
  readonly #parts: PayloadWriterParts;
  /** The files to which the snapshot refers, in the order of their numbers. */
  readonly #listed = new Map<string, { readonly number: number; liveBytes: number }>();
  /** The offsets of the payloads in the new file. */
  readonly #moved = new Map<PayloadHandle, number>();
  readonly #missing = new Set<PayloadHandle>();
  /** The files of the payloads that could not be read. */
  readonly #unmoved = new Map<PayloadHandle, string>();
  #file: DiskFile | null = null;
  #buffer = new ByteWriter();
  #writtenBytes = 0;
  #tag = 0;

  constructor(parts: PayloadWriterParts) {
    this.#parts = parts;
  }

  /** Writes the payloads that need a new place, and returns the places of all. */
  async add(payloads: readonly PayloadHandle[]): Promise<Place[]> {
    // Decides before any `await`, because a repair can change a handle at any time.
    const homes = payloads.map(({ home }) =>
      typeof home === "string" && this.#parts.kept.has(home) ? home : NEW_FILE,
    );
    const due = payloads.filter((_, i) => homes[i] === NEW_FILE);
    for (let from = 0, to = 0; from < due.length; from = to) {
      for (let bytes = 0; to < due.length && bytes < BUFFER_BYTES; to++) bytes += (due[to] as PayloadHandle).byteLength;
      await this.#copy(due.slice(from, to));
    }
    return payloads.map((payload, i) => this.#placeOf(payload, this.#unmoved.get(payload) ?? (homes[i] as string)));
  }

  /** Makes the new file durable, under its final name. Returns what the snapshot has to list. */
  async finish(): Promise<PayloadList> {
    const { disk, folder, onNamed } = this.#parts;
    if (this.#moved.size > 0) {
      const file = await this.#writeBuffer();
      await file.sync();
      this.#file = null;
      await file.close();
      onNamed(this.#name);
      await disk.rename(`${folder}/${PAYLOAD_DRAFT}`, `${folder}/${this.#name}`);
      await disk.syncFolder(folder);
    }
    const sizes = new Map(this.#parts.files.map(({ name, bytes }) => [name, bytes]));
    const files = Array.from(this.#listed, ([name, { liveBytes }]): PayloadFileInfo => {
      return { name: name === NEW_FILE ? this.#name : name, bytes: sizes.get(name) ?? this.#writtenBytes, liveBytes };
    });
    return { files, missingPayloads: this.#missing.size };
  }

  /** Lets the handles drop their bytes, and refer to the new file. Returns the payloads that are in no file. */
  moveHandles(): ReadonlySet<PayloadHandle> {
    const name = this.#name;
    for (const [payload, offset] of this.#moved) {
      payload.home = name;
      payload.offset = offset;
    }
    for (const payload of this.#missing) if (typeof payload.home === "string") payload.home = null;
    return this.#missing;
  }

  /** Deletes an unfinished file. Never rejects, because the next writer deletes what is left. */
  async abandon(): Promise<void> {
    const { disk, folder } = this.#parts;
    await this.#file?.close().catch(() => {});
    if (this.#moved.size > 0) await removeIfExists(disk, `${folder}/${PAYLOAD_DRAFT}`).catch(() => {});
  }

  get #name(): string {
    return payloadFileName(this.#parts.index, this.#tag);
  }

  async #copy(payloads: readonly PayloadHandle[]): Promise<void> {
    const homes = payloads.map(({ home }) => home);
    const contents = await this.#parts.read(payloads);
    for (const [i, payload] of payloads.entries()) {
      // Several rows can share a handle, such as a finished child and its parent.
      if (this.#moved.has(payload) || this.#missing.has(payload) || this.#unmoved.has(payload)) continue;
      const content = contents[i] ?? null;
      if (content === null) this.#missing.add(payload);
      if (content === "unreadable") this.#unmoved.set(payload, String(homes[i]));
      if (!(content instanceof Uint8Array)) continue;
      if (this.#buffer.length + RECORD_HEADER_BYTES + content.byteLength > BUFFER_BYTES && this.#buffer.length > 0) {
        await this.#writeBuffer();
        this.#buffer = new ByteWriter(BUFFER_BYTES);
      }
      const header = encodeRecordHeader(payload);
      this.#moved.set(payload, this.#writtenBytes + this.#buffer.length);
      this.#buffer.raw(header).raw(content);
      this.#tag = crc32(header, this.#tag);
    }
  }

  async #writeBuffer(): Promise<DiskFile> {
    const { disk, folder } = this.#parts;
    if (this.#file === null) {
      await removeIfExists(disk, `${folder}/${PAYLOAD_DRAFT}`);
      this.#file = await disk.open(`${folder}/${PAYLOAD_DRAFT}`, "create");
    }
    const bytes = this.#buffer.finish();
    await this.#file.write(this.#writtenBytes, [bytes]);
    this.#writtenBytes += bytes.byteLength;
    return this.#file;
  }

  #placeOf(payload: PayloadHandle, home: string): Place {
    const offset = home === NEW_FILE ? this.#moved.get(payload) : payload.offset;
    if (offset === undefined) return { payload, file: 0, offset: 0 };
    const listed = this.#listed.get(home) ?? { number: this.#listed.size + 1, liveBytes: 0 };
    this.#listed.set(home, listed);
    listed.liveBytes += RECORD_HEADER_BYTES + payload.byteLength;
    return { payload, file: listed.number, offset };
  }
}
