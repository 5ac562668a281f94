/** The REPL. Log lines appear above it and never break a line that is being typed. */

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as readline from "node:readline";
import { onOneLine } from "../../../base/codec/escape.ts";
import { widthOfStream, wrap } from "../output/layout.ts";
import { colours, errorText } from "../output/text.ts";
import {
  type Demo,
  findCommand,
  isQuit,
  joinLine,
  type ReplCommand,
  type ReplContext,
  splitLine,
  splitPartialLine,
} from "./command.ts";
import { runCommand } from "./commands.ts";
import { listTopics, withBuiltIn } from "./help.ts";

const PROMPT = "conclave> ";
/** Shown while a command runs. Lines that are typed now run after it. */
const BUSY_PROMPT = "… ";
/** Shown while a command runs that only Ctrl-C ends. */
const ENDLESS_PROMPT = `(Ctrl-C to stop) ${BUSY_PROMPT}`;
const MAX_HISTORY_LINES = 1_000;

interface ReplOptions {
  readonly context: Omit<ReplContext, "print" | "signal">;
  readonly commands: readonly ReplCommand[];
  /** Names of processes, for completion with the Tab key. */
  readonly processes?: readonly string[];
  /** The terminal. By default that of this process. */
  readonly input?: NodeJS.ReadableStream;
  readonly output?: NodeJS.WritableStream & { readonly columns?: number };
}

export interface Repl {
  /** Shows lines above the prompt, wrapped at the current width of the terminal. */
  print(text: string): void;
  /** Resolves when the user leaves: with `quit`, Ctrl-D, or Ctrl-C at an empty prompt. */
  readonly closed: Promise<void>;
  close(): void;
}

