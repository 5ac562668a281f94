/**
 * Notices that another program has deleted files of a running node, for example a clean-up job. The node would continue
 * with the state in its memory, and count as a copy of data that it could not read again after a restart.
 */

import type { ConclaveError } from "../platform/errors.ts";
import type { Environment, Timer } from "../platform/runtime/environment.ts";
import { isNotFoundError, missingFileError } from "./files.ts";

const CHECK_INTERVAL_MS = 2_000;

/**
 * Checks a data directory until the timer is cancelled, or `onMissing` is called with `DATA_CORRUPT`.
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
  /** A listing may omit a file that the node creates or replaces at that moment, so the next one has to confirm it. */
  const check = async (suspects: readonly string[]): Promise<void> => {
    // Any other error says nothing about the files.
    const names = await disk
      .list(folder)
      .catch((error: unknown): string[] | null => (isNotFoundError(error) ? [] : null));
    if (timer === null) return;
    const missing = names === null ? [] : getNeeded().filter((name) => !names.includes(name));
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
