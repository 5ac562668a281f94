/**
 * The commands of the documentation exist, and it shows real output. Its programs are run by
 * test/package/reference.test.ts and test/package/guides.test.ts.
 */

// @node-only

import { existsSync, globSync, readFileSync } from "node:fs";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import { Command, type CommanderError } from "commander";
import * as assert from "uvu/assert";
import { freePorts } from "../scripts/bench/ports.ts";
import { COMMAND_NAMES } from "../src/tools/cli/command-line.ts";
import { findCommand, parseArguments, splitLine } from "../src/tools/cli/repl/command.ts";
import { CLIENT_COMMANDS } from "../src/tools/cli/repl/commands.ts";
import { PROJECT, Running, scriptCommand, withCluster } from "./end-to-end/cluster.ts";
import { closeTerminals, hasTerminal, onTerminal } from "./end-to-end/terminal.ts";
import { DETECTED_MUTANTS } from "./simulator/mutants/mutants.ts";
import { suite } from "./support/suite.ts";

const test = suite("documentation");
test.after(closeTerminals);

const GUIDES = globSync("{src,scripts,test}/**/*.md", { cwd: PROJECT });
const DOCUMENTS = ["README.md", "CONTRIBUTING.md", "CHANGELOG.md", ...GUIDES];
const textOf = (document: string): string => readFileSync(path.join(PROJECT, document), "utf8");
const blocksOf = (document: string, language: string): string[] =>
  [...textOf(document).matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\`$`, "gm"))].map(
    ([, code = ""]) => code,
  );

test("every script that a document runs exists", () => {
  const { scripts } = JSON.parse(textOf("package.json"));
  for (const document of DOCUMENTS) {
    const text = textOf(document);
    for (const [, name = ""] of text.matchAll(/npm run ([\w:]+)/g)) assert.ok(name in scripts, `${document}: ${name}`);
    for (const [, file = ""] of text.matchAll(/node (scripts\/[\w-]+\.m?ts)/g)) {
      assert.ok(existsSync(path.join(PROJECT, file)), `${document}: ${file}`);
    }
  }
});

