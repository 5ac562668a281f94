/** Decides which payload files a snapshot replaces, and measures a snapshot without writing it. */

import type { SnapshotPiece } from "../base/codec/payload.ts";
import { MAX_PLACE_BYTES, type PayloadFileInfo, recordBytesOf } from "./payload-format.ts";
import { CHUNK_HEADER_BYTES } from "./snapshot-format.ts";

/** In a large backlog, a file counts as small if it has less than this share of all bytes. That bounds their number. */
const SMALL_FILE_SHARE = 1 / 4_096;
/**
 * A new file has the size of this many small files, so that a nearly full disk has enough free space to replace one of
 * them.
 */
const SMALL_FILES_PER_FILE = 4;
/** A smaller file would still take a whole block of the disk. */
const MIN_FILE_BYTES = 4_096;
/** One snapshot copies this share of all live bytes, or the size of `MIN_COPIED_FILES` small files if that is more. */
const COPIED_SHARE = 1 / 8;
const MIN_COPIED_FILES = 32;

/** The bounds of the payloads that a snapshot copies out of other files. */
export interface CopyBudget {
  /** The space that the disk has for the copies. */
  readonly spareBytes: number;
  /** The size of the snapshot's own file. A snapshot that copies less might write more than it frees. */
  readonly snapshotBytes: number;
}

export const ANY_BUDGET: CopyBudget = { spareBytes: Number.POSITIVE_INFINITY, snapshotBytes: 0 };

export interface PayloadPlan {
  /** The files that the snapshot can keep. Payloads in any other file are copied. */
  readonly kept: ReadonlySet<string>;
  readonly copiedBytes: number;
  /** A new file that has reached this size is followed by another one. */
  readonly maxFileBytes: number;
}

/** @param smallFileBytes files with less live data are merged */
export function planFiles(
  files: readonly PayloadFileInfo[],
  smallFileBytes: number,
  budget: CopyBudget,
  canRead: (name: string) => boolean,
): PayloadPlan {
  const kept = new Set(files.map(({ name }) => name));
  const liveBytes = files.reduce((sum, file) => sum + file.liveBytes, 0);
  const smallBytes = Math.max(smallFileBytes, liveBytes * SMALL_FILE_SHARE);
  const plan = { kept, copiedBytes: 0, maxFileBytes: Math.max(MIN_FILE_BYTES, SMALL_FILES_PER_FILE * smallBytes) };
  const wasteful = files.filter((file) => canRead(file.name) && (isSparse(file) || file.liveBytes < smallBytes));
  // Copying a single small file would only lead to another small file.
  if (wasteful.length === 1 && !wasteful.some(isSparse)) return plan;
  const enoughBytes = Math.max(MIN_COPIED_FILES * smallBytes, liveBytes * COPIED_SHARE, budget.snapshotBytes);
  for (const file of wasteful.sort((a, b) => a.liveBytes / a.bytes - b.liveBytes / b.bytes)) {
    if (plan.copiedBytes >= enoughBytes) break;
    // Counts earlier copies twice, so that about half of the space stays free for the log.
    if (2 * plan.copiedBytes + file.liveBytes > budget.spareBytes) continue;
    kept.delete(file.name);
    plan.copiedBytes += file.liveBytes;
  }
  return plan;
}

export const isSparse = ({ bytes, liveBytes }: PayloadFileInfo): boolean => 2 * liveBytes < bytes;

/** The sizes that a snapshot would have. */
export interface SnapshotSizes {
  /** An estimate of its own file. */
  readonly snapshotBytes: number;
  /** The payloads that are in no file yet. */
  readonly unwrittenBytes: number;
  /** By the name of the payload file. */
  readonly liveBytes: ReadonlyMap<string, number>;
}

/** Measures a snapshot without writing it. */
export async function countSizes(pieces: AsyncIterable<SnapshotPiece>): Promise<SnapshotSizes> {
  const liveBytes = new Map<string, number>();
  let snapshotBytes = 0;
  let unwrittenBytes = 0;
  for await (const piece of pieces) {
    snapshotBytes += CHUNK_HEADER_BYTES + piece.length * (piece instanceof Uint8Array ? 1 : MAX_PLACE_BYTES);
    if (piece instanceof Uint8Array) continue;
    for (const payload of piece) {
      const { home } = payload;
      if (typeof home === "string") liveBytes.set(home, (liveBytes.get(home) ?? 0) + recordBytesOf(payload));
      else unwrittenBytes += home?.byteLength ?? 0;
    }
  }
  return { snapshotBytes, unwrittenBytes, liveBytes };
}
