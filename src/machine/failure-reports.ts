/**
 * Limits how often a machine's errors are reported. A client that has found a bug could otherwise flood the log with
 * text of its own choice.
 */

import { shorten } from "../platform/errors.ts";

/** Called when the machine throws an error while it applies an entry. */
export type OnMachineFailure = (index: number, error: string) => void;

const PERIOD_MS = 10_000;
const MAX_REPORTS_PER_PERIOD = 10;
const MAX_ERROR_LENGTH = 1_000;

/** Returns a function that passes on the first failures of each period, with shortened texts. */
export function limitFailures(onFailure: OnMachineFailure, getElapsedMs: () => number): OnMachineFailure {
  let period = 0;
  let count = 0;
  return (index, error) => {
    const now = Math.floor(getElapsedMs() / PERIOD_MS);
    count = now === period ? count + 1 : 1;
    period = now;
    if (count <= MAX_REPORTS_PER_PERIOD) onFailure(index, shorten(error, MAX_ERROR_LENGTH));
  };
}
