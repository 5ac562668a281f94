/** Follows the tutorial "Build an application" with the packed package: saves its files, and types its commands. */

// @slow @full-tier @node-only @long

import { readFileSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { POLL_MS, type Running } from "../end-to-end/cluster.ts";
import { createProject, NPM_OPTIONS, PROJECT, pack } from "../package/packed.ts";
import manifest from "../packages/package.json" with { type: "json" };
import { suite } from "../support/suite.ts";
import { start } from "./guide.ts";
import { removeAll, run, writeFiles } from "./project.ts";

const TUTORIAL = path.join(PROJECT, "src/guides/tutorials/build-an-application.md");
const PORTS = /\b(?:300|710)[1-3]\b/g;

/** Removes what differs between two runs: numbers, roles and the widths of columns. */
const normalize = (output: string): string =>
  output
    .replaceAll(/\d+(?:\.\d+)*(?: [KMG]iB|-dev)?/g, "#")
    .replaceAll(/leader|follower/g, "role")
    .replaceAll(/ +/g, " ");

/** Does what a reader of the tutorial does. */
class Reader {
  readonly #folder: string;
  /** The servers that run, by the process id that the tutorial shows. */
  readonly #servers = new Map<string, Running>();
  readonly #exports: string[] = [];

  constructor(folder: string) {
    this.#folder = folder;
  }

  async follow(language: string, block: string): Promise<void> {
    if (language === "js") writeFiles(this.#folder, { [block.slice("// ".length, block.indexOf("\n"))]: block });
    else if (language === "json") writeFiles(this.#folder, { "cluster.config.json": block });
    else if (language === "diff") this.#changeServer(block);
    else if (language === "text") await Promise.any([...this.#servers.values()].map((one) => one.text(RegExp(block))));
    else if (language === "console") for (const step of block.split(/^\$ /m).slice(1)) await this.#type(step);
    else assert.unreachable(`a block in ${language}`);
  }

  #changeServer(diff: string): void {
    const linesWith = (sign: string): string => diff.replaceAll(RegExp(`^(?:[${sign}]|.*\n)`, "gm"), "");
    const before = readFileSync(path.join(this.#folder, "server.js"), "utf8");
    assert.ok(before.includes(linesWith("-")), diff);
    writeFiles(this.#folder, { "server.js": before.replace(linesWith("-"), () => linesWith("+")) });
  }

  /** @param step a command, and in the next lines its output */
  async #type(step: string): Promise<void> {
    const [command = "", ...shown] = step.trimEnd().split("\n");
    if (command.startsWith("export ")) return void this.#exports.push(command);
    if (command.startsWith("kill ")) return this.#kill(command);
    if (command.endsWith("node server.js")) return this.#startServer(command, shown.join());
    // A node can start after the last one has listened, and so the table can show it as behind.
    const isRepeatable = command.endsWith("client status");
    for (;;) {
      const output = await run("sh", ["-c", [...this.#exports, command].join("\n")], this.#folder);
      const missing = shown.filter((line) => !normalize(output).split("\n").includes(normalize(line)));
      if (missing.length === 0 || !isRepeatable) return assert.equal(missing, [], `"${command}" printed:\n${output}`);
      await sleep(POLL_MS);
    }
  }

  async #startServer(command: string, shown: string): Promise<void> {
    const server = start("sh", ["-c", `exec env ${command}`], this.#folder);
    const [, pid = "", rest] = /^process (\d+) (.+)/.exec(shown) ?? [];
    this.#servers.set(pid, server);
    await server.text(RegExp(`^process ${server.pid} ${rest}$`, "m"));
  }

  async #kill(command: string): Promise<void> {
    const pid = command.split(" ").at(-1) ?? "";
    const server = this.#servers.get(pid);
    assert.ok(server, command);
    this.#servers.delete(pid);
    if (command.includes(" -9 ")) return server.kill("SIGKILL");
    await server.kill("SIGTERM");
    assert.is((await server.exited).code, 0, server.errors);
  }
}

const test = suite("deployments: tutorial");
test.after(removeAll);

test.slow(
  "each step of the tutorial prints what it shows, from an empty folder to the loss of a host",
  async () => {
    const text = readFileSync(TUTORIAL, "utf8");
    const shownPorts = [...new Set(text.match(PORTS))];
    const ports = await freePorts(shownPorts.length);
    const [setup, ...blocks] = text
      .replaceAll(PORTS, (port) => `${ports[shownPorts.indexOf(port)]}`)
      .matchAll(/^```(\w+)\n([\s\S]*?)^```$/gm);

    // git.test.ts covers the installation from a git URL.
    const packages = [...NPM_OPTIONS, await pack(), `express@${manifest.devDependencies.express}`];
    const home = createProject("home");
    await run("sh", ["-ec", `${setup?.[2]}`.replace("git+URL express", packages.join(" "))], home);

    const reader = new Reader(path.join(home, "tickets"));
    for (const [, language = "", block = ""] of blocks) await reader.follow(language, block);
  },
  { timeoutMs: 600_000 },
);

test.run();
