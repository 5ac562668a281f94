/** The REPL on a terminal, while log lines appear above it. */

// @deno-in-full
// @own-process: it sets environment variables.

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { standardClock } from "../../../../src/base/async/clock.ts";
import { untilAborted } from "../../../../src/base/async/wait.ts";
import type { Client } from "../../../../src/client.ts";
import { type ReplCommand, untilCtrlC } from "../../../../src/tools/cli/repl/command.ts";
import { type Repl, startRepl } from "../../../../src/tools/cli/repl/repl.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { suite } from "../../../support/suite.ts";
import { Screen } from "./screen.ts";

const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
process.env["CONCLAVE_HISTORY"] = path.join(folder, "history");
process.env["TERM"] = "xterm"; // On a terminal without control sequences, Node does not show what is typed.

const test = suite("repl: repl");
test.after(() => rmSync(folder, { recursive: true }));

const COLUMNS = 30;
const LEFT = "\u001b[D";
const LOG = "09:41:28.980 n4 candidate";
/** Takes three rows together with the prompt. */
const LONG = "put key abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuvwxyz012345678";
const LONG_ROWS = ["conclave> put key abcdefghijkl", "mnopqrstuvwxyz0123456789abcdef", "ghijklmnopqrstuvwxyz012345678"];

/** Starts a REPL with three commands: `wait` runs until `endWait` is called, `hold` until Ctrl-C, and `say` prints a word. */
async function start(): Promise<{ screen: Screen; repl: Repl; endWait: () => void }> {
  const screen = new Screen(COLUMNS);
  let endWait = (): void => {};
  const wait: ReplCommand = {
    name: "wait",
    topic: "repl",
    usage: "wait",
    example: "wait",
    help: "",
    words: [0, 0],
    run: (_args, { print, signal }) =>
      new Promise((resolve) => {
        endWait = () => {
          print("waited");
          resolve(null);
        };
        signal.addEventListener("abort", endWait);
      }),
  };
  const say: ReplCommand = {
    name: "say",
    topic: "repl",
    usage: "say WORD",
    example: "say hi",
    help: "",
    words: [1, 1],
    complete: async () => ["hi you"],
    run: async ({ words: [word = ""] }, { print }) => print(word),
  };
  const hold: ReplCommand = { ...wait, name: "hold", run: (_args, context) => untilCtrlC(context, untilAborted) };
  const client = { on: () => () => {} } as unknown as Client;
  const repl = startRepl({
    context: { client, clock: standardClock, disk: new MemoryDisk(), nodes: [] },
    commands: [wait, hold, say],
    input: screen.keys,
    output: screen,
  });
  await screen.shows("conclave>");
  return { screen, repl, endWait: () => endWait() };
}

test("a log line appears above the prompt and keeps the typed text", async () => {
  const { screen, repl } = await start();
  screen.type("put a");
  await screen.shows("conclave> put a");
  repl.print(LOG);
  assert.equal(screen.rows, [LOG, "conclave> put a"]);
  screen.type("bc");
  await screen.shows(LOG, "conclave> put abc");
  repl.close();
});

test("clear leaves only the prompt on the screen", async () => {
  const { screen, repl } = await start();
  repl.print(LOG);
  screen.type("clear\r");
  await screen.shows("conclave>");
  assert.equal(screen.cursor, { row: 0, column: "conclave> ".length });
  repl.close();
});

for (const [how, parts] of [
  ["typed", [...LONG]],
  ["pasted", [LONG]],
] as const) {
  test(`text that takes several rows, ${how}, stays complete below log lines`, async () => {
    const { screen, repl } = await start();
    for (const part of parts) screen.type(part);
    await screen.shows(...LONG_ROWS);
    const { cursor } = screen;
    repl.print(LOG);
    repl.print(`${LOG}\nsecond line of it`);
    assert.equal(screen.rows, [LOG, LOG, "second line of it", ...LONG_ROWS]);
    assert.equal(screen.cursor, { row: cursor.row + 3, column: cursor.column });
    repl.close();
  });
}

