/** Writes files through Deno's own API, because on Deno even the asynchronous writes of `node:fs` block the thread. */

import { Buffer } from "node:buffer";

interface DenoFile {
  seek(offset: number, whence: number): Promise<number>;
  write(bytes: Uint8Array): Promise<number>;
  close(): void;
}

const { Deno } = globalThis as { readonly Deno?: { open(path: string, options: object): Promise<DenoFile> } };
const FROM_START = 0;

/** A second descriptor for an open file. A flush of the first descriptor also covers the writes of this one. */
export interface Writer {
  /** Returns the number of bytes that it has written. */
  write(chunks: Uint8Array[], position: number): Promise<number>;
  close(): Promise<void>;
}

/** Returns null on other runtimes. */
export async function openDenoWriter(path: string): Promise<Writer | null> {
  if (Deno === undefined) return null;
  const file = await Deno.open(path, { write: true });
  /** Writes are queued, because they share one file position. */
  let last: Promise<unknown> = Promise.resolve();
  let closed: Promise<void> | null = null;
  return {
    write: (chunks, position) => {
      const written = last.then(() => file.seek(position, FROM_START)).then(() => file.write(Buffer.concat(chunks)));
      last = written.catch(() => {});
      return written;
    },
    close: () => (closed ??= last.then(() => file.close())),
  };
}
