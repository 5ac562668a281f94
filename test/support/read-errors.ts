/** Lets reads of a disk fail, while its bytes stay intact. */

import type { Disk } from "../../src/base/environment.ts";

/** The message of each injected error has this text. */
export const INJECTED_READ_ERROR = "injected read error";

export interface ReadFault {
  readonly code: string;
  /** Hits the files whose path includes this text. */
  readonly path: string;
  /** Hits the opening of a file, each read, or only the reads of the byte at this offset, like a bad sector. */
  readonly at: "open" | "read" | number;
}

/** Returns a replacement for `disk.open`, which obeys the faults that are in the set at the time of each read. */
export function openWithFaults(disk: Disk, faults: ReadonlySet<ReadFault>): Disk["open"] {
  const open = disk.open.bind(disk);
  return async (path, mode) => {
    const check = (hits: (at: ReadFault["at"]) => boolean): void => {
      const code = [...faults].find((fault) => path.includes(fault.path) && hits(fault.at))?.code;
      if (code !== undefined) throw Object.assign(new Error(`${code}: ${INJECTED_READ_ERROR}`), { code });
    };
    check((at) => at === "open" && mode === "reading");
    const file = await open(path, mode);
    const read = async (offset: number, length: number): Promise<Uint8Array> => {
      check((at) => (typeof at === "number" ? offset <= at && at < offset + length : at === "read"));
      return file.read(offset, length);
    };
    return { ...file, read };
  };
}

/** Lets reads fail until the returned function is called. */
export function failReads(disk: Disk, fault: Partial<ReadFault> = {}): () => void {
  const faults = new Set<ReadFault>([{ code: "EIO", path: "payloads-", at: "read", ...fault }]);
  disk.open = openWithFaults(disk, faults);
  return () => faults.clear();
}
