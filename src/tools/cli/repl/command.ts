/** The type of the REPL's commands, and the parsing of a typed line. */

import { nearestName } from "../../../base/api/options.ts";
import type { Clock, Disk } from "../../../base/environment.ts";
import { hasCode, invalidArgument } from "../../../base/errors.ts";
import type { Client } from "../../../client.ts";
import type { Word } from "./values.ts";

export type HelpTopic = "keys" | "queues" | "jobs" | "locks" | "topics" | "actors" | "cluster" | "demo" | "repl";

/** The description of a command, from which its help and its errors are built. */
export interface CommandHelp {
  readonly name: string;
  /** Other names for the command, which users of other tools are likely to type. */
  readonly aliases?: readonly string[];
  readonly topic: HelpTopic;
  /** The name and the arguments, without the options, such as `put KEY VALUE`. */
  readonly usage: string;
  /** A few words that fit beside `usage` in the list of the topic. */
  readonly help: string;
  /** Sentences that only `help COMMAND` shows. */
  readonly details?: string;
  readonly example: string;
  /** The options by their names, such as `--node`. An option without a `value`, such as `ID`, is a flag. */
  readonly options?: Readonly<Record<string, { readonly value?: string; readonly help: string }>>;
}

export interface ReplCommand extends CommandHelp {
  /** The minimum and the maximum number of arguments that are not options. */
  readonly words: readonly [min: number, max: number];
  /** Returns the names that the Tab key offers for the last of the arguments. */
  complete?(words: readonly string[], context: ReplContext): Promise<readonly string[]>;
  /** @returns the result for `--json`, or undefined if everything went to `context.emit` */
  run(args: Arguments, context: ReplContext): Promise<unknown>;
}

export interface Arguments {
  readonly words: readonly string[];
  /** The words as they were typed, if the REPL has split the line. */
  readonly written?: readonly (string | undefined)[];
  /** The given options with their values. The value of a flag is "". */
  readonly options: ReadonlyMap<string, string>;
}

export const wordAt = ({ words, written }: Arguments, index: number): Word => ({
  text: words[index] ?? "",
  written: written?.[index],
});

/** The client and the terminal for a command. */
export interface ReplContext {
  readonly client: Client;
  readonly clock: Clock;
  /** For the files that commands read and write. */
  readonly disk: Disk;
  /** The ids of the nodes in the configuration, if there is one. */
  readonly nodes: readonly string[];
  readonly demo?: Demo;
  /** The number of columns of the terminal. By default there is no limit, as for a pipe. */
  readonly width?: number;
  /** Shows text to the user, and wraps it at the width of the terminal. */
  print(text: string): void;
  /** Writes one result for `--json` while the command continues. */
  readonly emit?: (result: unknown) => void;
  /** Aborted when the user presses Ctrl-C. */
  readonly signal: AbortSignal;
  /**
   * Called by `untilCtrlC`. Returns the signal that replaces `signal`, and is also aborted when the output is closed, as
   * by `| head`.
   */
  readonly onEndless?: () => AbortSignal;
}

/** The knowledge that only the demo has, because it controls the processes of the nodes. */
export interface Demo {
  /** The shell command that connects a second terminal. */
  readonly clientCommand: string;
  isPaused(id: string): boolean;
  /** Names the nodes that are down, paused or isolated, with the remedy; "" if there are none. @param id only this node */
  describeFaults(id?: string): string;
}

/** Runs a command that has no end of its own. Ctrl-C ends it without an error. */
export async function untilCtrlC(context: ReplContext, run: (signal: AbortSignal) => Promise<void>): Promise<void> {
  try {
    await run(context.onEndless?.() ?? context.signal);
  } catch (error) {
    if (!hasCode(error, "ABORTED")) throw error;
  }
}

export const isQuit = ([name, option]: readonly string[]): boolean =>
  (name === "quit" || name === "exit") && option !== "--help";

export const findCommand = <Command extends CommandHelp>(commands: readonly Command[], name: string) =>
  commands.find((known) => known.name === name || known.aliases?.includes(name));

/** Returns the usage with all options. */
export const usageOf = ({ usage, options = {} }: CommandHelp): string =>
  [usage, ...Object.entries(options).map(([name, { value }]) => `[${value ? `${name} ${value}` : name}]`)].join(" ");

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function parseInteger(text: string, name: string): number {
  const value = Number(text);
  if (/^-?\d+$/.test(text) && Number.isSafeInteger(value)) return value;
  throw invalidArgument(`${name} has to be an integer, not "${text}".`);
}

