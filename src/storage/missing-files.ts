/**
 * Notices when another program, such as a clean-up job, deletes files of a running node. Without this check, the node
 * would continue from its memory. The cluster would count it as a copy of the data, although a restart would lose that
 * data.
 */

import type { Environment, Timer } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import { isNotFoundError, missingFileError } from "./files.ts";

const CHECK_INTERVAL_MS = 2_000;

/**
 * Checks a data directory until the timer is cancelled, or `onMissing` is called with `DATA_CORRUPT`, or with
 * the `DATA_LOCKED` of `fenced-disk.ts`.
 *
 * @param getNeeded returns the names of the files that a restart needs now
 */
export function watchForMissingFiles(
  { disk, clock }: Pick<Environment, "disk" | "clock">,
  folder: string,
  getNeeded: () => readonly string[],
  onMissing: (error: ConclaveError) => void,
): Timer {
  let timer: Timer | null = null;
  /**
   * A file counts as missing only if two listings in a row lack it, because one listing can miss a file that is being
   * replaced.
   */
  const check = async (suspects: readonly string[]): Promise<void> => {
    // A missing folder means that all files are missing. Any other error says nothing about the files.
    const names = await disk.list(folder).catch((error: unknown): string[] | ConclaveError | null => {
      if (hasCode(error, "DATA_LOCKED")) return error;
      return isNotFoundError(error) ? [] : null;
    });
    if (timer === null) return;
    if (names instanceof ConclaveError) return onMissing(names);
    const existing = new Set(names);
    const missing = names === null ? [] : getNeeded().filter((name) => !existing.has(name));
    const confirmed = missing.find((name) => suspects.includes(name));
    if (confirmed === undefined) timer = clock.setTimer(CHECK_INTERVAL_MS, () => void check(missing));
    else onMissing(missingFileError(`${folder}/${confirmed}`));
  };
  timer = clock.setTimer(CHECK_INTERVAL_MS, () => void check([]));
  return {
    cancel: () => {
      timer?.cancel();
      timer = null;
    },
  };
}
