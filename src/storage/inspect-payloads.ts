/** Checks the payload files that the snapshots of a node list, as streams. The node may be running. */

import type { OnProgress } from "../base/async/progress.ts";
import type { Disk } from "../base/environment.ts";
import { hasCode, isError } from "../base/errors.ts";
import { isNotFoundError, withFile } from "./files.ts";
import { bytesOfFiles, type PayloadFileInfo, scanRecords } from "./payload-format.ts";

export interface PayloadFileReport {
  readonly file: string;
  readonly bytes: number;
  /** The size of the payloads to which the newest snapshot refers; 0 if only older snapshots list the file. */
  readonly liveBytes: number;
  readonly isMissing: boolean;
  /** The first damaged payload, or that the file is missing; null if the file is intact. */
  readonly damage: FileDamage | null;
}

export interface FileDamage {
  readonly offset: number;
  readonly why: string;
}

/** The name of a snapshot file, and the payload files that it lists. */
interface Listing {
  readonly file: string;
  readonly payloadFiles: readonly PayloadFileInfo[];
}

export const MISSING: FileDamage = { offset: 0, why: "the file is missing" };

/** Returns the details of `DATA_CORRUPT`, and throws any other error. */
export function damageIn(error: unknown): FileDamage {
  if (!hasCode(error, "DATA_CORRUPT")) throw error;
  return { offset: Number(error.details["offset"]), why: String(error.details["why"]) };
}

/** Returns true if reading a file has failed because the file does not exist. */
export const isDeleted = (error: unknown): boolean =>
  isNotFoundError(error) || (isError(error) && isNotFoundError(error.cause));

/**
 * Returns a report for each file, the oldest first. @param snapshots oldest first @throws ConclaveError `DISK_FAILED`
 */
export async function inspectPayloadFiles(
  disk: Disk,
  folder: string,
  snapshots: readonly Listing[],
  onProgress: OnProgress,
): Promise<PayloadFileReport[]> {
  const newest = new Map(snapshots.at(-1)?.payloadFiles.map(({ name, liveBytes }) => [name, liveBytes]));
  const byName = new Map(
    snapshots.flatMap(({ payloadFiles }) => payloadFiles.map((info) => [info.name, info] as const)),
  );
  const files = [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  const totalBytes = bytesOfFiles(files);
  const reports: PayloadFileReport[] = [];
  let start = 0;
  for (const { name, bytes } of files) {
    const damage = await findDamage(disk, `${folder}/${name}`, bytes, (end) => onProgress(start + end, totalBytes));
    reports.push({ file: name, bytes, liveBytes: newest.get(name) ?? 0, isMissing: damage === MISSING, damage });
    start += bytes;
  }
  // A running node deletes a payload file after the snapshots that list it. Such a file is not missing.
  const existing = new Set(await disk.list(folder));
  const remaining = snapshots.filter(({ file }) => existing.has(file));
  const needed = new Set(remaining.flatMap(({ payloadFiles }) => payloadFiles.map(({ name }) => name)));
  return reports.filter(({ file, isMissing }) => !isMissing || needed.has(file));
}

async function findDamage(
  disk: Disk,
  path: string,
  end: number,
  onChecked: (end: number) => void,
): Promise<FileDamage | null> {
  try {
    await withFile(disk, path, async (file) => {
      let offset = 0;
      for await (const records of scanRecords(file, { path, start: 0, end })) {
        offset += records.byteLength;
        onChecked(offset);
      }
    });
    return null;
  } catch (error) {
    return isDeleted(error) ? MISSING : damageIn(error);
  }
}
