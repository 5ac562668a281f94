/**
 * The format of an incident, which `conclave record` writes: a header chunk, followed by pieces of any size, like those of a snapshot
 * (see `snapshot-format.ts`). The salt of all checksums is 0. There is no end chunk, because a crash may end the recording at any time.
 *
 *     header  a chunk with number 0 and kind 6. Its content:
 *             8 bytes "CONCINCI", u32 format version
 */

import { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import type { Disk, DiskFile } from "../platform/runtime/environment.ts";
import { checkVersion, dataError, toDiskError } from "./files.ts";
import {
  CHUNK_HEADER_BYTES,
  type Chunk,
  ChunkKind,
  MAX_CHUNK_BYTES,
  readChunk,
  writeChunk,
} from "./snapshot-format.ts";

const FORMAT_VERSION = 1;
const MAGIC = new TextEncoder().encode("CONCINCI");
const NO_SALT = 0;

/** Appends pieces to a new file. */
export class IncidentWriter {
  readonly #path: string;
  readonly #file: DiskFile;
  #chunks = 0;
  #bytes = 0;
  /** Pieces are written one after the other, so that a crash leaves no gap. */
  #lastWrite: Promise<void> = Promise.resolve();

  private constructor(path: string, file: DiskFile) {
    this.#path = path;
    this.#file = file;
  }

  /** @throws ConclaveError `DISK_FAILED` if the file exists or can't be written, `DISK_FULL` */
  static async create(disk: Disk, path: string): Promise<IncidentWriter> {
    const file = await disk.open(path, "create").catch((error: unknown) => {
      throw toDiskError(error, `${path} can't be created`);
    });
    const writer = new IncidentWriter(path, file);
    const header = new ByteWriter(64).raw(MAGIC).u32(FORMAT_VERSION).finish();
    await writer.#write([{ kind: ChunkKind.incident, content: header }]);
    return writer;
  }

  /** The size of the file. */
  get bytes(): number {
    return this.#bytes;
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  add(piece: Uint8Array): Promise<void> {
    const chunks: Pick<Chunk, "kind" | "content">[] = [];
    let rest = piece;
    for (; rest.byteLength > MAX_CHUNK_BYTES; rest = rest.subarray(MAX_CHUNK_BYTES)) {
      chunks.push({ kind: ChunkKind.part, content: rest.subarray(0, MAX_CHUNK_BYTES) });
    }
    return this.#write([...chunks, { kind: ChunkKind.piece, content: rest }]);
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  async close(): Promise<void> {
    try {
      await this.#lastWrite;
      await this.#file.sync();
    } catch (error) {
      throw toDiskError(error, `${this.#path} can't be written`);
    } finally {
      await this.#file.close();
    }
  }

  #write(chunks: readonly Pick<Chunk, "kind" | "content">[]): Promise<void> {
    const writer = new ByteWriter();
    for (const chunk of chunks) writeChunk(writer, NO_SALT, { ...chunk, number: this.#chunks++ });
    const bytes = writer.finish();
    const offset = this.#bytes;
    this.#bytes += bytes.byteLength;
    this.#lastWrite = this.#lastWrite.then(() => this.#file.write(offset, [bytes]));
    return this.#lastWrite.catch((error: unknown) => {
      throw toDiskError(error, `${this.#path} can't be written`);
    });
  }
}

/**
 * Returns the pieces of a file, oldest first. If it is damaged, or the recorder has crashed while it wrote the last piece, the error
 * follows the pieces before it.
 *
 * @throws ConclaveError `DATA_CORRUPT` with the offset, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function* readIncident(disk: Disk, path: string): AsyncGenerator<Uint8Array> {
  let file: DiskFile | null = null;
  try {
    file = await disk.open(path, "reading");
    let piece = new ByteWriter();
    for await (const { kind, content } of chunksIn(file, path)) {
      if (kind !== ChunkKind.piece && kind !== ChunkKind.part) continue;
      piece.raw(content);
      if (kind === ChunkKind.part) continue;
      yield piece.finish();
      piece = new ByteWriter();
    }
  } catch (error) {
    throw toDiskError(error, `${path} can't be read`);
  } finally {
    await file?.close();
  }
}

async function* chunksIn(file: DiskFile, path: string): AsyncGenerator<Chunk> {
  const size = await file.size();
  if (size === 0) throw dataError(path, 0, "the file is empty");
  let count = 0;
  for (let at = 0; at < size; ) {
    const bytes = await file.read(at, CHUNK_HEADER_BYTES + MAX_CHUNK_BYTES); // At least one chunk.
    let end = 0;
    let result = readChunk(NO_SALT, bytes, 0);
    for (; result.type === "chunk"; result = readChunk(NO_SALT, bytes, end)) {
      const { chunk } = result;
      if (count === 0) checkHeader(path, chunk);
      if (chunk.number !== count) throw dataError(path, at + end, `expected chunk ${count}, found ${chunk.number}`);
      count++;
      yield chunk;
      end = result.end;
    }
    if (result.type === "damaged") throw dataError(path, at + end, "the checksum does not match");
    if (end === 0) throw dataError(path, at, "the file is incomplete");
    at += end;
  }
}

/** @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW` */
function checkHeader(path: string, { kind, content }: Chunk): void {
  try {
    const reader = new ByteReader(content);
    const isIncident = kind === ChunkKind.incident && reader.raw(MAGIC.length).every((byte, i) => byte === MAGIC[i]);
    if (!isIncident) throw new RangeError("this is not an incident");
    checkVersion(reader.u32(), FORMAT_VERSION);
  } catch (error) {
    throw dataError(path, 0, error);
  }
}
