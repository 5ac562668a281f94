/**
 * Turns a stored snapshot into the content of a backup, which has only live data. The node writes no file for that. It
 * reads the snapshot again, leaves pieces out, and copies only the records to which the remaining pieces refer.
 */

import { joinBytes } from "../base/codec/bytes.ts";
import type { SnapshotPiece } from "../base/codec/payload.ts";
import { invalidArgument } from "../base/errors.ts";
import { dataError } from "./files.ts";
import type { PayloadFileInfo } from "./payload-format.ts";
import {
  type FileCopy,
  planLiveRecords,
  type ReadableSnapshot,
  relocated,
  selectRecords,
  toSourceOffset,
} from "./payload-transfer.ts";
import type { PayloadWriter } from "./payload-writer.ts";
import { consumeEncoded, type EncodedSnapshot, encodeSnapshot, piecesOfChunks } from "./snapshot-file.ts";
import {
  addChunk,
  type Chunk,
  INITIAL_PROGRESS,
  MAX_SNAPSHOT_CHUNK_BYTES,
  readChunk,
  type SnapshotInfo,
  totalBytesOf,
} from "./snapshot-format.ts";

export interface BackupSource {
  readonly info: SnapshotInfo;
  /** Returns whole chunks or records, as `SnapshotStore.readChunks` does. */
  read(offset: number): Promise<Uint8Array>;
  /** Passes on the pieces that belong into a backup. */
  selectPieces(pieces: AsyncIterable<SnapshotPiece>): AsyncIterable<SnapshotPiece>;
}

/** The parts that a reader gets from its `SnapshotStore`. */
interface StoreParts {
  readonly path: string;
  readonly salt: number;
  createLister(files: readonly PayloadFileInfo[]): PayloadWriter;
}

/** The most recently encoded bytes of the backup's snapshot. They stay, because the client might ask for them again. */
interface Cursor {
  readonly encoded: EncodedSnapshot;
  start: number;
  bytes: Uint8Array;
}

export class BackupReader {
  /** Describes the backup's own snapshot and payload files. */
  readonly info: SnapshotInfo;
  readonly #source: BackupSource;
  readonly #encode: () => EncodedSnapshot;
  /** By the name of the file in the backup. */
  readonly #copies: ReadonlyMap<string, FileCopy>;
  #cursor: Cursor | null = null;

  private constructor(
    source: BackupSource,
    info: SnapshotInfo,
    copies: readonly FileCopy[],
    encode: () => EncodedSnapshot,
  ) {
    this.info = info;
    this.#source = source;
    this.#encode = encode;
    this.#copies = new Map(copies.map((copy) => [copy.info.name, copy]));
  }

  /**
   * Reads the snapshot up to two times: to find its live records, and to measure the backup.
   *
   * @throws what the source throws; ConclaveError `DATA_CORRUPT`
   */
  static async open(source: BackupSource, store: StoreParts): Promise<BackupReader> {
    const { info } = source;
    const live: ReadableSnapshot = {
      ...info,
      read: () => source.selectPieces(piecesOfChunks(readAllChunks(source, store), info.files)),
    };
    const { copies, relocate } = await planLiveRecords(live);
    const files = copies.map((copy) => copy.info);
    const encode = (): EncodedSnapshot =>
      encodeSnapshot(
        store.salt,
        info,
        relocated(live.read(), relocate),
        MAX_SNAPSHOT_CHUNK_BYTES,
        store.createLister(files),
      );
    return new BackupReader(source, await consumeEncoded(encode(), () => {}), copies, encode);
  }

  /**
   * Returns the next bytes of the backup after its header. Only one call may be open at a time.
   *
   * @param offset 0, or the end of an earlier result
   * @param maxBytes only a single record can be larger
   * @throws what the source throws; ConclaveError `INVALID_ARGUMENT`
   */
  async read(offset: number, maxBytes: number): Promise<Uint8Array> {
    let start = this.info.bytes;
    if (offset < start) return this.#readSnapshot(offset, maxBytes);
    for (const { name, bytes } of this.info.files) {
      const copy = this.#copies.get(name);
      if (copy !== undefined && offset < start + bytes) {
        const from = toSourceOffset(copy, offset - start);
        return joinBytes(selectRecords(copy, from, await this.#source.read(from)));
      }
      start += bytes;
    }
    throw invalidArgument(`The backup has ${totalBytesOf(this.info)} bytes, and so ends before offset ${offset}.`);
  }

  async #readSnapshot(offset: number, maxBytes: number): Promise<Uint8Array> {
    const isUsable = this.#cursor !== null && this.#cursor.start <= offset;
    const cursor = (isUsable && this.#cursor) || { encoded: this.#encode(), start: 0, bytes: new Uint8Array(0) };
    this.#cursor = null; // An error ends the generator, so the next call has to start a new one.
    while (offset >= cursor.start + cursor.bytes.byteLength) {
      const { done, value } = await cursor.encoded.next();
      if (done === true) throw new RangeError("the backup is shorter than it was measured");
      cursor.start += cursor.bytes.byteLength;
      cursor.bytes = value;
    }
    this.#cursor = cursor;
    return cursor.bytes.subarray(offset - cursor.start, offset - cursor.start + maxBytes);
  }
}

/** Checks that the chunks belong together, because the backup gets new checksums that would hide any damage. */
async function* readAllChunks(
  { info, read }: BackupSource,
  { path, salt }: StoreParts,
): AsyncGenerator<{ readonly chunk: Chunk }> {
  let progress = INITIAL_PROGRESS;
  for (let offset = 0; offset < info.bytes;) {
    const bytes = await read(offset);
    for (let at = 0; at < bytes.byteLength;) {
      const result = readChunk(salt, bytes, at);
      const isNext = result.type === "chunk" && result.chunk.number === progress.chunks;
      if (!isNext) throw dataError(path, offset + at, "a chunk is damaged or out of order");
      progress = addChunk(progress, result.chunk);
      yield result;
      at = result.end;
    }
    offset += bytes.byteLength;
  }
  if (progress.checksum !== info.checksum) throw dataError(path, 0, "the file mixes several snapshots");
}
