/** Completes a line at the Tab key: commands, their options, and the names of things in the cluster. */

import { onOneLine } from "../../../platform/codec/escape.ts";
import { type ConsoleCommand, type ConsoleContext, findCommand, joinLine, splitPartialLine } from "./command.ts";

/** Short, because the prompt does not react to keys while it waits for names. */
const NAMES_TIMEOUT_MS = 1_000;

/**
 * Returns the possible completions, and the end of the line that they replace. Never rejects.
 *
 * @param processes the names that are offered for commands without a completion of their own
 */
export async function complete(
  commands: readonly ConsoleCommand[],
  processes: readonly string[],
  line: string,
  context: Omit<ConsoleContext, "signal">,
): Promise<[string[], string]> {
  // Appends a character, so that the last word exists even if nothing of it was typed yet.
  const { words, openQuote } = splitPartialLine(`${line}_`);
  const part = words.pop()?.slice(0, -1) ?? "";
  const typed = part === "" ? "" : joinLine([part]);
  if (openQuote !== null || !line.endsWith(typed)) return [[], ""];
  const [name, ...given] = words;
  const command = findCommand(commands, name ?? "");
  const { options = {} } = command ?? {};
  const isValue = (i: number): boolean => typeof options[given[i - 1] ?? ""] === "string";
  let names = processes;
  if (name === undefined) names = [...commands.map((one) => one.name), "help", "quit"];
  else if (part.startsWith("--")) names = Object.keys(options);
  else if (command?.complete !== undefined) {
    const plain = [...given.filter((word, i) => !word.startsWith("--") && !isValue(i)), part];
    const signal = AbortSignal.timeout(NAMES_TIMEOUT_MS);
    names = isValue(given.length) ? [] : await command.complete(plain, { ...context, signal }).catch(() => []);
  }
  // Leaves out names with control characters, because the completion would send these to the terminal.
  const found = [...new Set(names)].filter((one) => one.startsWith(part) && onOneLine(one) === one);
  return [found.map((one) => `${joinLine([one])} `), typed];
}
