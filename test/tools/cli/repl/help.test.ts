/** The pages of `help`. */

import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { demoCommands } from "../../../../src/tools/cli/demo/commands.ts";
import { Remedies } from "../../../../src/tools/cli/demo/remedies.ts";
import { Supervisor } from "../../../../src/tools/cli/processes/supervisor.ts";
import { parseArguments, splitLine } from "../../../../src/tools/cli/repl/command.ts";
import { CLIENT_COMMANDS, findHelp } from "../../../../src/tools/cli/repl/commands.ts";
import { listTopics } from "../../../../src/tools/cli/repl/help.ts";
import { suite } from "../../../support/suite.ts";

const test = suite("repl: help");

const ONLY_IN_DEMO = demoCommands(new Supervisor(() => {}), "");
const COMMANDS = [...CLIENT_COMMANDS, ...ONLY_IN_DEMO];
const demo = new Remedies("node scripts/client.ts", () => ({}));

const helpOf = (line: string): string =>
  stripVTControlCharacters(findHelp(COMMANDS, splitLine(line).words, { width: 80, demo }) ?? "");

test("each page fits 24 lines of 80 columns, together with the typed line and the next prompt", () => {
  for (const word of ["", ...listTopics(COMMANDS), ...COMMANDS.map(({ name }) => name)]) {
    const lines = helpOf(`help ${word}`).split("\n");
    assert.ok(lines.length <= 22 && lines.every(({ length }) => length <= 80), lines.join("\n"));
  }
});

test("the overview names the topics, and only that of the demo has failures and the second terminal", () => {
  const ofClient = findHelp(CLIENT_COMMANDS, ["help"], {}) ?? "";
  for (const part of ["put KEY", "push QUEUE", "lock NAME", "subscribe TOPIC", "Topics: keys, queues, jobs"]) {
    for (const text of [helpOf("help"), ofClient]) assert.match(text, part);
  }
  for (const part of ["kill NODE", "restart [NODE]", "logs", "work QUEUE", "demo", "node scripts/client.ts"]) {
    assert.match(helpOf("help"), part);
    assert.not.match(ofClient, part);
  }
});

test("a topic lists each of its commands on one line", () => {
  for (const { name, topic, usage, help } of COMMANDS.filter(({ name, topic }) => name !== topic)) {
    const lines = helpOf(`help ${topic}`).split("\n");
    assert.ok(
      lines.some((line) => line.startsWith(`  ${usage}  `) && line.endsWith(help)),
      name,
    );
  }
});

test("the page of a command shows its usage, its options, and an example that the command accepts", () => {
  for (const command of COMMANDS) {
    const { name, usage, options = {}, example, aliases = [] } = command;
    const text = helpOf(`help ${name}`);
    assert.ok(text.startsWith(`Usage: ${usage}`) && text.includes(`\nExample: ${example}`), text);
    for (const option of Object.keys(options)) assert.match(text, `\n  ${option} `);
    const [first, ...args] = splitLine(example).words;
    assert.is(first, name);
    parseArguments(command, args);
    assert.is(helpOf(`${name} x --help`), text);
    for (const alias of aliases.filter((one) => one !== "keys")) assert.match(helpOf(`help ${alias}`), usage);
  }
});

test("after --, the word --help is an argument", () => assert.is(helpOf("get -- --help"), ""));

test("a client says which commands only the demo has", () => {
  for (const { name } of ONLY_IN_DEMO) {
    assert.throws(() => findHelp(CLIENT_COMMANDS, ["help", name], {}), /^Only the demo has/);
  }
});

test.run();
