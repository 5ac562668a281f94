/**
 * Reads the settings that people write into environment files, scripts and flags: strings, lists and paths. Docker and
 * other tools keep the quotes, spaces and carriage returns of such files, and only a shell expands `~`.
 */

import { homedir } from "node:os";
import { isDeepStrictEqual } from "node:util";
import { hasCredentials } from "../redact.ts";

/** White space includes the carriage return and the byte order mark. Copied text can also have a zero-width space. */
const trim = (text: string): string => text.replaceAll("\u200B", "").trim();

const IN_QUOTES = /^(?:"([^"]*)"|'([^']*)'|`([^`]*)`|“([^”]*)”|‘([^’]*)’)$/;
const QUOTES = /["'`“”‘’]/g;
/** The brackets of a list in JSON. Those of an IPv6 address have no quotes beside them. */
const LIST_BRACKETS = /^\[\s*(?=["'])|(?<=["'])\s*\]$/g;

/** Returns an id, a name or a URL without the white space and the quotes around it. */
export function readText(text: string): string {
  const trimmed = trim(text);
  return trim(IN_QUOTES.exec(trimmed)?.slice(1).join("") ?? trimmed);
}

/** Like `readText`, and expands the `~` of the home folder. */
export const readPath = (text: string): string => readText(text).replace(/^~(?=[\\/]|$)/, () => homedir());

/** Splits a text at commas and white space, and removes all quotes. An extra comma results in an empty item. */
export const splitList = (text: string): string[] =>
  trim(trim(text).replace(LIST_BRACKETS, "").replace(QUOTES, " ")).split(/\s*,\s*|\s+/);

/**
 * Returns the items in the strings, which a program might have split already. If all strings are blank, the result is one
 * empty item, which the caller rejects: with an empty list of `joinUrls`, a node would start a cluster of its own.
 */
export function readList(strings: readonly string[]): string[] {
  // A password can contain commas and spaces, and `redact` would not recognize its pieces.
  if (strings.some(hasCredentials)) return strings.map(readText);
  const items = splitList(strings.join(",")).filter((item) => item !== "");
  return items.length === 0 && strings.length > 0 ? [""] : items;
}

/** Like `readText`, and removes the slash that browsers add to an address. */
export const readUrl = (text: string): string => readText(text).replace(/(?<=\d)\/$/, "");

/** A reader returns a value of another type unchanged, so that the check of the options reports it. */
type Reader = (value: unknown) => unknown;

const ofString =
  (read: (text: string) => unknown): Reader =>
  (value) =>
    typeof value === "string" ? read(value) : value;

const text = ofString(readText);
const path = ofString(readPath);
const url = ofString(readUrl);

const list: Reader = (value) => {
  if (!Array.isArray(value)) return value;
  return value.every((item) => typeof item === "string") ? readList(value) : value.map(readSettings);
};

const peers: Reader = (value) =>
  isRecord(value) ? Object.fromEntries(Object.entries(value).map(([id, at]) => [readText(id), url(at)])) : value;

/** The readers by the name of the option. `dataDir` needs the disk, so `readDataDir` reads it. */
const READERS = new Map<string, Reader>(
  Object.entries({
    id: text,
    node: text,
    cluster: text,
    forceNewCluster: text,
    host: text,
    zone: text,
    path: text,
    url,
    peers,
    nodes: list,
    directories: list,
    joinUrls: list,
    allowedOrigins: list,
    proxies: list,
    discover: (value) => list(typeof value === "string" ? [value] : value),
    restore: path,
    tls: readSettings,
    cert: path,
    key: path,
    ca: path,
  }),
);

/** Reads the strings, lists and paths in a configuration, or in the options of a function such as `join`. */
export function readSettings<Options>(options: Options): Options {
  if (!isRecord(options)) return options;
  let read = options;
  for (const [name, given] of Object.entries(options)) {
    const value = READERS.get(name)?.(given) ?? given;
    if (!isDeepStrictEqual(value, given)) read = { ...read, [name]: value };
  }
  return read;
}

const isRecord = (value: unknown): value is object =>
  typeof value === "object" && value !== null && !Array.isArray(value);
