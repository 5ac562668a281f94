/** A project installs the package from a git URL, and npm builds it. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import { copySources, createProject, NPM_OPTIONS, PROJECT } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { binOf } from "./guide.ts";
import { removeAll, run, writeFiles } from "./project.ts";

const PROGRAM = `
import { join } from "conclave";

const node = await join();
await node.client.put("greeting", "hello");
console.log((await node.client.get("greeting"))?.value);
await node.close();
`;

const NO_GIT = spawnSync("git", ["--version"]).status === 0 ? null : "needs the command git";

const test = suite("deployments: git");
test.after(removeAll);

test.skipIf(NO_GIT).slow(
  "Node 20 installs the package from a git URL, with its types and its command",
  async () => {
    const repository = copySources("repository");
    const git = (...args: readonly string[]) =>
      run("git", ["-c", "user.name=test", "-c", "user.email=test@example.com", ...args], repository);
    await git("init");
    await git("add", ".");
    await git("commit", "--no-gpg-sign", "--message", "All files");

    const runtime = createProject("node-20");
    await run("npm", ["install", ...NPM_OPTIONS, `node-${process.platform}-${process.arch}@20.20.2`], runtime);
    // Without the programs of this project, which `npm test` adds.
    const folders = (process.env["PATH"] ?? "").split(path.delimiter).filter((folder) => !folder.startsWith(PROJECT));
    const onNode20 = (cwd: string, ...command: readonly string[]) =>
      run("env", [`PATH=${[path.dirname(binOf(runtime, "node")), ...folders].join(path.delimiter)}`, ...command], cwd);

    const project = createProject("user");
    assert.match(await onNode20(project, "node", "--version"), "v20.");
    await onNode20(project, "npm", "install", ...NPM_OPTIONS, `git+${pathToFileURL(repository)}`);
    writeFiles(project, { "main.js": PROGRAM });
    assert.is(await onNode20(project, "node", "main.js"), "hello\n");
    assert.match(await onNode20(project, "npx", "--no-install", "conclave", "secret", "--help"), "conclave secret");
    const types = ["--types", "node", "--typeRoots", path.join(PROJECT, "node_modules", "@types")];
    await run(binOf(PROJECT, "tsc"), ["--checkJs", "--noEmit", "--strict", ...types, "main.js"], project);

    await onNode20(repository, "npm", "run", "prepare");
    assert.not(existsSync(path.join(repository, "dist")), "`npm ci` in a clone builds nothing");
  },
  { timeoutMs: 900_000 },
);

test.run();
