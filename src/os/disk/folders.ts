/** Creates and flushes folders durably. Operating systems differ most in these operations. */

import * as fs from "node:fs";
import * as fsp from "node:fs/promises";
import * as path from "node:path";
import { promisify } from "node:util";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";
import { ConclaveError, hasSystemCode, messageOf } from "../../base/errors.ts";
import { isPermitted, requireFlushes, requirePermissions } from "../process/permissions.ts";

/** Only the owner can open a new folder. On Windows it has the permissions of its parent instead. */
const FOLDER_MODE = 0o700;

/** The errors of file systems that can't flush a folder, such as those that a virtual machine shares with its host. */
const NO_FLUSH = ["EINVAL", "ENOTSUP"];
/**
 * Windows flushes a folder only on some file systems, and only if it is open for writing, which not all runtimes do.
 */
const NO_FLUSH_ON_WINDOWS = [...NO_FLUSH, "EPERM", "EACCES", "EISDIR", "EBADF"];

/** The errors of file systems without hard links. FAT has EPERM on Linux, and EISDIR on Windows. */
const NO_HARD_LINKS = ["ENOTSUP", "EOPNOTSUPP", "ENOSYS", "EPERM", "EISDIR"];

/** The errors of Windows for a file that is open elsewhere, or deleted but still open. */
const IN_USE = ["EPERM", "EACCES", "EBUSY"];
/**
 * The delays between attempts, about five seconds in all. A missing permission has the same error codes, so it is
 * reported only after that time.
 */
const IN_USE_DELAYS_MS = [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000, 1_000, 1_000];

const isWindows = (): boolean => process.platform === "win32";

/**
 * Creates a folder and its missing parents. It avoids `recursive`, because Deno would ask for the permission to read
 * existing parents.
 */
export async function makeFolder(folder: string): Promise<void> {
  requireFlushes();
  requirePermissions("use a folder", [
    { name: "read", path: folder },
    { name: "write", path: folder },
  ]);
  const parent = path.dirname(path.resolve(folder));
  const isNew = await createIfMissing(folder).catch(async (error: unknown) => {
    if (!hasSystemCode(error, ["ENOENT"]) || parent === path.resolve(folder)) throw error;
    await makeFolder(parent);
    return createIfMissing(folder);
  });
  // Skip the flush if Deno permits no access to the parent. Journaling file systems then store the folder's name at the
  // first flush inside it.
  if (isNew && isPermitted({ name: "read", path: parent })) await syncFolder(parent);
}

/** Returns false if the folder exists. Systems report that with different codes. */
async function createIfMissing(folder: string): Promise<boolean> {
  try {
    await fsp.mkdir(folder, { mode: FOLDER_MODE });
    return true;
  } catch (error) {
    if ((await fsp.stat(folder).catch(() => null))?.isDirectory()) return false;
    throw error;
  }
}

/** Flushes by descriptor, because the handles of Yarn's Plug'n'Play can't flush. */
const flush = (handle: fsp.FileHandle): Promise<void> => promisify(fs.fsync)(handle.fd);

/** Writes a file, and flushes its content. */
export async function writeFlushed(file: string, content: string): Promise<void> {
  const handle = await fsp.open(file, "w");
  try {
    await handle.writeFile(content);
    await flush(handle);
  } finally {
    await handle.close();
  }
}

/** Does nothing where folders can't be flushed. */
export async function syncFolder(folder: string): Promise<void> {
  try {
    const handle = await fsp.open(folder, isWindows() ? "r+" : "r");
    try {
      await flush(handle);
    } finally {
      await handle.close();
    }
  } catch (error) {
    if (!hasSystemCode(error, isWindows() ? NO_FLUSH_ON_WINDOWS : NO_FLUSH)) throw error;
  }
}

/**
 * Gives a file a second name, unless that name exists.
 *
 * @throws ConclaveError `DISK_FAILED` if the file system has no hard links, or an error of the system
 */
export async function createHardLink(file: string, link: string): Promise<void> {
  try {
    await retryWhileInUse(() => fsp.link(file, link));
  } catch (cause) {
    if (!hasSystemCode(cause, NO_HARD_LINKS)) throw cause;
    const message =
      `The volume of ${path.dirname(link)} has no hard links, which a data directory needs for its lock. Choose a ` +
      `dataDir on a local disk, or on a named volume of Docker, or keep the data in PostgreSQL. ${messageOf(cause)}`;
    throw new ConclaveError("DISK_FAILED", message, { cause });
  }
}

/**
 * Runs an operation that opens, creates, renames or removes a file. Retries it on Windows, where it fails while another
 * program, such as a virus scanner, has the file open.
 */
export async function retryWhileInUse<T>(operation: () => Promise<T>): Promise<T> {
  for (const delayMs of isWindows() ? IN_USE_DELAYS_MS : []) {
    try {
      return await operation();
    } catch (error) {
      if (!hasSystemCode(error, IN_USE)) throw error;
    }
    await sleep(standardClock, delayMs);
  }
  return operation();
}
