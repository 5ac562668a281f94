/** Reads the values in commands. A command fails rather than store another value than the user wrote. */

import { invalidArgument } from "../../../base/errors.ts";
import { parseJson } from "../output/text.ts";

/** A word of a command. */
export interface Word {
  readonly text: string;
  /** The word with its quotes and backslashes. It is missing if a shell has split the line. */
  readonly written?: string | undefined;
}

const JSON_COLLECTION = /^(\{.*\}|\[.*\])$/s;
/** The parts of a written word: an escaped character, a text in quotes, or other characters. */
const PARTS = /\\[ \t"'\\]|'[^']*'|"[^"\\]*(?:\\.[^"\\]*)*"|[^"'\\]+|\\/gs;

const isQuoted = (part: string | undefined): part is string => /^["']/.test(part ?? "");

/** Parses JSON, or else returns a string. A number that would lose digits, such as 1.10, is a string. */
export function parseValue(word: Word): unknown {
  const { written = "" } = word;
  // JSON without single quotes around it keeps its own quotes.
  const isBare = JSON_COLLECTION.test(written) && written.match(PARTS)?.some(isQuoted);
  const text = isBare ? written : parseText(word);
  const value = parseJson(text);
  if (JSON_COLLECTION.test(text.trim()) && value !== undefined) return parseExactJson(text);
  if (JSON_COLLECTION.test(text)) {
    throw invalidArgument(
      `The value is not valid JSON. Put its keys in double quotes, and all of it in single quotes, as in '{"name":"ann"}' or '"[text]"'.`,
    );
  }
  if (typeof value === "string") return value;
  return `${value}` !== text || value === undefined || written.startsWith('"') ? text : value;
}

/** Parses a value that has to be JSON. @throws ConclaveError `INVALID_ARGUMENT` */
export function parseJsonValue(word: Word): unknown {
  const value = parseValue(word);
  if (value !== word.text || word.written?.startsWith('"')) return value;
  if (parseJson(word.text) !== undefined) return parseExactJson(word.text);
  throw invalidArgument(`VALUE has to be JSON in single quotes, such as '{"by":"ann"}', '"yes"' or true.`);
}

/**
 * Returns the text of a word, unless it has lost characters that might belong to it, as in O'Brien's or \\host\share.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function parseText({ text, written = "" }: Word): string {
  const parts = written.match(PARTS) ?? [];
  // Only an escaped character may follow or precede a part in quotes, as in 'it'\''s'.
  const isEscape = (part: string | undefined): boolean => part === undefined || /^\\./s.test(part);
  if (parts.some((part, i) => isQuoted(part) && !(isEscape(parts[i - 1]) && isEscape(parts[i + 1])))) {
    throw invalidArgument(
      `The value would lose the quotes inside it. Put all of it in quotes of the other kind, as in "O'Brien's", or write \\" for ".`,
    );
  }
  const escapes = parts.flatMap((part) => (part.startsWith("'") ? [] : (part.match(/\\[ \t"'\\]?/g) ?? [])));
  if (escapes.includes("\\\\") && escapes.includes("\\")) {
    throw invalidArgument("The value has both \\ and \\\\, and would lose a backslash. Put it in single quotes.");
  }
  return text;
}

/** @throws ConclaveError `INVALID_ARGUMENT` if a number would be rounded */
function parseExactJson(json: string): unknown {
  for (const [token] of json.matchAll(STRING_OR_NUMBER)) {
    if (token.startsWith('"') || digitsOf(token) === digitsOf(`${Number(token)}`)) continue;
    throw invalidArgument(`The number ${token} would be stored as ${Number(token)}. Put it in double quotes, as text.`);
  }
  return JSON.parse(json);
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Returns the significant digits of a number: 15 for 0.0150 and for 1.5e3. */
const digitsOf = (number: string): string => number.replace(/e.*|\D/gi, "").replace(/^0+|(?<!0)0+$/g, "");