/**
 * Separates options from other arguments. Everything after `--` is a plain argument.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function parseArguments(
  command: Omit<ReplCommand, "run">,
  given: readonly string[],
  written: readonly string[] = [],
): Arguments {
  const { name, usage, options: known = {} } = command;
  const indexes: number[] = [];
  const options = new Map<string, string>();
  let hasOptions = true;
  for (let i = 0; i < given.length; i++) {
    const word = given[i] ?? "";
    if (!hasOptions || !word.startsWith("--")) {
      indexes.push(i);
      continue;
    }
    hasOptions = word !== "--";
    if (!hasOptions) continue;
    const option = Object.hasOwn(known, word) ? known[word] : undefined;
    if (option === undefined) {
      const nearest = nearestName(word, Object.keys(known));
      const hint =
        nearest === null
          ? `See "help ${name}". Put -- before an argument that begins with --.`
          : `Did you mean ${nearest}?`;
      throw invalidArgument(`"${name}" has no option ${word}. ${hint}`);
    }
    const value = option.value === undefined ? "" : given[++i];
    if (value === undefined) throw invalidArgument(`${word} needs a value: ${word} ${option.value}`);
    options.set(word, value);
  }
  const [min, max] = command.words;
  const words = indexes.map((i) => given[i] ?? "");
  if (words.length < min || words.length > max) {
    throw invalidArgument(`Usage: ${usageOf(command)}${explainCount(words, usage, words.length > max)}`);
  }
  return { words, written: indexes.map((i) => written[i]), options };
}

/** Returns the likely reason for a wrong number of arguments, to follow the usage. */
function explainCount(words: readonly string[], usage: string, isTooMany: boolean): string {
  const has = (pattern: RegExp): boolean => words.some((word) => pattern.test(word));
  if (!isTooMany) return has(UNUSUAL_SPACE) ? `. ${USE_PLAIN_SPACES}` : "";
  if (has(/^#/)) return ". A comment needs a line of its own, and a text with spaces needs quotes.";
  if (has(/^[“„‘]/)) return ". Replace the curly quotes by straight ones.";
  return /VALUE|TEXT/.test(usage) ? ". Put a text with spaces in quotes." : "";
}

/** Text from a web page or a document can have spaces that do not separate words. */
export const UNUSUAL_SPACE = /[^\S \t\r\n]|\u200B/;
export const USE_PLAIN_SPACES = "Replace the no-break or invisible spaces by plain ones.";

export interface SplitLine {
  readonly words: readonly string[];
  /** Each word with its quotes and backslashes. It is missing if a shell has split the line. */
  readonly written?: readonly string[];
}

/** Splits a line into words. A comment has none. @throws ConclaveError `INVALID_ARGUMENT` if a quote is not closed */
export function splitLine(line: string): SplitLine {
  const { openQuote, ...split } = splitPartialLine(/^\s*(#|$)/.test(line) ? "" : line);
  if (openQuote === null) return split;
  throw invalidArgument(`The quote ${openQuote} is not closed. To write the character itself, type \\${openQuote}.`);
}

/** Returns the line that `splitLine` splits into these words. */
export const joinLine = (words: readonly string[]): string =>
  words.map((word) => word.replace(/[ \t"'\\]/g, "\\$&") || '""').join(" ");

/** The characters that a backslash escapes. Before any other character, a backslash stays, as in a Windows path. */
const ESCAPED = /^[ \t"'\\]/;

/** Splits a line as a shell does: quotes keep spaces, and a backslash keeps a space, a quote or a backslash. */
export function splitPartialLine(line: string): { words: string[]; written: string[]; openQuote: string | null } {
  const words: string[] = [];
  const written: string[] = [];
  let start = 0;
  let word: string | null = null;
  let quote: string | null = null;
  const endWord = (end: number): void => {
    if (word !== null) {
      words.push(word);
      written.push(line.slice(start, end));
    }
    word = null;
    start = end + 1;
  };
  for (let i = 0; i < line.length; i++) {
    const char = line[i] ?? "";
    if (char === "\\" && quote !== "'" && ESCAPED.test(line[i + 1] ?? "")) {
      word = (word ?? "") + line[++i];
    } else if (quote !== null) {
      if (char === quote) quote = null;
      else word += char;
    } else if (char === '"' || char === "'") {
      quote = char;
      word ??= "";
    } else if (char === " " || char === "\t") {
      endWord(i);
    } else {
      word = (word ?? "") + char;
    }
  }
  endWord(line.length);
  return { words, written, openQuote: quote };
}

/** The option of commands that any single node can serve. */
export const NODE_OPTION = { "--node": { value: "ID", help: "read from this node" } };
const MEMBERS_TIMEOUT_MS = 2_000;

/**
 * The value of `--node` as an option of the client.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if the cluster has no such node
 */
export async function nodeOption(
  { options }: Arguments,
  { client, nodes, signal }: ReplContext,
): Promise<{ readonly node?: string }> {
  const node = options.get("--node");
  if (node === undefined) return {};
  if (nodes.includes(node)) return { node };
  // Without a leader, the members are unknown. The id is accepted then, because the node might still respond.
  const members = await client.cluster.members({ signal, timeoutMs: MEMBERS_TIMEOUT_MS }).catch(() => null);
  if (members === null || members.some(({ id }) => id === node)) return { node };
  throw invalidArgument(`There is no node "${node}". The members are ${members.map(({ id }) => id).join(", ")}.`);
}
