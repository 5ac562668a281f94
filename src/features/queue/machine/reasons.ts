/**
 * Groups jobs by the reasons of their failures, and finds the jobs with a reason. Sweeps use these rules, so every
 * runtime has to agree on them. Therefore they use neither Unicode classes nor `toLowerCase`.
 */

import { shorten } from "../../../base/errors.ts";
import { type StoredJob, stateOfAny } from "../records.ts";

export const MAX_PATTERN_LENGTH = 160;
/** Bounds the time for one reason. It is longer than a pattern, because the ids in a reason become shorter. */
const MAX_READ_LENGTH = 300;
/** Spaces, control characters, and the characters that change the direction of text. */
const BLANKS = /[^!-~\u00a1-\u2027\u202f-\u2065\u206a-\uffff]+/g;
/** A word with a digit or an @, unless it is a status of HTTP. A match starts only where a word does, in linear time. */
const ID = /(?<![\w@.+-])(?!(?<=(?:status|code|http):? )[1-5]\d\d\b)[\w.+-]*[\d@](?:[\w@.+-]*\w)?/gi;
/** The id in the result of `toParentReason`, which need not have a digit. */
const CHILD_ID = /(?<=^the child job ")[^"]*/;

/** Returns a reason on one short line, which a user can type, and with `*` in place of each id and number. */
export function patternOf(reason: string): string {
  const line = reason.slice(0, MAX_READ_LENGTH).replace(BLANKS, " ").trim();
  return shorten(line.replace(CHILD_ID, "*").replace(ID, "*"), MAX_PATTERN_LENGTH);
}

/** Returns the filter that selects exactly the jobs with this reason or pattern. */
export const filterOf = (text: string): string => `^${text}$`;

/** Returns true if the reason of a job or its pattern contains a text. `^text$` has to be the whole of either. */
export function hasReason(job: StoredJob, text: string): boolean {
  const reason = job.reason ?? job.journal?.failure?.reason ?? (stateOfAny(job) === "failed" ? "" : undefined);
  if (reason === undefined) return false;
  const isWhole = text.startsWith("^") && text.endsWith("$");
  const isMatch = (candidate: string): boolean => (isWhole ? filterOf(candidate) === text : candidate.includes(text));
  return isMatch(reason) || isMatch(patternOf(reason));
}
