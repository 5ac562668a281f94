/** Errors of the disk and of damaged files, and files that are replaced atomically. */

import type { Disk, DiskFile } from "../base/environment.ts";
import { ConclaveError, hasSystemCode, messageOf } from "../base/errors.ts";
import { byteSize } from "../base/units.ts";

/** The disk is full, or the disk quota of the system user is used up. */
export const isNoSpaceError = (error: unknown): boolean => hasSystemCode(error, ["ENOSPC", "EDQUOT"]);

/** The process or the system has too many open files. */
export const isNoDescriptorError = (error: unknown): boolean => hasSystemCode(error, ["EMFILE", "ENFILE"]);

export const isNotFoundError = (error: unknown): boolean => hasSystemCode(error, ["ENOENT"]);

export const diskFailed = (what: string, cause: unknown): ConclaveError =>
  new ConclaveError("DISK_FAILED", `${what}: ${messageOf(cause)}${remedyOf(cause)}`, { cause });

function remedyOf(error: unknown): string {
  if (hasSystemCode(error, ["EROFS"])) return ". Choose a folder that is writable, for example on a volume.";
  if (!hasSystemCode(error, ["EACCES"])) return "";
  return (
    ". The user of this process has to own the folder and all files in it. If another user has created them, for " +
    'example with sudo, run "chown -R USER FOLDER".'
  );
}

export const diskFull = (what: string, cause: unknown): ConclaveError =>
  new ConclaveError("DISK_FULL", `${what}: ${messageOf(cause)}. Free some space, or enlarge the disk.`, { cause });

/** Returns the error for a snapshot that does not fit. @param found the free bytes, or the error of a write */
export function noSpaceError(neededBytes: number, found: number | Error): ConclaveError {
  const but = typeof found === "number" ? `only ${byteSize(found)} are free` : found.message;
  return new ConclaveError(
    "DISK_FULL",
    `The snapshot needs up to ${Math.ceil(neededBytes / 2 ** 20)} MiB of free disk space, but ${but}. ` +
      "Free some space, or enlarge the disk. The node then continues by itself.",
  );
}

/** Returns a ConclaveError as it is, and any other error as `DISK_FULL` or `DISK_FAILED`. */
export function toDiskError(error: unknown, what: string): ConclaveError {
  if (error instanceof ConclaveError) return error;
  return isNoSpaceError(error) ? diskFull(what, error) : diskFailed(what, error);
}

/** Thrown by decoders, which do not know the name of the file; `dataError` adds it. */
class NewerVersionError extends Error {}

/**
 * Every decoder checks the version of its file format with this function.
 *
 * @param supported the newest version that the decoder reads
 */
export function checkVersion(version: number, supported: number): void {
  if (version > supported) {
    throw new NewerVersionError(`format version ${version}, and this release of Conclave reads version ${supported}`);
  }
}

/**
 * Returns the error for a file whose content can't be used.
 *
 * @param file the path of the file, or another subject for the message
 * @param why the reason, or what a decoder has thrown
 * @returns `DATA_TOO_NEW` if a newer release has written the file, `DATA_CORRUPT` if it is damaged
 */
export function dataError(file: string, offset: number, why: unknown, advice = ""): ConclaveError {
  const reason = typeof why === "string" ? why : messageOf(why);
  const details = { file, offset, why: reason };
  if (why instanceof NewerVersionError) {
    const remedy = "Use the release that has written it, or a newer one.";
    return new ConclaveError("DATA_TOO_NEW", `${file} has ${reason}. ${remedy}`, { details });
  }
  const message = `${file} is damaged at offset ${offset}: ${reason}.`;
  return new ConclaveError("DATA_CORRUPT", advice === "" ? message : `${message} ${advice}`, { details });
}

/**
 * The end of a sentence that says how to give a node fresh data. The URL matters: without it, a node whose
 * configuration lists only itself would start a second cluster.
 */
export const REJOIN_ADVICE =
  "empty its data directory, and start it with the URL of a running member in --join or joinUrls: it copies the data " +
  "from the others.";

/**
 * The remedy if a node's own data is damaged or incomplete. With an older copy, the node could vote twice in one term,
 * and would lack entries that it has acknowledged.
 */
export const DAMAGE_ADVICE =
  `If a majority of the cluster runs without this node, ${REJOIN_ADVICE} ` +
  "If no other node has the data, move the directory aside, and pass a backup in --restore or restore. " +
  "Do not restore an older copy of the directory.";

/** Returns `DATA_CORRUPT` for a file of a node that must exist. */
export const missingFileError = (file: string): ConclaveError =>
  new ConclaveError("DATA_CORRUPT", `${file} is missing. If it was moved, put it back. ${DAMAGE_ADVICE}`, {
    details: { file, offset: 0, why: "the file is missing" },
  });

/**
 * A data directory, and the salt: the start value of the checksums of its files. See `nodeSaltOf` and `clusterSaltOf`.
 */
export interface DataFolder {
  readonly disk: Disk;
  readonly folder: string;
  readonly salt: number;
}

/** Opens a file for reading. @throws ConclaveError `DISK_FAILED` */
export const openForReading = (disk: Disk, path: string): Promise<DiskFile> =>
  disk.open(path, "reading").catch((error: unknown) => {
    throw toDiskError(error, `${path} can't be read`);
  });

/** Calls `use` with a file that is open for reading. @throws ConclaveError `DISK_FAILED`, or that of `use` */
export async function withFile<T>(disk: Disk, path: string, use: (file: DiskFile) => Promise<T>): Promise<T> {
  const file = await openForReading(disk, path);
  try {
    return await use(file);
  } catch (error) {
    throw toDiskError(error, `${path} can't be read`);
  } finally {
    await file.close();
  }
}

/** Returns the content of a file. */
export async function readFile(disk: Disk, path: string): Promise<Uint8Array> {
  const file = await disk.open(path, "reading");
  try {
    return await file.read(0, await file.size());
  } finally {
    await file.close();
  }
}

/** Replaces a file atomically and durably: after a crash it has its old content or the new one. */
export async function replaceFile(disk: Disk, path: string, content: Uint8Array): Promise<void> {
  const draft = draftOf(path);
  await removeIfExists(disk, draft);
  try {
    const file = await disk.open(draft, "create");
    try {
      await file.write(0, [content]);
      await file.sync();
    } finally {
      await file.close();
    }
    await disk.rename(draft, path);
    await disk.syncFolder(folderOf(path));
  } catch (error) {
    await disk.remove(draft).catch(() => {}); // Frees the space on a full disk.
    throw error;
  }
}

/** Returns the name under which `replaceFile` writes a file. A crash can leave that draft behind. */
export const draftOf = (path: string): string => `${path}.new`;

export async function removeIfExists(disk: Disk, path: string): Promise<void> {
  await disk.remove(path).catch((error: unknown) => {
    if (!isNotFoundError(error)) throw error;
  });
}

/** Returns the folder that a file is in. */
function folderOf(path: string): string {
  const end = path.lastIndexOf("/");
  return end === -1 ? "." : end === 0 ? "/" : path.slice(0, end);
}
