/** Projects install the package from a git URL with each package manager, by the commands of the guide. */

// @slow @full-tier @node-only @long

import { spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { VERSION } from "../../src/server/version.ts";
import { copySources, createProject, npmInstall, PROJECT } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { withVersion } from "../support/tested-versions.ts";
import { binOf } from "./guide.ts";
import { removeAll, run, writeFiles } from "./project.ts";

/** Bun and Deno are those of this project. */
const MANAGERS = ["pnpm", "@yarnpkg/cli-dist"].map(withVersion);
const GUIDE = readFileSync(path.join(PROJECT, "src/guides/how-to/install.md"), "utf8");

const PROGRAM = `
import { join } from "conclave";

const node = await join();
await node.client.put("greeting", "hello", { timeoutMs: 60_000 });
console.log((await node.client.get("greeting"))?.value);
await node.close();
`;

const NO_GIT = spawnSync("git", ["--version"]).status === 0 ? null : "needs the command git";

/** Returns a function that does some work at its first call, because several tests need the result. */
function once<T>(work: () => Promise<T>): () => Promise<T> {
  let result: Promise<T> | undefined;
  return () => (result ??= work());
}

const getRepository = once(async () => {
  const repository = copySources("repository");
  const git = (...args: readonly string[]) =>
    run("git", ["-c", "user.name=test", "-c", "user.email=test@example.com", ...args], repository);
  await git("init");
  await git("add", ".");
  await git("commit", "--no-gpg-sign", "--message", "All files");
  return repository;
});

/** The PATH of a user who has pnpm and Yarn, without the other programs of this project, which `npm test` adds. */
const getPath = once(async () => {
  const tools = createProject("tools");
  await npmInstall(tools, MANAGERS);
  const folders = (process.env["PATH"] ?? "").split(path.delimiter).filter((folder) => !folder.startsWith(PROJECT));
  return [path.dirname(binOf(tools, "pnpm")), ...folders].join(path.delimiter);
});

async function type(command: string, cwd: string): Promise<string> {
  const [program = "", ...args] = command.split(" ");
  const file = program === "bun" || program === "deno" ? binOf(PROJECT, program) : program;
  return run("env", [`PATH=${await getPath()}`, "npm_config_prefer_offline=true", file, ...args], cwd);
}

/** Runs the command of the guide that begins with these words. It is a line of its own, or a cell of a table. */
async function follow(begin: string, cwd: string): Promise<string> {
  const [, command] = new RegExp(`(?:^|\\| \`)(${begin} [^\`\\n]+)`, "m").exec(GUIDE) ?? [];
  assert.ok(command, `the guide has no command that begins with "${begin}"`);
  return type(command.replace("URL", pathToFileURL(await getRepository()).href).replace("VERSION", VERSION), cwd);
}

const installWithNpm = once(async () => {
  const project = createProject("npm");
  await follow("npm install", project);
  return project;
});

const packWithNpm = once(async () => {
  const project = createProject("packed");
  await follow("npm pack", project);
  return project;
});

/** Returns a project of its own for a test, so that the slow build runs only once. */
function copyAs(name: string, original: string): string {
  const project = createProject(name);
  cpSync(original, project, { recursive: true, verbatimSymlinks: true });
  return project;
}

/** Runs a program with a runtime, and the `conclave` command in the form that begins with `command`. */
async function checkInstallation(project: string, runtime: string, command: string): Promise<void> {
  writeFiles(project, { "main.js": PROGRAM });
  assert.is(await type(`${runtime} main.js`, project), "hello\n");
  assert.match(await follow(command, project), /backup.*secret|secret.*backup/s);
}

const test = suite("deployments: git");
const slow = (name: string, body: () => Promise<void>): void =>
  test.skipIf(NO_GIT).slow(name, body, { timeoutMs: 900_000 });
test.after(removeAll);

slow("npm installs the package, with its types and its command", async () => {
  const project = copyAs("node", await installWithNpm());
  await checkInstallation(project, "node", "npx --no-install");
  const types = ["--types", "node", "--typeRoots", path.join(PROJECT, "node_modules", "@types")];
  await run(binOf(PROJECT, "tsc"), ["--checkJs", "--noEmit", "--strict", ...types, "main.js"], project);
});

slow("Deno runs the package that npm has installed, also after `deno install`", async () => {
  const project = copyAs("deno", await installWithNpm());
  await type("deno install", project);
  await checkInstallation(project, "deno run --allow-all", "deno run");
});

slow("pnpm installs the file that npm has packed, with its command", async () => {
  const project = copyAs("pnpm", await packWithNpm());
  await follow("pnpm add", project);
  await checkInstallation(project, "node", "pnpm exec");
});

slow("Yarn installs the file that npm has packed, and a node runs under its Plug'n'Play", async () => {
  const project = copyAs("yarn", await packWithNpm());
  const registry = (await type("npm config get registry", project)).trim();
  const settings = { npmRegistryServer: registry, globalFolder: path.join(project, ".global"), enableTelemetry: false };
  writeFiles(project, { ".yarnrc.yml": JSON.stringify(settings) });
  await follow("yarn add", project);
  assert.ok(existsSync(path.join(project, ".pnp.cjs")));
  await checkInstallation(project, "yarn node", "yarn run");
});

slow("Bun installs the file that npm has packed, with its command", async () => {
  const project = copyAs("bun", await packWithNpm());
  await follow("bun add", project);
  await checkInstallation(project, "bun", "bun run");
});

slow("`npm ci` in a clone builds nothing", async () => {
  const repository = await getRepository();
  await type("npm run prepare", repository);
  assert.not(existsSync(path.join(repository, "dist")));
});

test.run();
