/**
 * Refuses the cron expressions and time zones whose authors commonly mean other times than they would get. Only a
 * declaration is checked, so a stored schedule keeps running.
 */

import { invalidArgument } from "../../base/errors.ts";

const WEEKDAYS = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
/** The fields that can have a step, with their lengths. */
const STEPPED = [
  ["seconds", 60, 1_000],
  ["minutes", 60, 60_000],
  ["hours", 24, 3_600_000],
  ["days", 31, 86_400_000],
] as const;

/** Abbreviations that stand for several zones, or that lack the summer time of their region. */
const ZONES = new Map([
  ["ACT", ["America/Rio_Branco", "Australia/Sydney", "Australia/Darwin"]],
  ["ART", ["America/Argentina/Buenos_Aires", "Africa/Cairo"]],
  ["AST", ["America/Halifax", "America/Puerto_Rico", "Asia/Riyadh", "America/Anchorage"]],
  ["BST", ["Europe/London", "Asia/Dhaka"]],
  ["CST", ["America/Chicago", "Asia/Shanghai"]],
  ["ECT", ["America/Guayaquil", "Europe/Paris"]],
  ["EST", ["America/New_York", "America/Panama"]],
  ["IST", ["Asia/Kolkata", "Europe/Dublin", "Asia/Jerusalem"]],
  ["MST", ["America/Denver", "America/Phoenix"]],
  ["NST", ["America/St_Johns", "Pacific/Auckland"]],
  ["SST", ["Asia/Singapore", "Pacific/Pago_Pago", "Pacific/Guadalcanal"]],
]);

/** @throws ConclaveError `INVALID_ARGUMENT`, with the form to write instead */
export function rejectMisreadings(cron: string, timeZone: string): void {
  const ofCron = findDialect(cron.trim()) ?? findMistake(cron.trim().split(/\s+/));
  if (ofCron !== undefined) throw invalidArgument(`The cron expression "${cron}" ${ofCron}`);
  const ofZone = findOtherZone(timeZone);
  if (ofZone !== undefined) throw invalidArgument(`The time zone "${timeZone}" ${ofZone}`);
}

const quote = (...fields: readonly string[]): string => `"${fields.join(" ")}"`;
const toStar = (field: string): string => (field === "?" ? "*" : field);

/** Replaces the numbers of weekdays, but not those after `#` or `/`. "6L" stays a number, as `croner` needs it. */
const nameWeekdays = (field: string, sunday: 0 | 1): string =>
  field.replace(/(?<![#/\d])([0-7])(L?)(?!\d)/gi, (_, day: string, last: string) => {
    const index = (Number(day) + 7 - sunday) % 7;
    return last === "" ? (WEEKDAYS[index] as string) : `${index}L`;
  });

/** Recognizes the expressions of AWS and of Quartz, in which one of the two fields for the day is `?`. */
function findDialect(cron: string): string | undefined {
  const [, wrapped] = /^cron\((.*)\)$/.exec(cron) ?? [];
  const fields = (wrapped ?? cron).trim().split(/\s+/);
  if (fields.length === 6 && (wrapped !== undefined || fields[2] === "?" || fields[4] === "?")) {
    const own = quote(
      ...fields.slice(0, 4).map(toStar),
      nameWeekdays(toStar(fields[4] as string).replace(/^L$/, "7"), 1),
    );
    const year = fields[5] === "*" ? "" : ", and limit the years with `startAt` and `endAt`";
    return `looks like one of AWS, which ends with the year. Here, six fields begin with the second. Write ${own}${year}.`;
  }
  if (fields.length < 5 || fields.length > 7) return undefined;
  const [day, month, weekday] = fields.slice(0, 6).slice(-3) as [string, string, string];
  const time = fields.slice(0, 6).slice(0, -3);
  const withWeekday = (sunday: 0 | 1): string =>
    quote(...time, toStar(day), month, nameWeekdays(toStar(weekday), sunday));
  if (day === "?" && withWeekday(0) !== withWeekday(1)) {
    const readings = `Write ${withWeekday(1)} if 1 is Sunday, as in Quartz, or ${withWeekday(0)} if 1 is Monday.`;
    return `has a number for the day of the week, which systems with "?" count differently. ${readings}`;
  }
  if (fields.length === 7)
    return `ends with a year. Write ${withWeekday(0)}, and limit the years with \`startAt\` and \`endAt\`.`;
  if ([...time, month].includes("?")) return `has "?" in a field that is not a day. Write a value or "*" there.`;
  return undefined;
}

/** Recognizes the mistakes that have the same effect in every system. */
function findMistake(given: readonly string[]): string | undefined {
  if (given.length < 5 || given.length > 6) return undefined;
  const fields = given.length === 5 ? ["0", ...given] : given;
  for (const [i, [unit, length, unitMs]] of STEPPED.entries()) {
    const step = Number(/^(?:\*|0|0-59|0-23|1-31)?\/(\d+)$/.exec(fields[i] as string)?.[1]);
    if (!(2 * step > length + 1) || (step === length && unit !== "days")) continue;
    const remedy = `Pass \`everyMs: ${step * unitMs}\` for that, or list the ${unit} with commas.`;
    return `does not mean every ${step} ${unit}, because a step starts again in each larger unit. ${remedy}`;
  }
  const [day, , weekday] = fields.slice(3) as [string, string, string];
  const [first = 0, last = 0] = /^(\d+)-(\d+)$/.exec(day)?.slice(1).map(Number) ?? [];
  if ((last - first !== 6 && !day.startsWith("*/")) || /^([*?]$|\+)/.test(weekday)) return undefined;
  const both = quote(...given.slice(0, -1), `+${weekday}`);
  return `matches each day that fits one of its two fields for the day. Write ${both} for the days that fit both, or use two schedules.`;
}

function findOtherZone(timeZone: string): string | undefined {
  const zones = ZONES.get(timeZone.toUpperCase());
  if (zones !== undefined) return `is ambiguous. Write ${zones.map((zone) => quote(zone)).join(" or ")}.`;
  const [, sign, hours] = /^(?:Etc\/)?(?:GMT|UTC)([+-])0?([1-9]\d?)$/i.exec(timeZone) ?? [];
  if (hours === undefined) return undefined;
  const offset = `${hours.padStart(2, "0")}:00`;
  const remedy = `Write "+${offset}" for east of Greenwich, "-${offset}" for west, or a name such as "Europe/Berlin".`;
  return `is ambiguous, because in "Etc/GMT${sign}${hours}" the sign is reversed. ${remedy}`;
}
