/** Runs a script on a pseudo-terminal of 80 by 24, sends keystrokes, and waits for output. */

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { Cluster, scriptCommand } from "./cluster.ts";

/** The command of util-linux that creates a pseudo-terminal. That of macOS has other options. */
const SCRIPT = "/usr/bin/script";
export const hasTerminal = process.platform === "linux" && existsSync(SCRIPT);
/** For a whole terminal. Shorter than the time limit of a test, so that the error contains the output. */
const TIMEOUT_MS = 100_000;
const COLUMNS = 80;
const ROWS = 24;

/** The tests write only these wide characters. Counting them here keeps the check independent of the product's library. */
export const columnsOf = (line: string): number =>
  [...stripVTControlCharacters(line).replace(/[\p{sc=Han}\p{sc=Hiragana}\p{Emoji_Presentation}]/gu, "##")].length;

/** Returns the lines that a script has printed. Leaves out the prompts, because the terminal wraps the typed text. */
export const printedLines = (output: string): string[] =>
  output
    .split(/\r*\n/)
    .map((line) => stripVTControlCharacters(line.split(/\p{Cc}\[0?J/u).at(-1) ?? ""))
    .filter((line) => !/^\r?(conclave>|(\(Ctrl-C to stop\) )?…) /.test(line));

export class Terminal {
  /** Everything that the script has written. */
  screen = "";
  readonly ended: Promise<number | null>;
  readonly #child: ChildProcess;
  #seen = 0;
  #columns = COLUMNS;
  /** The length of `screen` at the most recent resize. */
  #resizedAt = 0;
  #over = false;
  #isLate = false;
  #wake = (): void => {};

  constructor(words: readonly string[], env: NodeJS.ProcessEnv, timeoutMs = TIMEOUT_MS) {
    // Without `exec`, Ctrl-C could end the shell instead of the script.
    const command = `stty cols ${COLUMNS} rows ${ROWS}; tty; exec ${words.map((word) => `'${word}'`).join(" ")}`;
    this.#child = spawn(SCRIPT, ["-qefc", command, "/dev/null"], { env, stdio: ["pipe", "pipe", "inherit"] });
    this.#child.stdout?.on("data", (chunk) => {
      this.screen += String(chunk);
      this.#wake();
    });
    const timeout = setTimeout(() => {
      this.#isLate = true;
      this.#wake();
    }, timeoutMs);
    this.ended = new Promise((resolve) => {
      this.#child.once("close", (code) => {
        clearTimeout(timeout);
        this.#over = true;
        this.#wake();
        resolve(code);
      });
    });
  }

  type(text: string): void {
    this.#child.stdin?.write(text);
  }

  /** Types a command, and returns the lines that appear until the next prompt. Log lines can appear at any time, and are left out. */
  async run(line: string): Promise<string[]> {
    this.type(`${line}\r`);
    const [, output = ""] = await this.see(/… (.*?)conclave> /s);
    return printedLines(`… ${output}`)
      .slice(0, -1)
      .filter((line) => !/^\d\d:\d\d:\d\d\.\d{3} /.test(line));
  }

  /** Changes the width, as a user who drags the window. */
  resize(columns: number): void {
    this.assertFits();
    const [device = ""] = /\/dev\/pts\/\d+/.exec(this.screen) ?? [];
    execFileSync("stty", ["-F", device, "cols", String(columns)]);
    this.#columns = columns;
    this.#resizedAt = this.screen.length;
  }

  /** Fails if a line since the most recent resize is wider than the terminal. */
  assertFits(): void {
    const lines = printedLines(this.screen.slice(this.#resizedAt));
    assert.equal(
      lines.filter((line) => columnsOf(line) > this.#columns),
      [],
      `wider than ${this.#columns} columns`,
    );
  }

  /** Waits for text after the last match. */
  async see(pattern: RegExp): Promise<RegExpExecArray> {
    const [match] = await this.seeAll(pattern);
    if (match === undefined) throw new RangeError("there is a match for each pattern");
    return match;
  }

  /** Waits for several matches in any order. */
  async seeAll(...patterns: readonly RegExp[]): Promise<RegExpExecArray[]> {
    for (;;) {
      const rest = this.screen.slice(this.#seen);
      const matches = patterns.map((pattern) => pattern.exec(rest)).filter((match) => match !== null);
      if (matches.length === patterns.length) {
        this.#seen += Math.max(...matches.map((match) => match.index + match[0].length));
        return matches;
      }
      if (this.#over || this.#isLate) throw new Error(`${patterns.join(" and ")} did not appear:\n${this.screen}`);
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  /** Ends the REPL with Ctrl-D. */
  async exit(): Promise<void> {
    if (!this.#over) this.type("\u0004");
    await this.ended;
  }

  /** Ends the script with SIGTERM. */
  async close(): Promise<void> {
    if (!this.#over) this.#child.kill("SIGTERM");
    await this.ended;
  }
}

/** The terminals of all tests. They are closed at the end, even if a test fails. */
const started: { readonly terminal: Terminal; readonly cluster: Cluster }[] = [];

export async function closeTerminals(): Promise<void> {
  for (const { terminal, cluster } of started) {
    await terminal.close();
    await cluster.stop();
  }
}

/** Opens a terminal that runs a script for a cluster. */
export function openTerminal(
  cluster: Cluster,
  [script = "", ...args]: readonly string[],
  env: Readonly<Record<string, string>> = { FORCE_COLOR: "0" },
  timeoutMs = TIMEOUT_MS,
): Terminal {
  const [command, rest] = scriptCommand(script);
  const words = [command, ...rest, "--config", cluster.configFile, ...args];
  // All variables that influence colours.
  const { FORCE_COLOR: _force, NO_COLOR: _no, CI: _ci, COLORTERM: _term, ...inherited } = process.env;
  const CONCLAVE_HISTORY = path.join(cluster.folder, "history");
  const terminal = new Terminal(words, { ...inherited, TERM: "xterm", CONCLAVE_HISTORY, ...env }, timeoutMs);
  started.push({ terminal, cluster });
  return terminal;
}

/**
 * Runs a test with `start-cluster` on a terminal. At the end of the test, the terminal must show the prompt, and no line
 * may have been wider than the terminal.
 */
export async function onTerminal(
  nodes: number,
  body: (terminal: Terminal, cluster: Cluster) => Promise<void>,
  env: Readonly<Record<string, string>> = { FORCE_COLOR: "0" },
  { settings = {}, timeoutMs = TIMEOUT_MS } = {},
): Promise<void> {
  const cluster = await Cluster.prepare(nodes, settings);
  const terminal = openTerminal(cluster, ["start-cluster.ts", "--data-dir", cluster.dataDir], env, timeoutMs);
  await body(terminal, cluster);
  await terminal.exit();
  terminal.assertFits();
  await cluster.stop();
}
