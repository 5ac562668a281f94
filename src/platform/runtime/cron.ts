/**
 * The times of a cron expression in a time zone. Time zones depend on the data of the host, so state machines must not compute
 * these times: a client does, and sends the result.
 */

import { ConclaveError } from "../errors.ts";

/** The lowest and highest value of each field, and the names of its values. */
const FIELDS = [
  { name: "second", min: 0, max: 59, names: [] },
  { name: "minute", min: 0, max: 59, names: [] },
  { name: "hour", min: 0, max: 23, names: [] },
  { name: "day of the month", min: 1, max: 31, names: [] },
  {
    name: "month",
    min: 1,
    max: 12,
    names: ["", "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
  },
  { name: "day of the week", min: 0, max: 7, names: ["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
] as const;

type Field = (typeof FIELDS)[number];

const SECOND_MS = 1_000;
const DAY_MS = 24 * 60 * 60 * SECOND_MS;
/** Clock changes move the time by at most this. */
const CHANGE_MS_MAX = 3 * 60 * 60 * SECOND_MS;
/** The 29th of February can be missing for eight years. */
const DAYS_MAX = 9 * 366;

/** A valid cron expression. */
export class CronTimes {
  readonly #seconds: readonly number[];
  readonly #minutes: readonly number[];
  readonly #hours: readonly number[];
  readonly #daysOfMonth: readonly number[];
  readonly #months: readonly number[];
  readonly #daysOfWeek: readonly number[];
  /** If both kinds of days are restricted, either of them has to match. */
  readonly #needsBothDays: boolean;
  readonly #isEveryHour: boolean;
  readonly #format: Intl.DateTimeFormat;

  /**
   * @param expression five fields, or six with the seconds first
   * @throws ConclaveError `INVALID_ARGUMENT`
   */
  constructor(expression: string, timeZone: string) {
    const texts = expression.trim().toLowerCase().split(/\s+/);
    if (texts.length === 5) texts.unshift("0");
    const fail = (why: string): ConclaveError =>
      new ConclaveError("INVALID_ARGUMENT", `The cron expression "${expression}" ${why}.`);
    if (texts.length !== 6) throw fail("must have five fields, or six with the seconds first");
    const [seconds = [], minutes = [], hours = [], daysOfMonth = [], months = [], daysOfWeek = []] = FIELDS.map(
      (field, i) => {
        const values = valuesOf(texts[i] ?? "", field);
        if (values === null) throw fail(`has an invalid ${field.name}: "${texts[i]}"`);
        return values;
      },
    );
    this.#seconds = seconds;
    this.#minutes = minutes;
    this.#hours = hours;
    this.#daysOfMonth = daysOfMonth;
    this.#months = months;
    this.#daysOfWeek = daysOfWeek.map((day) => day % 7);
    this.#needsBothDays = [texts[3], texts[5]].some((text) => text === "*" || text === "?");
    this.#isEveryHour = hours.length === 24;
    try {
      this.#format = new Intl.DateTimeFormat("en-US", {
        timeZone,
        hourCycle: "h23",
        year: "numeric",
        month: "numeric",
        day: "numeric",
        hour: "numeric",
        minute: "numeric",
        second: "numeric",
      });
    } catch (cause) {
      throw new ConclaveError("INVALID_ARGUMENT", `Unknown time zone "${timeZone}".`, { cause });
    }
    if (this.next(0) === null) throw fail("never matches a date");
  }

  /**
   * Returns the first time after another one, in milliseconds since 1970; null if there is none. A time of day that a clock change
   * skips is moved by that change, and one that it repeats counts once, unless the expression matches every hour.
   */
  next(afterMs: number): number | null {
    return this.#isEveryHour ? this.#nextOfEveryHour(afterMs) : this.#nextOnce(afterMs);
  }

  #nextOnce(afterMs: number): number | null {
    const offsetsMs = [afterMs - CHANGE_MS_MAX, afterMs].map((ms) => this.#offsetAt(ms));
    let localMs = this.#nextLocal(afterMs + Math.min(...offsetsMs));
    /** The first of the times that a clock change has moved. Later times of day may come before them. */
    let movedMs = Number.POSITIVE_INFINITY;
    for (; localMs !== null; localMs = this.#nextLocal(localMs + SECOND_MS)) {
      const foundMs = this.#firstTimeOf(localMs);
      if (foundMs <= afterMs) continue;
      if (this.#offsetAt(foundMs) === localMs - foundMs) return Math.min(foundMs, movedMs);
      movedMs = Math.min(foundMs, movedMs);
    }
    return null;
  }

  /** Returns when it is a time of day for the first time. If a clock change skips it, counts as if there were no change. */
  #firstTimeOf(localMs: number): number {
    const [offsetMs, nextOffsetMs] = [this.#offsetAt(localMs - DAY_MS), this.#offsetAt(localMs + DAY_MS)];
    const isAfterChange =
      this.#offsetAt(localMs - offsetMs) !== offsetMs && this.#offsetAt(localMs - nextOffsetMs) === nextOffsetMs;
    return localMs - (isAfterChange ? nextOffsetMs : offsetMs);
  }

  #nextOfEveryHour(afterMs: number): number | null {
    let fromMs = (Math.floor(afterMs / SECOND_MS) + 1) * SECOND_MS;
    for (;;) {
      const offsetMs = this.#offsetAt(fromMs);
      const localMs = this.#nextLocal(fromMs + offsetMs);
      if (localMs === null) return null;
      const foundMs = localMs - offsetMs;
      if (this.#offsetAt(foundMs) === offsetMs) return foundMs;
      fromMs = this.#findChange(fromMs, foundMs, offsetMs);
    }
  }

  /** Returns the first matching time of day from one on, both as if they were in UTC. */
  #nextLocal(fromMs: number): number | null {
    const firstDayMs = Math.floor(fromMs / DAY_MS) * DAY_MS;
    for (let days = 0; days < DAYS_MAX; days++) {
      const dayMs = firstDayMs + days * DAY_MS;
      if (!this.#matchesDay(new Date(dayMs))) continue;
      const timeMs = this.#nextTimeOfDay(Math.max(0, fromMs - dayMs));
      if (timeMs !== null) return dayMs + timeMs;
    }
    return null;
  }

  #matchesDay(day: Date): boolean {
    if (!this.#months.includes(day.getUTCMonth() + 1)) return false;
    const matches = [this.#daysOfMonth.includes(day.getUTCDate()), this.#daysOfWeek.includes(day.getUTCDay())];
    return this.#needsBothDays ? matches.every(Boolean) : matches.some(Boolean);
  }

  #nextTimeOfDay(fromMs: number): number | null {
    for (const hour of this.#hours) {
      if ((hour + 1) * 3_600_000 <= fromMs) continue;
      for (const minute of this.#minutes) {
        if (hour * 3_600_000 + (minute + 1) * 60_000 <= fromMs) continue;
        for (const second of this.#seconds) {
          const timeMs = hour * 3_600_000 + minute * 60_000 + second * SECOND_MS;
          if (timeMs >= fromMs) return timeMs;
        }
      }
    }
    return null;
  }

  /** Returns the difference between the time of day and UTC. */
  #offsetAt(timeMs: number): number {
    const parts = new Map(this.#format.formatToParts(timeMs).map(({ type, value }) => [type, Number(value)]));
    const get = (type: Intl.DateTimeFormatPartTypes): number => parts.get(type) ?? 0;
    const localMs = Date.UTC(get("year"), get("month") - 1, get("day"), get("hour"), get("minute"), get("second"));
    return localMs - Math.floor(timeMs / SECOND_MS) * SECOND_MS;
  }

  /** Returns the first time between two others at which the offset is no longer the given one. */
  #findChange(fromMs: number, toMs: number, offsetMs: number): number {
    let [beforeMs, afterMs] = [fromMs, toMs];
    // Looks for the first change: there may be several, after which the offset is the same again.
    for (let ms = fromMs; ms < toMs; ms += 7 * DAY_MS) {
      if (this.#offsetAt(ms) === offsetMs) beforeMs = ms;
      else {
        afterMs = ms;
        break;
      }
    }
    while (afterMs - beforeMs > SECOND_MS) {
      const middleMs = Math.floor((beforeMs + afterMs) / 2 / SECOND_MS) * SECOND_MS;
      if (this.#offsetAt(middleMs) === offsetMs) beforeMs = middleMs;
      else afterMs = middleMs;
    }
    return afterMs;
  }
}

/** Returns the values that a field such as "1-5" or "0/10" matches, in order; null if it is invalid. */
function valuesOf(text: string, { min, max, names }: Field): readonly number[] | null {
  const numberOf = (name: string): number => {
    const index = (names as readonly string[]).indexOf(name);
    return index >= 0 && name !== "" ? index : /^\d+$/.test(name) ? Number(name) : Number.NaN;
  };
  const values = new Set<number>();
  for (const part of text.split(",")) {
    const [, range = "", step = "1"] = /^([^/]+)(?:\/(\d+))?$/.exec(part) ?? [];
    const [first = "", last, ...others] = range.split("-");
    const isAll = range === "*" || range === "?";
    const from = isAll ? min : numberOf(first);
    const to =
      isAll || (last === undefined && part.includes("/"))
        ? Math.min(max, max === 7 ? 6 : max)
        : numberOf(last ?? first);
    const isValid = from >= min && from <= to && to <= max && Number(step) > 0 && others.length === 0;
    if (!isValid) return null;
    for (let value = from; value <= to; value += Number(step)) values.add(value);
  }
  return [...values].sort((a, b) => a - b);
}
