/**
 * The one way in which a program says when something happens. Times and delays are both numbers, so these checks also
 * reject a number that can only have been meant as the other kind.
 */

import { formatTime } from "../async/clock.ts";
import { type DateObject, isDateObject, isObject } from "../codec/plain-value.ts";
import { isTemporal } from "../codec/temporal.ts";
import { invalidArgument } from "../errors.ts";
import { MAX_TIME_MS } from "../limits.ts";
import type { Delay } from "./delay.ts";
import { checkOptions, type OptionTypes } from "./options.ts";

/** A `Date`, a `Temporal.Instant` or a `Temporal.ZonedDateTime`. */
export type TimeObject = DateObject | { readonly epochMilliseconds: number };

/**
 * A time of day: a `Date`, an instant or a zoned time of Temporal, or milliseconds since 1970. A time before 1990 is
 * rejected, because it is a likely mistake.
 */
export type Time = TimeObject | number;

/** Also accepts the values of Temporal that are not times, so that `toTimeMs` can explain that. */
export const isTimeObject = (value: unknown): value is TimeObject =>
  isDateObject(value) || (isObject(value) && ("epochMilliseconds" in value || isTemporal(value)));

/**
 * Says when something happens: `{ at }` or `{ delayMs }`. A function that needs nothing else also accepts a `Date` or
 * a time of Temporal, which is short for `{ at: time }`.
 */
export interface When {
  /** The time of day, by the clock of this process. A time in the past means now. */
  readonly at?: Time;
  /** The delay from now on, in milliseconds. A negative delay means now, and `Infinity` means never. */
  readonly delayMs?: number;
}

export const TIME = "number or object?";
export const WHEN = { at: TIME, delayMs: "number?" } as const satisfies OptionTypes<When>;

/** The start of 1990. Delays of up to 20 years, and all times in seconds, are smaller. */
const MIN_TIME_MS = 631_152_000_000;

/**
 * Returns a time in milliseconds since 1970.
 *
 * @param name such as "`startAt` of queue.schedule", for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function toTimeMs(name: string, time: Time): number {
  const timeMs: unknown = isDateObject(time) ? time.getTime() : isObject(time) ? time.epochMilliseconds : time;
  if (typeof timeMs !== "number" || !(Math.abs(timeMs) <= MAX_TIME_MS)) {
    const kinds = "a valid Date, a Temporal.Instant, a Temporal.ZonedDateTime, or milliseconds since 1970";
    throw invalidArgument(`${name} must be ${kinds}.${isObject(time) && isTemporal(time) ? adviceOn(time) : ""}`);
  }
  if (timeMs >= MIN_TIME_MS) return timeMs;
  const remedy = "Multiply a time in seconds by 1,000. Pass a delay as `delayMs`, or add it to the current time.";
  throw invalidArgument(`${name} is ${timeMs}, which means ${formatTime(timeMs)}. ${remedy}`);
}

const adviceOn = (temporal: object): string =>
  "total" in temporal
    ? ' For a delay, pass `duration.total("milliseconds")`.'
    : " This value has no time zone. Convert it with `toZonedDateTime`.";

/**
 * Returns the delay that checked options ask for. Returns undefined if they have neither `at` nor `delayMs`.
 *
 * @param owner the name of the calling function, for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function delayOf(owner: string, { at, delayMs }: When, nowMs: number): Delay | undefined {
  if (at !== undefined) {
    if (delayMs !== undefined)
      throw invalidArgument(`${owner} has both \`at\` and \`delayMs\`. Leave out one of them.`);
    const leftMs = toTimeMs(`\`at\` of ${owner}`, at) - nowMs;
    return leftMs > 0 ? { delayMs: leftMs, isTimeOfDay: true } : { delayMs: 0 };
  }
  if (delayMs === undefined) return undefined;
  return { delayMs: Math.min(Math.max(0, delayMs), Number.MAX_SAFE_INTEGER) };
}

/** Returns `{ at }` for a time, and any other argument unchanged. */
export const toWhen = <Options extends When>(when: Options | TimeObject): Options =>
  isTimeObject(when) ? ({ at: when } as Options) : when;

/**
 * Checks the argument of a function that needs a `When`. Returns the delay, and the other options.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function requireDelay<Options extends When>(
  owner: string,
  given: Options | TimeObject,
  types: OptionTypes<NoInfer<Options>>,
  nowMs: number,
): readonly [delay: Delay, others: Omit<Options, keyof When>] {
  const when = toWhen(given);
  if (typeof when === "object" && when !== null) {
    checkOptions(owner, when, types);
    const { at: _at, delayMs: _delayMs, ...others } = when;
    const delay = delayOf(owner, when, nowMs);
    if (delay !== undefined) return [delay, others];
  }
  const isNumber = typeof when === "number";
  const delay = isNumber && when < MIN_TIME_MS ? when : "…";
  const time = isNumber && when >= MIN_TIME_MS ? when : "…";
  throw invalidArgument(
    `The time of ${owner} must be { delayMs: ${delay} } for a delay, or { at: ${time} } for a time of day.`,
  );
}
