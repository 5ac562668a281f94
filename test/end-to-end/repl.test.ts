/** The REPL of `start-cluster` on a real terminal. */

// @long

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { STEADY_CHILD } from "../support/steady-clock.ts";
import { suite } from "../support/suite.ts";
import type { Cluster } from "./cluster.ts";
import { closeTerminals, hasTerminal, onTerminal, type Terminal } from "./terminal.ts";

const tests = suite("end-to-end: repl");
tests.after(closeTerminals);

type ReplTest = (
  name: string,
  body: (terminal: Terminal, cluster: Cluster) => Promise<void>,
  env?: Readonly<Record<string, string>>,
) => void;

const onTerminalWith =
  (add: typeof tests.slow, nodes = 3): ReplTest =>
  (name, body, env) => {
    if (hasTerminal) add(name, () => onTerminal(nodes, body, env));
    else tests.skip(name, "this host lacks the `script` of util-linux, which creates a pseudo-terminal");
  };
const test = onTerminalWith(tests);
const slowTest = onTerminalWith(tests.slow);
const slowTestWithOneNode = onTerminalWith(tests.slow, 1);

const CTRL_C = "\u0003";
const CTRL_D = "\u0004";

/** Matches a line of output, which follows the control sequence that clears the prompt. */
const lineWith = (text: string): RegExp => new RegExp(`\\[J${text}\\r?\\n`);

/** Waits for the first prompt, which appears when the cluster has a leader. */
const firstPrompt = (terminal: Terminal): Promise<unknown> => terminal.see(/conclave> /);

/** Kills or pauses the leader, and waits until another node leads. Returns the id of the first. */
async function stopLeader(terminal: Terminal, command: "kill" | "pause"): Promise<string> {
  terminal.type("put a 1\r");
  await terminal.see(/ok, revision 1/);
  terminal.type(`${command} leader\r`);
  const [, id = ""] = await terminal.see(/(?:killed|paused) (n\d); "(?:restart|resume) \1"/);
  terminal.type("put a 2\r");
  await terminal.see(/ok, revision 2/);
  return id;
}

slowTest(
  "the REPL completes commands and saves a history, and log lines appear above it",
  async (terminal, cluster) => {
    await firstPrompt(terminal);
    terminal.type("put a 1\r");
    await terminal.see(/ok, revision 1/);
    terminal.type("sta\t");
    await terminal.see(/status /);
    terminal.type("\r");
    await terminal.see(/node +role +term +last index/);
    terminal.type("get a\r");
    await terminal.see(lineWith("1"));
    terminal.type("unknown\r");
    await terminal.see(/INVALID_ARGUMENT Unknown command "unknown"/);
    terminal.type("quit\r");
    assert.is(await terminal.ended, 0);
    assert.match(readFileSync(path.join(cluster.folder, "history"), "utf8"), /unknown\nget a\n/);
    const broken = terminal.screen
      .split(/\r?\n/)
      .filter((line) => /conclave> \S.*\d\d:\d\d:\d\d\.\d{3}/.test(line.split("\u001b[J").at(-1) ?? ""));
    assert.equal(broken, [], "no log line shares a row with the prompt");
  },
);

test(
  "after `kill leader`, another node leads, and after `restart`, the killed node follows it",
  async (terminal) => {
    await firstPrompt(terminal);
    const killed = await stopLeader(terminal, "kill");
    terminal.type(`kill ${killed}\r`);
    await terminal.see(new RegExp(`INVALID_ARGUMENT ${killed} is not running`));
    terminal.type(`restart ${killed}\r`);
    // The log line may come first.
    await terminal.seeAll(new RegExp(`restarted ${killed}`), new RegExp(`${killed} +following n\\d in term`));
    terminal.type(`restart ${killed}\r`);
    await terminal.see(new RegExp(`INVALID_ARGUMENT ${killed} is running`));
  },
  { FORCE_COLOR: "0", ...STEADY_CHILD },
);

slowTest(
  "after `pause leader`, another node leads, and after `resume`, the paused node follows it",
  async (terminal) => {
    await firstPrompt(terminal);
    const paused = await stopLeader(terminal, "pause");
    terminal.type("status\r");
    await terminal.see(new RegExp(`${paused} +paused`));
    terminal.type(`resume ${paused}\r`);
    await terminal.seeAll(new RegExp(`resumed ${paused}`), new RegExp(`${paused} +following n\\d in term`));
  },
);

slowTest("`restart` does not start a node that was removed", async (terminal) => {
  await firstPrompt(terminal);
  terminal.type("remove-node n3\r");
  await terminal.see(/n3 has ended with exit code 1/);
  terminal.type("restart\r");
  await terminal.see(lineWith("nothing to restart"));
  assert.not.match(terminal.screen, "--join");
});

slowTest("the REPL finds the next leader while the directory is down", async (terminal) => {
  await firstPrompt(terminal);
  terminal.type("kill dir\t");
  await terminal.see(/kill directory /);
  terminal.type("\r");
  await terminal.see(/killed directory/);
  await stopLeader(terminal, "kill");
});

slowTest("Ctrl-C stops a cluster whose processes are still starting", async (terminal) => {
  await terminal.see(/Starting /);
  terminal.type(CTRL_C);
  await terminal.see(/cluster +stopped/);
  assert.is(await terminal.ended, 0);
  assert.not.match(terminal.screen, /did not start|ERROR/, terminal.screen);
});

slowTestWithOneNode(
  "Ctrl-C clears a typed line, ends a running command, and stops the cluster at an empty prompt",
  async (terminal) => {
    await firstPrompt(terminal);
    terminal.type("put a wrong");
    await terminal.see(/wrong/);
    terminal.type(`${CTRL_C}put a right\r`);
    await terminal.see(/ok, revision 1/);
    terminal.type("leader --watch\r");
    await terminal.see(/leader: n\d/);
    terminal.type(`${CTRL_C}get a\r`);
    await terminal.see(lineWith("right"));
    await terminal.see(/conclave> /);
    terminal.type(CTRL_C);
    await terminal.see(/cluster +stopped/);
    assert.is(await terminal.ended, 0);
  },
);

slowTest("the demo shows its election without the routine of each node, and Ctrl-D stops it", async (terminal) => {
  await terminal.seeAll(/leader of term \d+, elected by/, /directory +tells its clients that n\d leads/, /conclave> /);
  terminal.type(CTRL_D);
  await terminal.see(/cluster +stopped/);
  assert.is(await terminal.ended, 0);
  assert.not.match(terminal.screen, /listening|first start|quota|members:|transfer|n\d +stop/, terminal.screen);
});

/** Control sequences that set a colour, not those that move the cursor. */
const COLOUR = new RegExp(`${"\u001b"}\\[\\d+m`);

slowTestWithOneNode(
  "the log and the REPL have colours on a terminal",
  async (terminal) => {
    await terminal.see(/conclave> /);
    assert.match(terminal.screen, COLOUR);
  },
  {},
);

slowTestWithOneNode(
  "the log and the REPL have no colours if NO_COLOR is set",
  async (terminal) => {
    await firstPrompt(terminal);
    terminal.type("unknown\r");
    await terminal.see(/INVALID_ARGUMENT Unknown command/);
    terminal.type("quit\r");
    await terminal.ended;
    assert.not.match(terminal.screen, COLOUR);
  },
  { NO_COLOR: "1" },
);

tests.run();
