/**
 * The payload files in which a read has failed. A failed read says nothing about the bytes, so such a file is not
 * damaged. It stays until the same read succeeds, or until none of its payloads is needed.
 */

import type { Disk } from "../base/environment.ts";
import { hasCode } from "../base/errors.ts";
import { toDiskError, withFile } from "./files.ts";

/** The bytes of a file that a read has asked for. */
export interface ByteRange {
  readonly start: number;
  readonly end: number;
}

interface FailedRead extends ByteRange {
  readonly reason: string;
  /** True if the first and the last byte can't be read either. Otherwise the cause might be one bad sector. */
  isTotal: boolean;
}

export class UnreadableFiles {
  /** Called after each failed read. */
  onFailure: () => void = () => {};
  readonly #disk: Disk;
  readonly #folder: string;
  readonly #reads = new Map<string, FailedRead>();

  constructor(disk: Disk, folder: string) {
    this.#disk = disk;
    this.#folder = folder;
  }

  get names(): string[] {
    return [...this.#reads.keys()];
  }

  has(name: string): boolean {
    return this.#reads.has(name);
  }

  get(name: string): Readonly<FailedRead> | undefined {
    return this.#reads.get(name);
  }

  delete(name: string): void {
    this.#reads.delete(name);
  }

  /** Records a failed read. @throws `error` if it is `DATA_LOCKED`, because the node has to stop then */
  async add(name: string, { start, end }: ByteRange, error: unknown): Promise<void> {
    if (hasCode(error, "DATA_LOCKED")) throw error;
    const reason = toDiskError(error, `${this.#folder}/${name} can't be read`).message;
    this.#reads.set(name, { start, end, reason, isTotal: await this.#isTotal(name) });
    this.onFailure();
  }

  /** Repeats the failed reads, and forgets those that succeed. Never rejects. */
  async retry(): Promise<void> {
    for (const [name, read] of [...this.#reads]) {
      if (await this.#canRead(name, read.start, read.end - read.start)) this.#reads.delete(name);
      else read.isTotal = await this.#isTotal(name);
    }
  }

  async #isTotal(name: string): Promise<boolean> {
    return !(await this.#canRead(name, 0, 1)) && !(await this.#canRead(name, "last", 1));
  }

  #canRead(name: string, offset: number | "last", length: number): Promise<boolean> {
    return withFile(this.#disk, `${this.#folder}/${name}`, async (file) => {
      await file.read(offset === "last" ? Math.max(0, (await file.size()) - 1) : offset, length);
      return true;
    }).catch(() => false);
  }
}