/** Reads commands and runs them one at a time. */
export function startRepl(options: ReplOptions): Repl {
  const { context, processes = [], output = process.stdout } = options;
  const keys: NodeJS.ReadableStream = options.input ?? process.stdin;
  const clear: ReplCommand = {
    name: "clear",
    topic: "repl",
    usage: "clear",
    help: "clear the screen, as Ctrl-L does",
    example: "clear",
    words: [0, 0],
    run: async () => {
      readline.cursorTo(output, 0, 0);
      readline.clearScreenDown(output);
    },
  };
  const commands = [...options.commands, clear];
  let history = readHistory();
  const input = readline.createInterface({
    input: keys,
    output,
    terminal: true,
    prompt: PROMPT,
    history: [...history],
    historySize: MAX_HISTORY_LINES,
    removeHistoryDuplicates: true,
    completer: (line: string, done: (error: null, result: [string[], string]) => void) =>
      void complete(commands, processes, line, { ...context, print }).then((result) => done(null, result)),
  });
  /** Lines that were typed while a command was running. */
  const queue: string[] = [];
  let running: AbortController | null = null;
  let isOpen = true;

  /** Corrects readline's private count of the rows above the cursor, which is wrong after text was pasted. */
  const setRow = (prevRows: number): unknown => Object.assign(input, { prevRows });
  const updateRow = (): unknown => setRow(input.getCursorPos().rows);

  const clearPrompt = (): void => {
    const { rows } = input.getCursorPos();
    output.write(`${rows > 0 ? `\u001b[${rows}A` : ""}\r\u001b[J`);
    setRow(0);
  };

  const print = (text: string): void => {
    if (isOpen) clearPrompt();
    output.write(`${wrap(text, widthOfStream(output))}\n`);
    if (isOpen) input.prompt(true);
  };

  const showPrompt = (prompt: string): void => {
    if (!isOpen || input.getPrompt() === prompt) return;
    clearPrompt();
    input.setPrompt(prompt);
    input.prompt(true);
  };

  const run = async (line: string): Promise<void> => {
    running = new AbortController();
    const { signal } = running;
    const onEndless = (): AbortSignal => {
      showPrompt(ENDLESS_PROMPT);
      return signal;
    };
    try {
      const split = splitLine(line);
      if (isQuit(split.words)) input.close();
      else if (split.words.length > 0)
        await runCommand(commands, split, { ...context, width: widthOfStream(output), print, signal, onEndless });
    } catch (error) {
      print(errorText(error));
    }
    running = null;
  };

  const runWithQueue = async (first: string): Promise<void> => {
    input.setPrompt(BUSY_PROMPT);
    input.prompt();
    await run(first);
    for (let line = queue.shift(); isOpen && line !== undefined; line = queue.shift()) {
      showPrompt(BUSY_PROMPT);
      print(PROMPT + line);
      await run(line);
    }
    showPrompt(PROMPT);
  };

  keys.on("keypress", updateRow);
  input.on("line", (line) => {
    const isEmpty = line.trim() === "";
    if (!isEmpty && running === null) return void runWithQueue(line);
    input.prompt();
    if (isEmpty) return;
    queue.push(line);
    if (input.getPrompt() === ENDLESS_PROMPT && running?.signal.aborted === false) print(describeWait(context.demo));
  });
  input.on("history", (lines) => {
    history = lines;
  });
  input.on("SIGINT", () => {
    if (running !== null) running.abort();
    else if (input.line === "") input.close();
    else {
      // Clears the line: to its end, then back to its start.
      input.write(null, { ctrl: true, name: "e" });
      input.write(null, { ctrl: true, name: "u" });
    }
  });
  const closed = new Promise<void>((resolve) => {
    input.once("close", () => {
      if (running === null) output.write("\n");
      else clearPrompt();
      isOpen = false;
      keys.off("keypress", updateRow);
      running?.abort();
      writeHistory(history);
      resolve();
    });
  });
  input.prompt();
  return { print, closed, close: () => input.close() };
}

const describeWait = (demo: Demo | undefined): string =>
  colours.yellow(
    `This command runs after you press Ctrl-C. To use both at once, open a second terminal${demo ? `, and run: ${demo.clientCommand}` : "."}`,
  );

const historyFile = (): string => process.env["CONCLAVE_HISTORY"] ?? path.join(os.homedir(), ".conclave_history");

/** Ignores errors, because the REPL also works without its history. */
function readHistory(): readonly string[] {
  try {
    return readFileSync(historyFile(), "utf8").split("\n").filter(Boolean);
  } catch {
    return [];
  }
}

function writeHistory(lines: readonly string[]): void {
  try {
    mkdirSync(path.dirname(historyFile()), { recursive: true });
    writeFileSync(historyFile(), `${lines.slice(0, MAX_HISTORY_LINES).join("\n")}\n`, { mode: 0o600 });
  } catch {}
}

/** Short, because the REPL does not react to keys while it waits for names. */
const NAMES_TIMEOUT_MS = 1_000;

/**
 * Completes a line at the Tab key: commands, their options, help topics, and the names of things in the cluster.
 * Returns the possible completions, and the end of the line that they replace. Never rejects.
 *
 * @param processes the names that are offered for a node or another process
 */
export async function complete(
  commands: readonly ReplCommand[],
  processes: readonly string[],
  line: string,
  context: Omit<ReplContext, "signal">,
): Promise<[string[], string]> {
  // Appends a character, so that the last word exists even if nothing of it was typed yet.
  const { words, openQuote } = splitPartialLine(`${line}_`);
  const part = words.pop()?.slice(0, -1) ?? "";
  const typed = part === "" ? "" : joinLine([part]);
  if (openQuote !== null || !line.endsWith(typed)) return [[], ""];
  const [name, ...given] = words;
  const command = findCommand(commands, name ?? "");
  const { options = {} } = command ?? {};
  const isValue = (i: number): boolean => options[given[i - 1] ?? ""]?.value !== undefined;
  let names = /\b(NODE|ID)\b/.test(command?.usage ?? "") || given.at(-1) === "--node" ? processes : [];
  const commandNames = withBuiltIn(commands).map((one) => one.name);
  if (name === undefined) names = commandNames;
  else if (name === "help") names = given.length === 0 ? [...listTopics(commands), ...commandNames] : [];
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