for (const lefts of [5, 25, 45, 70]) {
  test(`a log line does not move the cursor, ${lefts} characters before the end of the text`, async () => {
    const { screen, repl } = await start();
    screen.type(LONG);
    await screen.shows(...LONG_ROWS);
    screen.type(LEFT.repeat(lefts));
    const at = 10 + LONG.length - lefts;
    const row = Math.floor(at / COLUMNS);
    const column = at % COLUMNS;
    await screen.until(() => screen.cursor.row === row && screen.cursor.column === column);
    repl.print(LOG);
    repl.print(LOG);
    assert.equal(screen.rows, [LOG, LOG, ...LONG_ROWS]);
    assert.equal(screen.cursor, { row: row + 2, column });
    screen.type("\u007f");
    const shorter = `conclave> ${LONG.slice(0, -lefts - 1)}${LONG.slice(-lefts)}`;
    await screen.until(() => screen.rows.slice(2).join("") === shorter);
    repl.close();
  });
}

test("the prompt stays below log lines that are as wide as the terminal, or wider", async () => {
  const { screen, repl } = await start();
  repl.print("x".repeat(COLUMNS));
  repl.print("y".repeat(COLUMNS + 1));
  assert.equal(screen.rows, ["x".repeat(COLUMNS), "y".repeat(COLUMNS), "y", "conclave>"]);
  repl.close();
});

test("a command that only Ctrl-C ends says so, and also says when a typed line will run", async () => {
  const { screen, repl } = await start();
  screen.type("hold\r");
  await screen.shows("conclave> hold", "(Ctrl-C to stop) …");
  screen.type("say one\r");
  await screen.until(() => screen.rows.join(" ").includes("This command runs after you press Ctrl-C."));
  screen.type("\u0003");
  await screen.until(() => screen.rows.join("\n").endsWith("terminal.\nconclave> say one\none\nconclave>"));
  repl.close();
});

for (const [typed, completed] of [
  ["help sa", "help say"],
  ["help re", "help repl"],
] as const) {
  test(`the Tab key completes "${typed}"`, async () => {
    const { screen, repl } = await start();
    screen.type(typed);
    await screen.shows(`conclave> ${typed}`);
    screen.type("\t");
    await screen.shows(`conclave> ${completed}`);
    repl.close();
  });
}

test("lines that are typed while a command runs are executed after it, in order", async () => {
  const { screen, repl, endWait } = await start();
  screen.type("wait\r");
  await screen.shows("conclave> wait", "…");
  screen.type("say one\rsay two\rsay th");
  await screen.shows("conclave> wait", "… say one", "… say two", "… say th");
  repl.print(LOG);
  assert.equal(screen.rows.slice(-2), [LOG, "… say th"]);
  endWait();
  await screen.shows(
    "conclave> wait",
    "… say one",
    "… say two",
    LOG,
    "waited",
    "conclave> say one",
    "one",
    "conclave> say two",
    "two",
    "conclave> say th",
  );
  screen.type("ree\r");
  await screen.until(() => screen.rows.join("\n").endsWith("conclave> say three\nthree\nconclave>"));
  repl.close();
});

test("Ctrl-C ends a running command, or clears the typed text, or closes an empty prompt", async () => {
  const { screen, repl } = await start();
  screen.type("wait\r");
  await screen.shows("conclave> wait", "…");
  screen.type("\u0003");
  await screen.shows("conclave> wait", "waited", "conclave>");
  screen.type(LONG);
  await screen.until(() => screen.rows.at(-1) === LONG_ROWS[2]);
  screen.type("\u0003");
  await screen.shows("conclave> wait", "waited", "conclave>");
  screen.type("\u0003");
  await repl.closed;
});

test("the Tab key completes a name that a command has to request first", async () => {
  const { screen, repl } = await start();
  screen.type("say h");
  await screen.shows("conclave> say h");
  screen.type("\t");
  await screen.shows("conclave> say hi\\ you");
  screen.type("\r");
  await screen.shows("conclave> say hi\\ you", "hi you", "conclave>");
  repl.close();
});

test("after quit the prompt is gone, and further log lines take its place", async () => {
  const { screen, repl } = await start();
  screen.type("quit\r");
  await repl.closed;
  repl.print(LOG);
  assert.equal(screen.rows, ["conclave> quit", LOG]);
});

test.run();
