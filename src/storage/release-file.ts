/**
 * The file `written-by`, which has the number of the release that most recently opened the data, as a line of text.
 * Release 0.1.0 ignores this file, whereas a new field in `identity.json` would stop it after a rollback.
 */

import { encodeText } from "../base/codec/bytes.ts";
import type { Disk } from "../base/environment.ts";
import { isNoSpaceError, readFile, replaceFile, toDiskError } from "./files.ts";

const FILE = "written-by";

/** Returns null if no release after 0.1.0 has opened the data. @throws ConclaveError `DISK_FAILED` */
export async function readRelease(disk: Disk, folder: string): Promise<string | null> {
  try {
    if (!(await disk.list(folder)).includes(FILE)) return null;
    return new TextDecoder().decode(await readFile(disk, `${folder}/${FILE}`)).trim();
  } catch (error) {
    throw toDiskError(error, `${folder}/${FILE} can't be read`);
  }
}

/** Skips the file on a full disk, because a node has to start there too. @throws ConclaveError `DISK_FAILED` */
export async function writeRelease(disk: Disk, folder: string, release: string): Promise<void> {
  await replaceFile(disk, `${folder}/${FILE}`, encodeText(`${release}\n`)).catch((error: unknown) => {
    if (!isNoSpaceError(error)) throw toDiskError(error, `${folder}/${FILE} can't be written`);
  });
}
