/**
 * Follows the tutorial "Raft in ten minutes" on the real demo: types its commands, and waits for the output that it shows.
 * A `text` block is the terminal of the demo, and a `console` block is the second terminal.
 */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { STEADY_CHILD } from "../support/steady-clock.ts";
import { PROJECT, Running, scriptCommand } from "./cluster.ts";
import { onTerminal, type Terminal } from "./terminal.ts";

const FILE = path.join(PROJECT, "src", "guides", "tutorials", "raft-in-ten-minutes.md");
const PARTS = /^```(text|console)\n([\s\S]*?)\n```$|^!\[.*\]\(.*\/(.+)\)$/gm;
const PROMPT = "conclave> ";
export const TUTORIAL_TIMEOUT_MS = 400_000;
/**
 * With the short timeouts of the demo, a busy host would cause elections that the tutorial does not show. With even longer
 * timeouts, the `put` to the isolated leader would time out before the next election.
 */
const SETTINGS = { cluster: "demo", heartbeatMs: 100, electionTimeoutMinMs: 1_500, electionTimeoutMaxMs: 2_000 };
const LOGS_POLL_MS = 200;
const MAX_LOGS_POLLS = 150;

/**
 * Resolves with everything that the demo has printed.
 *
 * @param onPicture is called at each picture of the tutorial, with the name of its file and the address of the live page
 */
export async function followTutorial(onPicture?: (file: string, url: string) => Promise<void>): Promise<string> {
  let screen = "";
  const body: Parameters<typeof onTerminal>[1] = async (terminal, cluster) => {
    const indexes = new Map<string, string>();
    let second: Running | null = null;
    let secondSeen = 0;
    try {
      for (const [, language, block = "", picture] of readFileSync(FILE, "utf8").matchAll(PARTS)) {
        if (picture !== undefined) await onPicture?.(picture, /http:\S+\/ui/.exec(terminal.screen)?.[0] ?? "");
        else if (language === "text") {
          for (const step of block.split(/^(?=conclave> )/m)) await runStep(terminal, shownLines(step), indexes);
        } else {
          const [script = "", ...args] = /^\$ node scripts\/(.*)/.exec(block)?.[1]?.split(" ") ?? [];
          const [runtime, rest] = scriptCommand(script);
          second ??= new Running(runtime, [...rest, "--config", cluster.configFile, ...args], { FORCE_COLOR: "0" });
          const lines = shownLines(block).filter((line) => !line.startsWith("$ "));
          await second.text(new RegExp(`^[^]{${secondSeen},}?${lines.map(patternOf).join("\n")}\n`));
          secondSeen = second.output.length;
        }
      }
    } finally {
      await second?.kill("SIGKILL");
    }
    screen = terminal.screen;
  };
  const env = { FORCE_COLOR: "0", ...STEADY_CHILD };
  await onTerminal(4, body, env, { settings: SETTINGS, timeoutMs: TUTORIAL_TIMEOUT_MS - 20_000 });
  return screen;
}

const shownLines = (text: string): string[] => text.split("\n").filter((line) => line !== "" && line !== "…");

/** Matches the line with any numbers, because times, terms and the winners of elections differ in each run. */
const patternOf = (line: string): string =>
  line
    .replace(/[.*+?^${}()|[\]\\]/g, "\\$&")
    .replace(/(?<!revision )\d+/g, "\\d+")
    .replace("…", ".*");

/** Types the command in the first line, if there is one, and waits for the other lines in any order. */
async function runStep(terminal: Terminal, lines: readonly string[], indexes: Map<string, string>): Promise<void> {
  const [first = "", ...rest] = lines;
  if (first === `${PROMPT}logs`) return seeLogs(terminal, rest, indexes);
  const isTyped = first.startsWith(PROMPT);
  if (isTyped) terminal.type(`${first.slice(PROMPT.length)}\r`);
  // A line of output follows the control sequence that clears the prompt.
  const patterns = (isTyped ? rest : lines).map((line) => new RegExp(`(?:\\[J|\\n)${patternOf(line)}(?=\\r?\\n)`));
  await terminal.seeAll(...patterns, ...(isTyped ? [] : [/conclave> /]));
}

/** Types `logs` until it prints the table. A reader is slower than the followers that catch up, but this test is not. */
async function seeLogs(terminal: Terminal, shown: readonly string[], indexes: Map<string, string>): Promise<void> {
  for (let polls = 1; ; polls++) {
    terminal.type("logs\r");
    const [text] = await terminal.see(/index +n1 [^\p{Cc}]*(?:\r?\n[^\p{Cc}]+)+(?=\r?\n\p{Cc})/u);
    const found = findRows(parseRows(shown), withoutRepetitions(parseRows(text.split(/\r?\n/))), indexes);
    for (const [shownIndex, index] of found ?? []) indexes.set(shownIndex, index);
    if (found !== null) return;
    if (polls === MAX_LOGS_POLLS) throw new Error(`"logs" does not print\n${shown.join("\n")}\nbut\n${text}`);
    await sleep(LOGS_POLL_MS);
  }
}

/** A row of `logs` without its numbers, because terms differ in each run. */
interface Row {
  readonly index: string;
  /** The cells of the nodes. */
  readonly nodes: readonly string[];
  /** One for each term, the oldest first. */
  readonly entries: readonly string[];
}

/** The header counts as a row, whose cells are the roles. */
function parseRows(lines: readonly string[]): Row[] {
  const cellsOf = (line: string): string[] => line.replace(/\d+/g, "#").trim().split(/ {2,}/);
  return lines
    .join("\n")
    .split(/\n(?! )/)
    .map((text) => {
      const [first = "", ...others] = text.split("\n");
      const [index = ""] = first.split(" ");
      const [cells, below] = [cellsOf(first), others.flatMap(cellsOf)];
      if (index === "index") return { index, nodes: below, entries: [] };
      return { index, nodes: cells.slice(1, -1), entries: [...cells.slice(-1), ...below] };
    });
}

const NOT_COMMITTED = "t# (?)";

/** On a busy host, the REPL repeats its `put` to the isolated leader. Only the first of these entries is kept. */
function withoutRepetitions(rows: readonly Row[]): Row[] {
  const [, ...repeated] = rows.filter(({ nodes, entries }) => nodes.includes(NOT_COMMITTED) && entries.length > 1);
  return rows.map((row) => {
    if (!repeated.includes(row)) return row;
    const nodes = row.nodes.map((cell) => (cell === NOT_COMMITTED ? "-" : cell));
    return { ...row, nodes, entries: row.entries.slice(1) };
  });
}

/** Sorts the cells, because any node may be the leader. */
const keyOf = ({ nodes, entries }: Row): string => [...nodes.toSorted(), ...entries].join();

/**
 * Finds the rows that the tutorial shows among the printed rows, in the same order. Returns null if one is missing.
 *
 * @param indexes maps each index of the tutorial to that of this run, so that it is the same entry in all tables
 */
function findRows(shown: readonly Row[], printed: readonly Row[], indexes: ReadonlyMap<string, string>) {
  const found = new Map<string, string>();
  let rows = printed;
  // A leader writes a tick only if it needs one.
  const required = shown.filter(({ entries }) => entries.join() !== "t# tick");
  for (const wanted of required.reverse()) {
    const { index } = wanted;
    const at = rows.findLastIndex(
      (row) => keyOf(row) === keyOf(wanted) && (indexes.get(index) ?? row.index) === row.index,
    );
    if (at < 0) return null;
    found.set(index, rows[at]?.index ?? "");
    rows = rows.slice(0, at);
  }
  return found;
}