/** A command for a shell, up to a comment, a pipe or a redirection. */
const TYPED = /--no-install conclave ([^\n`#|>]+)/g;
/** A command in a sentence. If the text goes on with "With `--json`", readers put that option at the command's end. */
const MENTIONED = /`conclave ([^`]+)`(?:[^`|]{0,120}\b[Ww]ith\s`(--[^`]+)`)?/g;
/** The errors for a command that lacks an argument, or has a placeholder such as `N` for one. */
const INCOMPLETE = /^commander\.(missing|optionMissing)|^Usage:|argument '[A-Z]+' is invalid/;

/** Parses the arguments of `conclave`, and runs nothing. @throws the error with which the command line rejects them */
async function parseCommand([name = "", ...args]: readonly string[]): Promise<void> {
  if (name === "help") return args.length > 0 ? parseCommand(args) : undefined;
  assert.ok(COMMAND_NAMES.includes(name), "unknown command");
  const { define } = await import(`../src/tools/cli/${name}.ts`);
  const command: Command = define(new Command(name).exitOverride().configureOutput({ outputError() {} }));
  const [word, ...words] = command.parse(args, { from: "user" }).args;
  if (name !== "client" || word === undefined) return;
  const found = findCommand(CLIENT_COMMANDS, word);
  assert.ok(found, "unknown command of the client");
  parseArguments(found, words);
}

test("the command line accepts every `conclave` command in a document", async () => {
  const rejected: string[] = [];
  for (const document of DOCUMENTS) {
    for (const form of [TYPED, MENTIONED]) {
      for (const [, command, option = ""] of textOf(document).matchAll(form)) {
        const line = `${command} ${option}`.replaceAll("\n", " ");
        await parseCommand(splitLine(line).words).catch(({ code, message }: CommanderError) => {
          const isAbbreviated = form === MENTIONED && (INCOMPLETE.test(code) || INCOMPLETE.test(message));
          if (!isAbbreviated) rejected.push(`${document}: conclave ${line}: ${message}`);
        });
      }
    }
  }
  assert.is(rejected.join("\n"), "");
});

test("the simulator detects as many mutants as the front page claims", () => {
  const [, count] = /Over (\d+)\s+\[bugs/.exec(textOf("README.md")) ?? [];
  assert.ok(DETECTED_MUTANTS.length > Number(count), `${DETECTED_MUTANTS.length} are not over ${count}`);
});

/** Two runs never print the same times, ports, sizes and leaders. */
const pattern = (line: string): string =>
  stripVTControlCharacters(line)
    .replace(/\d+(?:[.:,]\d+)*(?:-dev)?/g, "#")
    .replace(/n#(?:, n#)+/g, "n#")
    .replace(/\b(?:leader|follower)\b/g, "role")
    .replace(/\s+/g, " ")
    .trim();

/** Fails unless every line that is shown was printed, apart from numbers. */
function assertPrinted(shown: readonly string[], printed: string, command: string): void {
  const patterns = new Set(printed.split(/\r?\n/).map(pattern));
  const missing = shown.filter((line) => !patterns.has(pattern(line)));
  assert.equal(missing, [], `"${command}" printed:\n${printed}`);
}

test.slow(
  "the guides for operators show what their commands print",
  () =>
    withCluster(
      4,
      async (cluster) => {
        const [newPort] = await freePorts(1);
        const guides = ["monitor-a-cluster", "add-and-remove-nodes", "back-up-and-restore"];
        const blocks = guides.flatMap((guide) => blocksOf(`src/guides/how-to/${guide}.md`, "console"));
        const steps = blocks.flatMap((block) => block.split(/^\$ /m).slice(1));
        assert.ok(steps.length >= 4);
        for (const step of steps) {
          const [typed = "", ...shown] = step.trimEnd().split("\n");
          const words = typed
            .replace("ws://127.0.0.1:7101", cluster.urls.get("n1") ?? "")
            .replace(":7105", `:${newPort}`)
            .replace(/demo\.backup/, (file) => path.join(cluster.folder, file))
            .split(" ");
          const [, , , command = "", ...args] = words;
          const [runtime, script] = scriptCommand("conclave.ts");
          const config = command === "inspect" ? [] : ["--config", cluster.configFile];
          const data = command === "node" ? ["--data-dir", cluster.dataDir] : [];
          const running = new Running(runtime, [...script, command, ...config, ...data, ...args], { NO_COLOR: "1" });
          // A node runs until it is stopped.
          if (command === "node") {
            await running.text(/n1, n2, n3, n4, n5$/m);
            await running.kill("SIGTERM");
          } else assert.equal((await running.exited).code, 0, running.errors);
          assertPrinted(shown, running.output, typed);
        }
      },
      { cluster: "demo" },
    ),
  { timeoutMs: 100_000 }, // Starts many processes one after the other.
);

if (!hasTerminal) test.skip("the front page shows what the REPL prints", "this host lacks the `script` of util-linux");
else {
  test.slow("the front page shows what the REPL prints", () =>
    onTerminal(4, async (terminal) => {
      const shown = blocksOf("README.md", "text").join("").trimEnd().split("\n");
      await terminal.see(/The cluster is running/);
      for (const line of shown) {
        const [, typed] = /^conclave> (.*)/.exec(line) ?? [];
        if (typed === undefined) continue;
        terminal.type(`${typed}\r`);
        await terminal.see(typed === "kill leader" ? /elected by/ : /ok, revision|killed directory|hello/);
      }
      assertPrinted(
        shown.filter((line) => !line.startsWith("conclave> ")),
        terminal.screen.replaceAll("\u001b[J", "\n"),
        "start",
      );
    }),
  );
}

test.run();
