/** Formats names, durations and times. */

export { duration } from "../../base/units.ts";

/** Returns `n1, n2 and n3`. */
export const listNames = (names: readonly string[]): string =>
  names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;

const two = (value: number): string => String(value).padStart(2, "0");

/** Returns the local time, such as `15:04:05`. */
export function clock(atMs: number): string {
  const date = new Date(atMs);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(two).join(":");
}

export const milliseconds = (atMs: number): string =>
  String(Math.floor(((atMs % 1_000) + 1_000) % 1_000)).padStart(3, "0");

/** Quotes a name or an address for a command that users copy into a shell. */
export const shellWord = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** Picks the singular or the plural for a count, such as `does` or `do`. */
export const verb = (count: number, one: string, many: string): string => (count === 1 ? one : many);
