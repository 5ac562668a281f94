/** On Node, the package runs the dependencies that a project has installed, so an override of a dependency takes effect. */

// @full-tier @node-only

import { appendFileSync, cpSync, globSync, readFileSync, rmSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import manifest from "../../package.json" with { type: "json" };
import { freePorts } from "../../scripts/bench/ports.ts";
import { binOf } from "../deployments/guide.ts";
import { writeFiles } from "../deployments/project.ts";
import { suite } from "../support/suite.ts";
import { createProject, npmInstall, PROJECT, pack, removeAll, run } from "./packed.ts";

const DEPENDENCIES = Object.keys(manifest.dependencies);
const OF_COMMAND_LINE = ["chalk", "commander"];
const OF_NODE = ["nanoid", "sorted-btree", "valibot", "ws"];

/** Starts a node in a thread, and uses a cron expression, whose parser is loaded late. */
const BODY = `
  async function main() {
    const node = await join({ id: "a", peers: { a: process.argv[2] }, dataDir: "data", thread: true });
    await node.client.queue("reports").schedule("daily", {}, { cron: "0 2 * * *" });
    await node.close();
  }
  main();`;

const PROGRAMS = {
  "main.mjs": `import { join } from "conclave"; ${BODY}`,
  "main.cjs": `const { join } = require("conclave"); ${BODY}`,
};

/** Returns a statement that prints the name of a package, and the thread that has loaded it. */
const announce = (name: string): string => `
  ;process.getBuiltinModule("node:fs").writeSync(1, "${name} in " +
    (process.getBuiltinModule("node:worker_threads").isMainThread ? "main" : "worker") + "\\n");`;

/** Packs a variant of each dependency whose files announce themselves. @returns the `overrides` for a package.json */
async function packOverrides(): Promise<Record<string, string>> {
  const folder = createProject("overrides");
  for (const name of DEPENDENCIES) {
    cpSync(path.join(PROJECT, "node_modules", name), path.join(folder, name), { recursive: true, dereference: true });
    for (const file of globSync(`${name}/**/*.{js,mjs,cjs}`, { cwd: folder })) {
      appendFileSync(path.join(folder, file), announce(name));
    }
  }
  const output = await run("npm", ["pack", "--ignore-scripts", ...DEPENDENCIES.map((name) => `./${name}`)], folder);
  const tarballs = output.trim().split("\n");
  return Object.fromEntries(DEPENDENCIES.map((name, i) => [name, `file:${path.join(folder, tarballs[i] ?? "")}`]));
}

async function install(): Promise<string> {
  const project = createProject("overridden");
  writeFiles(project, { ...PROGRAMS, "package.json": JSON.stringify({ overrides: await packOverrides() }) });
  await npmInstall(project, ["--ignore-scripts", await pack()]);
  return project;
}

let installed: Promise<string> | undefined;

/** Returns a copy of the project with the overrides, without a folder of dist/ that the test must not need. */
async function copyProject(name: string, removed: "copies" | "installed"): Promise<string> {
  installed ??= install();
  const project = createProject(name);
  cpSync(await installed, project, { recursive: true, verbatimSymlinks: true });
  rmSync(path.join(project, "node_modules/conclave/dist", removed), { recursive: true });
  return project;
}

/** Returns the names of the overrides that have announced themselves in a thread. */
const listLoaded = (output: string, thread: "main" | "worker"): string[] =>
  DEPENDENCIES.filter((name) => output.split("\n").includes(`${name} in ${thread}`));

const getUrl = async (): Promise<string> => `ws://127.0.0.1:${await freePorts(1)}`;

const test = suite("package: dependencies");
test.after(removeAll);

for (const program of Object.keys(PROGRAMS)) {
  test.slow(`on Node, ${program} and the thread of its node load the overrides of the dependencies`, async () => {
    const output = await run(process.execPath, [program, await getUrl()], await copyProject(program, "copies"));
    assert.equal(
      listLoaded(output, "main"),
      DEPENDENCIES.filter((name) => !OF_COMMAND_LINE.includes(name)),
    );
    assert.equal(listLoaded(output, "worker"), OF_NODE);
  });
}

test.slow("on Node, the command line loads the overrides of its dependencies", async () => {
  const project = await copyProject("command-line", "copies");
  const loaded = listLoaded(await run(binOf(project, "conclave"), ["node", "--help"], project), "main");
  assert.equal(loaded, [...OF_COMMAND_LINE, ...OF_NODE].sort());
});

test.slow("the chunks that Node loads contain only the packages that SECURITY.md names", async () => {
  const dist = path.join(await copyProject("chunks", "copies"), "node_modules/conclave/dist");
  const files = globSync("**/*.js", { cwd: dist, exclude: ["require/**"] });
  const code = files.map((file) => readFileSync(path.join(dist, file), "utf8")).join("\n");
  // The bundler begins the code of each file with a comment that has its path.
  const contained = new Set(code.match(/(?<=^\/\/ \S*node_modules\/)[^/]+/gm));
  assert.equal([...contained].sort(), ["fast-string-truncated-width", "fast-string-width", "jsonc-parser"]);
  const policy = readFileSync(path.join(PROJECT, ".github/SECURITY.md"), "utf8");
  for (const name of contained) assert.match(policy, `\`${name}\``);
});

for (const [runtime, ...args] of [["bun"], ["deno", "run", "--allow-all"]] as const) {
  test.slow(`${runtime} runs the copies of the CommonJS packages, and the overrides of the others`, async () => {
    const project = await copyProject(runtime, "installed");
    const output = await run(binOf(PROJECT, runtime), [...args, "main.mjs", await getUrl()], project);
    assert.equal(listLoaded(output, "main"), ["croner", "nanoid", "valibot"]);
  });
}

test.run();
