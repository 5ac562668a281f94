/** Reports the progress of long transfers, without a word about short ones. */

import type { Clock } from "../environment.ts";

const INTERVAL_MS = 5_000;

/** Receives the progress of a long task, in bytes. */
export type OnProgress = (bytes: number, totalBytes: number) => void;

/** Returns a function that calls `report` at most every five seconds, and not in the first five seconds. */
export function throttleProgress<Progress extends readonly unknown[] = Parameters<OnProgress>>(
  clock: Pick<Clock, "nowMs">,
  report: (...progress: Progress) => void,
): (...progress: Progress) => void {
  let lastMs = clock.nowMs();
  return (...progress) => {
    if (clock.nowMs() < lastMs + INTERVAL_MS) return;
    lastMs = clock.nowMs();
    report(...progress);
  };
}
