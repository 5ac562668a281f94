/**
 * Converts the local times of a schedule to real times. The search steps from one change of the clocks to the next.
 * `croner` instead converts each matching second of a skipped hour, which takes a minute if that happens every year.
 *
 * A local time is written as the milliseconds since 1970 at which a clock in UTC shows that time.
 */

import { toDate } from "../../base/async/clock.ts";

/** The search ends after this many years. The rarest date is 29 February on a given weekday, up to 40 years apart. */
export const SEARCH_YEARS = 50;
/** The clocks change at most once a day, and by at most a day. */
export const DAY_MS = 86_400_000;

/** The formats by time zone, because each one uses much memory outside the heap. A zone has many spellings. */
const formats = new Map<string | undefined, Intl.DateTimeFormat>();
const MAX_FORMATS = 1_000;

interface LocalTimes {
  /** Returns the first local time after a local time, or null. */
  next(afterMs: number): number | null;
  /**
   * True for fixed times of day, such as 02:30. Such a time moves to the end of a skipped hour, and counts only once in
   * a repeated hour. Other times count whenever a clock shows them.
   */
  readonly isFixed: boolean;
}

/**
 * Returns a function that finds the first time after another time. It returns null if there is none in `SEARCH_YEARS`.
 *
 * @param timeZone undefined for the time zone of this host
 * @throws RangeError if the time zone is unknown
 */
export function inTimeZone(local: LocalTimes, timeZone: string | undefined): (afterMs: number) => number | null {
  const format = formats.get(timeZone) ?? new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  if (formats.size === MAX_FORMATS) formats.clear();
  formats.set(timeZone, format);
  const offsetAt = (timeMs: number): number => {
    // The text ends like "GMT+05:30", "GMT-00:44:30" or "GMT".
    const [, sign, ...parts] = /([+-])(\d+):(\d+):?(\d*)$/.exec(format.format(toDate(timeMs))) ?? [];
    return parts.reduce((sum, part) => sum * 60 + Number(part), 0) * (sign === "-" ? -1_000 : 1_000);
  };
  /** Returns the first second after `startMs`, and up to `endMs`, that has another offset; null if there is none. */
  const findChange = (startMs: number, endMs: number): number | null => {
    const offsetMs = offsetAt(startMs);
    if (offsetAt(endMs) === offsetMs) return null;
    let lowMs = startMs;
    let highMs = endMs;
    while (highMs - lowMs > 1_000) {
      const middleMs = toSecond((lowMs + highMs) / 2);
      if (offsetAt(middleMs) === offsetMs) lowMs = middleMs;
      else highMs = middleMs;
    }
    return highMs;
  };
  /** Returns the latest local time that the clocks have shown before a second. */
  const shownBefore = (timeMs: number): number => {
    const shown = [timeMs, findChange(timeMs - DAY_MS, timeMs) ?? timeMs];
    return Math.max(...shown.map((untilMs) => untilMs - 1_000 + offsetAt(untilMs - 1_000)));
  };
  return (afterMs) => {
    for (let fromMs = toSecond(afterMs) + 1_000; fromMs - afterMs < SEARCH_YEARS * 365 * DAY_MS;) {
      const offsetMs = offsetAt(fromMs);
      const localMs = local.next(local.isFixed ? shownBefore(fromMs) : fromMs - 1_000 + offsetMs);
      if (localMs === null) return null;
      const timeMs = Math.max(fromMs, localMs - offsetMs);
      const untilMs = Math.min(timeMs, fromMs + DAY_MS);
      const changeMs = findChange(fromMs, untilMs);
      if (changeMs === null && untilMs === timeMs) return timeMs;
      // The offset might be different by `timeMs`, but any two offsets are less than two days apart.
      fromMs = changeMs ?? Math.max(untilMs, timeMs - 2 * DAY_MS);
    }
    return null;
  };
}

const toSecond = (timeMs: number): number => Math.floor(timeMs / 1_000) * 1_000;
