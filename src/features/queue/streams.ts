/**
 * The records of a job's streams. All streams of a job share one list of *chunks*. The newest chunks are in the job's
 * row, and the older ones in *packs*, which are payloads, and so move to the disk.
 */

import { decodeAll } from "../../base/codec/bytes.ts";
import type { PayloadHandle } from "../../base/codec/payload.ts";
import { encodeValue, readState } from "../../base/codec/value-codec.ts";

export const NEEDS_VERSION_2 =
  "Streams need cluster version 2. Upgrade Conclave in all processes, and wait ten minutes.";

/** Some items of one stream, as its worker sends them. */
export interface SentChunk {
  readonly name: string;
  /** Each is encoded like the data of a job. */
  readonly items: readonly (string | Uint8Array)[];
  readonly isFirst: boolean;
  /** True if the source has ended without an error. */
  readonly isLast: boolean;
}

export interface StoredChunk extends SentChunk {
  /** A fencing token, so a chunk has a higher position than all earlier chunks, even after a backup was restored. */
  readonly position: number;
}

/** The field `streams` of a job. */
export interface JobStreams {
  /** The positions of the first and of the latest chunk. The first tells these streams apart from those of other jobs. */
  readonly first: number;
  readonly last: number;
  /** The fencing token of the attempt that has added the latest chunk, and the number of chunks of that attempt. */
  readonly token: number;
  readonly count: number;
  readonly packs: readonly (PayloadHandle | Uint8Array)[];
  /** The position of the last chunk in each pack. */
  readonly packEnds: readonly number[];
  readonly payloadBytes: number;
  /** The chunks after the last pack, and their memory. */
  readonly unpacked: readonly StoredChunk[];
  readonly unpackedBytes: number;
}

/** Copies the bytes, because the payload would otherwise keep a whole shared buffer in memory. */
export const encodeChunks = (chunks: readonly StoredChunk[]): Uint8Array =>
  encodeValue(chunks, { keyNumbers: new Map(), isTrusted: true }).slice();

export const decodeChunks = (pack: Uint8Array): StoredChunk[] =>
  decodeAll(pack, (reader) => readState(reader, [])) as StoredChunk[];
