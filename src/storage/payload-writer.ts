/**
 * Writes the payload files of one snapshot. They get the payloads that are still in memory, and the live payloads
 * of the files that are being replaced. The writer also counts the live bytes of every file, so nothing counts
 * references.
 */

import { ByteWriter } from "../base/codec/bytes.ts";
import type { PayloadHandle } from "../base/codec/payload.ts";
import type { Disk, DiskFile } from "../base/environment.ts";
import { removeIfExists } from "./files.ts";
import {
  addToTag,
  BUFFER_BYTES,
  encodeRecordHeader,
  type PayloadFileInfo,
  type PayloadList,
  type PayloadPlace,
  payloadFileName,
  recordBytesOf,
} from "./payload-format.ts";
import type { PayloadPlan } from "./payload-plan.ts";
import type { PayloadContent } from "./payload-reader.ts";

/** The name of a payload file while it is written or flushed. The next start deletes it. */
export const PAYLOAD_DRAFT = "payloads.new";

/** The parts that a writer gets from its `PayloadStore`. */
export interface PayloadWriterParts extends Pick<PayloadPlan, "kept" | "maxFileBytes"> {
  readonly disk: Disk;
  readonly folder: string;
  /** The index of the snapshot. */
  readonly index: number;
  /** All files that have payloads now. A payload that can't be read stays in its file, even if that is not `kept`. */
  readonly files: readonly PayloadFileInfo[];
  read(payloads: readonly PayloadHandle[]): Promise<PayloadContent[]>;
  /** Gives `PAYLOAD_DRAFT` its final name. */
  nameDraft(name: string): Promise<void>;
}

/** A file to which the snapshot refers. A new file gets its name when it is complete. */
interface ListedFile {
  readonly number: number;
  name: string;
  bytes: number;
  liveBytes: number;
}

/** Returns a writer for payloads that are all in these files or missing. It only lists their places. */
export function createLister(disk: Disk, folder: string, files: readonly PayloadFileInfo[]): PayloadWriter {
  const kept = new Set(files.map(({ name }) => name));
  return new PayloadWriter({
    disk,
    folder,
    index: 0,
    files,
    kept,
    maxFileBytes: 0,
    read: async () => [],
    nameDraft: async () => {},
  });
}

export class PayloadWriter {
  readonly #parts: PayloadWriterParts;
  /** In the order of their numbers. */
  readonly #listed: ListedFile[] = [];
  readonly #listedByName = new Map<string, ListedFile>();
  /** The places of the payloads in new files. */
  readonly #moved = new Map<PayloadHandle, { readonly file: ListedFile; readonly offset: number }>();
  readonly #missing = new Set<PayloadHandle>();
  /** The files of the payloads that could not be read. */
  readonly #unmoved = new Map<PayloadHandle, string>();
  readonly #sizes: ReadonlyMap<string, number>;
  /** The new file that is not complete yet. */
  #draft: ListedFile | null = null;
  #file: DiskFile | null = null;
  #buffer = new ByteWriter();
  #tag = 0;

  constructor(parts: PayloadWriterParts) {
    this.#parts = parts;
    this.#sizes = new Map(parts.files.map(({ name, bytes }) => [name, bytes]));
  }

  /** Writes the payloads that need a new place, and returns the places of all. */
  async add(payloads: readonly PayloadHandle[]): Promise<PayloadPlace[]> {
    // Decides before any `await`, because a repair can change a handle at any time.
    const homes = payloads.map(({ home }) => (typeof home === "string" && this.#parts.kept.has(home) ? home : null));
    const due = payloads.filter((_, i) => homes[i] === null);
    for (let from = 0, to = 0; from < due.length; from = to) {
      for (let bytes = 0; to < due.length && bytes < BUFFER_BYTES; to++) bytes += (due[to] as PayloadHandle).byteLength;
      await this.#copy(due.slice(from, to));
    }
    return payloads.map((payload, i) => this.#placeOf(payload, this.#unmoved.get(payload) ?? homes[i] ?? null));
  }

  /** Makes the new files durable, under their final names. Returns what the snapshot has to list. */
  async finish(): Promise<PayloadList> {
    const { disk, folder } = this.#parts;
    if (this.#draft !== null) await this.#finishFile(this.#draft);
    if (this.#moved.size > 0) await disk.syncFolder(folder);
    const files = this.#listed.map(({ name, bytes, liveBytes }) => ({ name, bytes, liveBytes }));
    return { files, missingPayloads: this.#missing.size };
  }

  /** Lets the handles drop their bytes, and refer to the new files. Returns the payloads that are in no file. */
  moveHandles(): ReadonlySet<PayloadHandle> {
    for (const [payload, { file, offset }] of this.#moved) {
      payload.home = file.name;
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
      this.#draft ??= this.#list("", 0);
      const draft = this.#draft;
      if (this.#buffer.length + recordBytesOf(payload) > BUFFER_BYTES && this.#buffer.length > 0) {
        await this.#writeBuffer(draft);
      }
      this.#moved.set(payload, { file: draft, offset: draft.bytes + this.#buffer.length });
      this.#buffer.raw(encodeRecordHeader(payload)).raw(content);
      this.#tag = addToTag(this.#tag, payload);
      if (draft.bytes + this.#buffer.length >= this.#parts.maxFileBytes) await this.#finishFile(draft);
    }
  }

  async #finishFile(draft: ListedFile): Promise<void> {
    const { index, nameDraft } = this.#parts;
    const file = await this.#writeBuffer(draft);
    await file.sync();
    this.#file = null;
    await file.close();
    draft.name = payloadFileName(index, this.#tag);
    await nameDraft(draft.name);
    this.#draft = null;
    this.#tag = 0;
  }

  async #writeBuffer(draft: ListedFile): Promise<DiskFile> {
    const { disk, folder } = this.#parts;
    if (this.#file === null) {
      await removeIfExists(disk, `${folder}/${PAYLOAD_DRAFT}`);
      this.#file = await disk.open(`${folder}/${PAYLOAD_DRAFT}`, "create");
    }
    const bytes = this.#buffer.finish();
    await this.#file.write(draft.bytes, [bytes]);
    draft.bytes += bytes.byteLength;
    this.#buffer = new ByteWriter(Math.min(BUFFER_BYTES, 2 * draft.bytes));
    return this.#file;
  }

  /** @param home the kept file that has the payload; null if the payload was copied */
  #placeOf(payload: PayloadHandle, home: string | null): PayloadPlace {
    const place = home === null ? this.#moved.get(payload) : { file: this.#listKept(home), offset: payload.offset };
    if (place === undefined) return { payload, file: 0, offset: 0 };
    place.file.liveBytes += recordBytesOf(payload);
    return { payload, file: place.file.number, offset: place.offset };
  }

  #listKept(name: string): ListedFile {
    const file = this.#listedByName.get(name) ?? this.#list(name, this.#sizes.get(name) ?? 0);
    this.#listedByName.set(name, file);
    return file;
  }

  #list(name: string, bytes: number): ListedFile {
    const file = { number: this.#listed.length + 1, name, bytes, liveBytes: 0 };
    this.#listed.push(file);
    return file;
  }
}
