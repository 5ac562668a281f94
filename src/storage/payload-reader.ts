/** Reads payloads by their handles, and checks each against the checksum in its handle. */

import type { PayloadHandle } from "../base/codec/payload.ts";
import { isContentOf } from "../base/codec/payload-checksum.ts";
import type { Disk, DiskFile } from "../base/environment.ts";
import { withFile } from "./files.ts";
import { RECORD_HEADER_BYTES } from "./payload-format.ts";
import type { UnreadableFiles } from "./unreadable-files.ts";

/** Requests that wait are read together up to this size, so that a database needs only one statement for them. */
const MAX_BATCH_BYTES = 2 * 1024 * 1024;
/** Two payloads share one read if at most this many bytes lie between them. */
const MAX_GAP_BYTES = 4 * 1024;

/** The bytes of a payload; null if they are wrong or missing; "unreadable" if the read has failed, which can pass. */
export type PayloadContent = Uint8Array | null | "unreadable";

/** A payload that has to be read from the place that its handle had at the time of the request. */
interface Wanted {
  readonly payload: PayloadHandle;
  readonly file: string;
  readonly start: number;
  readonly end: number;
  content: PayloadContent;
}

interface Request {
  readonly wanted: readonly Wanted[];
  resolve(): void;
  reject(error: unknown): void;
}

export class PayloadReader {
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #unreadable: UnreadableFiles;
  readonly #onDamaged: (payload: PayloadHandle, file: string, offset: number) => void;
  /** The requests that have not completed yet. The first ones are being read. */
  readonly #requests: Request[] = [];

  constructor(
    disk: Disk,
    folder: string,
    unreadable: UnreadableFiles,
    onDamaged: (payload: PayloadHandle, file: string, offset: number) => void,
  ) {
    this.#disk = disk;
    this.#folder = folder;
    this.#unreadable = unreadable;
    this.#onDamaged = onDamaged;
  }

  /** Returns true if a request still needs a file. */
  needs(file: string): boolean {
    return this.#requests.some(({ wanted }) => wanted.some((one) => one.file === file));
  }

  /**
   * Returns the content of each payload.
   *
   * @param exists says whether a file still exists. A payload in a deleted file is not part of the state any more
   * @throws ConclaveError `DATA_LOCKED`
   */
  async read(payloads: readonly PayloadHandle[], exists: (file: string) => boolean): Promise<PayloadContent[]> {
    const wanted: Wanted[] = [];
    const found = payloads.map((payload) => {
      const { home, offset, byteLength } = payload;
      if (typeof home !== "string") return { content: home };
      if (!exists(home)) return { content: null };
      const start = offset + RECORD_HEADER_BYTES;
      const one: Wanted = { payload, file: home, start, end: start + byteLength, content: "unreadable" };
      wanted.push(one);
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
    let count = 0;
    let bytes = 0;
    for (; count < this.#requests.length && bytes < MAX_BATCH_BYTES; count++) {
      for (const { start, end } of (this.#requests[count] as Request).wanted) bytes += end - start;
    }
    return this.#requests.slice(0, count);
  }

  async #readFile(name: string, wanted: Wanted[]): Promise<void> {
    const path = `${this.#folder}/${name}`;
    // A read can take long to fail, and the reads of all other files would wait for it.
    const isFutile = (): boolean => this.#unreadable.get(name)?.isTotal === true;
    if (isFutile()) return;
    const readAll = (file: DiskFile) =>
      Promise.allSettled(neighboursAmong(wanted).map((run) => readContents(file, run)));
    await withFile(this.#disk, path, readAll).catch(() => {});
    // Reads each remaining payload again, alone, because one bad sector fails the read of all its neighbours.
    for (const one of wanted) {
      if (one.content instanceof Uint8Array) continue;
      one.content = "unreadable";
      if (isFutile()) continue;
      await withFile(this.#disk, path, (file) => readContents(file, [one])).catch((error: unknown) =>
        this.#unreadable.add(name, one, error),
      );
      if (one.content === null) this.#onDamaged(one.payload, name, one.start - RECORD_HEADER_BYTES);
    }
  }
}

/** Sets the content of the payloads. @throws what the disk throws */
async function readContents(file: DiskFile, run: readonly Wanted[]): Promise<void> {
  const first = (run[0] as Wanted).start;
  const bytes = await file.read(first, (run.at(-1) as Wanted).end - first);
  for (const one of run) {
    const content = bytes.subarray(one.start - first, one.end - first);
    if (isContentOf(one.payload, content)) one.content = content;
    else one.content = null;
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
