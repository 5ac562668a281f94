/**
 * The times of a cron expression in a time zone. They depend on the host's time zone data and on its version of
 * `croner`, so state machines must not compute them: a client does, and sends the result.
 */

import { toDate } from "../../base/async/clock.ts";
import { ConclaveError, convertArgument, invalidArgument, messageOf } from "../../base/errors.ts";
import { isName, NAME_RULE } from "../shared/checks.ts";
import { inTimeZone, SEARCH_YEARS } from "./time-zone.ts";

let croner: typeof import("croner") | null = null;

/** Loads `croner` on first use. That is real I/O, so a simulation calls this before it starts. */
export async function loadCroner(): Promise<typeof import("croner")> {
  try {
    croner ??= await import("croner");
    return croner;
  } catch (cause) {
    const message = `Cron expressions need the package "croner", which could not be loaded: ${messageOf(cause)}`;
    throw new ConclaveError("NOT_SUPPORTED", message, { cause });
  }
}

/**
 * Returns a function that finds the first time of an expression after another time, in milliseconds since 1970.
 *
 * @param expression five fields, six with the seconds first, or a name such as `@daily`
 * @throws ConclaveError `INVALID_ARGUMENT`, also from the returned function; `NOT_SUPPORTED`
 */
export async function parseCron(expression: string, timeZone: string): Promise<(afterMs: number) => number> {
  const { CronDate, CronPattern } = await loadCroner();
  // The cluster has the same limit, but parsing comes first, and is slow for a long expression.
  if (!isName(expression) || !isName(timeZone))
    throw invalidArgument(`\`cron\` and \`timeZone\` must be ${NAME_RULE}.`);
  const invalid = `The cron expression "${expression}" in the time zone "${timeZone}" is invalid: `;
  if (/^\d{4}-/.test(expression))
    throw invalidArgument(`${invalid}it is a date. Use \`delayMs\` of \`push\` for a single job.`);
  // Accepts steps such as "0/10", and treats "0 2,3 * * *" like "0 2 * * *" when the clocks change.
  const options = { mode: "5-or-6-parts", sloppyRanges: true, fixedTimeRule: "no-wildcard" } as const;
  const pattern = convertArgument(invalid, () => new CronPattern(expression, undefined, options));
  pattern.year = [...pattern.year]; // From 11.2.2 on, the patterns of `croner` share one frozen array.
  const nextLocal = (afterMs: number): number | null => {
    const date = new CronDate(toDate(afterMs), 0);
    // Without a last year, `croner` searches 400 years for a date that never comes.
    pattern.starYear = false;
    pattern.year.fill(1).fill(0, date.year + SEARCH_YEARS);
    return date.increment(pattern, {}, false)?.getTime() ?? null;
  };
  const next = convertArgument(invalid, () => inTimeZone({ next: nextLocal, isFixed: pattern.isFixedTime }, timeZone));
  return (afterMs) => {
    const timeMs = convertArgument(invalid, () => next(afterMs));
    if (timeMs === null)
      throw invalidArgument(`${invalid}it never matches a date, or only times that the clocks skip.`);
    return timeMs;
  };
}
