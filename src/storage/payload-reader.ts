/** Reads payloads by their handles, and checks each against the checksum in its handle. */

import type { PayloadHandle } from "../platform/codec/payload.ts";
import { isContentOf } from "../platform/codec/payload-checksum.ts";
import type { Disk, DiskFile } from "../platform/runtime/environment.ts";
import { withFile } from "./files.ts";
import { RECORD_HEADER_BYTES, readUnlessBroken } from "./payload-format.ts";

/** Requests that wait are read together up to this size, so that a database needs only one statement for them. */
const MAX_BATCH_BYTES = 2 * 1024 * 1024;
/** Two payloads share one read if at most this many bytes lie between them. */
const MAX_GAP_BYTES = 4 * 1024;

/** A payload that has to be read from the place that its handle had at the time of the request. */
interface Wanted {
  readonly payload: PayloadHandle;
  readonly file: string;
  readonly start: number;
  readonly end: number;
  /** Null until the payload is read, and if it is damaged. */
  content: Uint8Array | null;
}

interface Request {
  readonly wanted: readonly Wanted[];
  resolve(): void;
  reject(error: unknown): void;
}

export class PayloadReader {
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #onDamaged: (payload: PayloadHandle, file: string, offset: number) => void;
  /** The requests that are not answered yet. The first ones are being read. */
  readonly #requests: Request[] = [];

  constructor(disk: Disk, folder: string, onDamaged: (payload: PayloadHandle, file: string, offset: number) => void) {
    this.#disk = disk;
    this.#folder = folder;
    this.#onDamaged = onDamaged;
  }

  /** Returns true if a request still needs a file. */
  needs(file: string): boolean {
    return this.#requests.some(({ wanted }) => wanted.some((one) => one.file === file));
  }

  /**
   * Returns the bytes of each payload, or null if they are damaged.
   *
   * @param exists says whether a file still exists. A payload in a deleted file is not part of the state any more
   * @throws ConclaveError `DISK_FAILED`
   */
  async read(payloads: readonly PayloadHandle[], exists: (file: string) => boolean): Promise<(Uint8Array | null)[]> {
    const wanted: Wanted[] = [];
    const found = payloads.map((payload) => {
      const { home, offset, byteLength } = payload;
      if (typeof home !== "string") return { content: home };
      const start = offset + RECORD_HEADER_BYTES;
      const one: Wanted = { payload, file: home, start, end: start + byteLength, content: null };
      if (exists(home)) wanted.push(one);
      return one;
    });
    if (wanted.length > 0) {
      await new Promise<void>((resolve, reject) => {
        if (this.#requests.push({ wanted, resolve, reject }) === 1) void this.#run();
      });
    }
    return found.map(({ content }) => content);
  }

  /** Reads one batch at a time. That bounds the memory, and lets the log use the disk in between. */
  async #run(): Promise<void> {
    while (this.#requests.length > 0) {
      const batch = this.#nextBatch();
      const byFile = new Map<string, Wanted[]>();
      for (const one of batch.flatMap(({ wanted }) => wanted)) {
        if (!byFile.has(one.file)) byFile.set(one.file, []);
        byFile.get(one.file)?.push(one);
      }
      const reads = await Promise.allSettled([...byFile].map(([file, wanted]) => this.#readFile(file, wanted)));
      const failure = reads.find((read) => read.status === "rejected");
      for (const { resolve, reject } of this.#requests.splice(0, batch.length)) {
        if (failure === undefined) resolve();
        else reject(failure.reason);
      }
    }
  }

  #nextBatch(): Request[] {
    let [count, bytes] = [0, 0];
    for (; count < this.#requests.length && bytes < MAX_BATCH_BYTES; count++) {
      for (const { start, end } of (this.#requests[count] as Request).wanted) bytes += end - start;
    }
    return this.#requests.slice(0, count);
  }

  #readFile(name: string, wanted: Wanted[]): Promise<unknown> {
    return withFile(this.#disk, `${this.#folder}/${name}`, (file) =>
      Promise.all(neighboursAmong(wanted).map((run) => this.#readRun(file, run))),
    );
  }

  /** Reads a payload that seems damaged again, alone. One bad sector fails the read of all its neighbours. */
  async #readRun(file: DiskFile, run: readonly Wanted[]): Promise<void> {
    await readContents(file, run);
    for (const one of run.filter(({ content }) => content === null)) {
      await readContents(file, [one]);
      if (one.content === null) this.#onDamaged(one.payload, one.file, one.start - RECORD_HEADER_BYTES);
    }
  }
}

/** Sets the content of the payloads that are intact. */
async function readContents(file: DiskFile, run: readonly Wanted[]): Promise<void> {
  const first = (run[0] as Wanted).start;
  const bytes = await readUnlessBroken(file, first, (run.at(-1) as Wanted).end - first);
  for (const one of run) {
    const content = bytes.subarray(one.start - first, one.end - first);
    if (isContentOf(one.payload, content)) one.content = content;
  }
}

/** Sorts the payloads of one file, and splits them into runs that are close enough for one read. */
function neighboursAmong(wanted: Wanted[]): Wanted[][] {
  const runs: Wanted[][] = [];
  let end = Number.NEGATIVE_INFINITY;
  for (const one of wanted.sort((a, b) => a.start - b.start)) {
    if (one.start > end + MAX_GAP_BYTES) runs.push([]);
    runs.at(-1)?.push(one);
    end = one.end;
  }
  return runs;
}
