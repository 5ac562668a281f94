/**
 * Reads parts of files. Concurrent reads share a statement, because a response to a worker can need hundreds of small
 * parts from many files. Only a scan, such as that of a snapshot, reads ahead.
 */

import { ByteWriter } from "../../base/codec/bytes.ts";
import type { Clock } from "../../base/environment.ts";
import type { Epoch } from "./epoch.ts";
import type { FileRange } from "./tables.ts";

/** The limits of one statement. They are small, because an append to the log might have to wait for one statement. */
export const MAX_READ_BYTES = 2 * 1024 * 1024;
export const MAX_READ_RANGES = 256;
/** A scan consists of reads of at least this size, each of which continues the previous one. */
const MIN_SCAN_BYTES = 64 * 1024;

interface Batch {
  readonly ranges: FileRange[];
  byteCount: number;
  readonly result: PromiseWithResolvers<Uint8Array[]>;
}

export class FileReader {
  readonly #epoch: Pick<Epoch, "read">;
  readonly #clock: Clock;
  /** The statements that have not started, oldest first. */
  readonly #batches: Batch[] = [];
  #isRunning = false;
  /** The bytes that the most recent scan has fetched. They stay valid, because files only grow. */
  #window: { readonly file: number; readonly start: number; readonly bytes: Uint8Array } | null = null;

  constructor(epoch: Pick<Epoch, "read">, clock: Clock) {
    this.#epoch = epoch;
    this.#clock = clock;
  }

  /** @throws as `Epoch` does */
  read(range: FileRange): Promise<Uint8Array> {
    const length = range.end - range.start;
    if (length < MIN_SCAN_BYTES) return this.#enqueue(range);
    return length <= MAX_READ_BYTES ? this.#scan(range) : this.#readInPieces(range);
  }

  async #scan({ file, start, end }: FileRange): Promise<Uint8Array> {
    const last = this.#window;
    const isContinued = last?.file === file && last.start <= start && start <= last.start + last.bytes.byteLength;
    let bytes = isContinued ? last.bytes.subarray(start - last.start) : new Uint8Array(0);
    if (bytes.byteLength < end - start) {
      const from = start + bytes.byteLength;
      const rest = await this.#enqueue({ file, start: from, end: isContinued ? from + MAX_READ_BYTES : end });
      bytes = new ByteWriter(bytes.byteLength + rest.byteLength).raw(bytes).raw(rest).finish();
      this.#window = { file, start, bytes };
    }
    return bytes.slice(0, end - start);
  }

  /** Asks for one piece at a time, so that other reads can run between the pieces. */
  async #readInPieces({ file, start, end }: FileRange): Promise<Uint8Array> {
    const pieces = new ByteWriter(end - start);
    for (let from = start; from < end; from += MAX_READ_BYTES) {
      pieces.raw(await this.#enqueue({ file, start: from, end: Math.min(from + MAX_READ_BYTES, end) }));
    }
    return pieces.finish();
  }

  async #enqueue(range: FileRange): Promise<Uint8Array> {
    const length = range.end - range.start;
    let batch = this.#batches.at(-1);
    if (batch === undefined || batch.ranges.length === MAX_READ_RANGES || batch.byteCount + length > MAX_READ_BYTES) {
      batch = { ranges: [], byteCount: 0, result: Promise.withResolvers() };
      this.#batches.push(batch);
    }
    const position = batch.ranges.push(range) - 1;
    batch.byteCount += length;
    if (!this.#isRunning) this.#clock.defer(() => void this.#run());
    this.#isRunning = true;
    return (await batch.result.promise)[position] as Uint8Array;
  }

  /** Starts each statement only after the previous one, so that a write can run between them. */
  async #run(): Promise<void> {
    for (let batch = this.#batches.shift(); batch !== undefined; batch = this.#batches.shift()) {
      await this.#epoch.read(batch.ranges).then(batch.result.resolve, batch.result.reject);
    }
    this.#isRunning = false;
  }
}
