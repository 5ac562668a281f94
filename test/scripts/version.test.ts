/** `npm version`, in a repository that has only the files that it needs. */

// @node-only

import { cpSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import manifest from "../../package.json" with { type: "json" };
import { messageOf } from "../../src/base/errors.ts";
import { VERSION } from "../../src/server/version.ts";
import { releaseFileOf } from "../history/files.ts";
import { createProject, PROJECT, removeAll, run } from "../package/packed.ts";
import { suite } from "../support/suite.ts";

const test = suite("scripts: version");
test.after(removeAll);

const SOURCE = "src/server/version.ts";
const OLD_HISTORY = path.relative(PROJECT, releaseFileOf(1));
const NEW_HISTORY = path.relative(PROJECT, releaseFileOf(2));
const RELEASED = "## 0.0.1\n\nThe first release.\n";
const CHANGES = "## Unreleased\n\n- A fix.\n\n";

async function createRepository(name: string, changes: string) {
  const folder = createProject(name);
  for (const file of ["package.json", "scripts/release/version.ts", SOURCE]) {
    cpSync(path.join(PROJECT, file), path.join(folder, file));
  }
  for (const file of [OLD_HISTORY, NEW_HISTORY]) mkdirSync(path.join(folder, file, ".."), { recursive: true });
  writeFileSync(path.join(folder, OLD_HISTORY), "v0.0.1\n");
  writeFileSync(path.join(folder, "CHANGELOG.md"), `# Changelog\n\n${changes}${RELEASED}`);
  // The contributor's own settings of git could ask for signatures.
  const shell = (command: string) => run("env", ["GIT_CONFIG_GLOBAL=/dev/null", "sh", "-ec", command], folder);
  await shell("git init; git config user.name test; git config user.email test@example.com");
  await shell("git add .; git commit --message Start");
  return { shell, read: (file: string) => readFileSync(path.join(folder, file), "utf8") };
}

test("the sources have the version of the package", () => {
  assert.is(VERSION, manifest.version, 'Set the version with "npm version".');
});

test("sources with unreleased changes do not have the version of a release", () => {
  const changelog = readFileSync(path.join(PROJECT, "CHANGELOG.md"), "utf8");
  const remedy = 'Run "npm version NEXT-dev --no-git-tag-version", so that `status` tells both apart.';
  assert.is(VERSION.endsWith("-dev"), changelog.includes("\n## Unreleased\n"), remedy);
});

test.slow("`npm version` tags one commit with the version, the changelog and the released histories", async () => {
  const { shell, read } = await createRepository("accepted", CHANGES);
  await shell("npm version 0.0.2");
  assert.is(await shell("git status --short; git describe"), "v0.0.2\n");
  assert.is(JSON.parse(read("package.json")).version, "0.0.2");
  assert.match(read(SOURCE), 'VERSION = "0.0.2";');
  assert.is(read("CHANGELOG.md"), `# Changelog\n\n## 0.0.2\n\n- A fix.\n\n${RELEASED}`);
  assert.equal([read(OLD_HISTORY), read(NEW_HISTORY)], ["v0.0.1\n", "v0.0.2\n"]);
});

test.slow("`npm version` with -dev sets the version, and releases nothing", async () => {
  const { shell, read } = await createRepository("development", CHANGES);
  await shell("npm version 0.0.2-dev --no-git-tag-version");
  assert.match(read(SOURCE), 'VERSION = "0.0.2-dev";');
  assert.is(await shell("git diff HEAD --name-only; git ls-files --others"), `package.json\n${SOURCE}\n`);
});

for (const [what, version, changes, message] of [
  ["a changelog without a new section", "0.0.2", "", "has no changes"],
  ["a changelog with an empty section", "0.0.2", "## Unreleased\n\n", "has no changes"],
  ["a released version", "0.0.1", CHANGES, "is already released"],
  ["a prerelease", "0.0.2-rc.1", CHANGES, "Use three numbers"],
] as const) {
  test.slow(`\`npm version\` rejects ${what}, and changes nothing`, async () => {
    const { shell } = await createRepository(what, changes);
    assert.match(await shell(`npm version ${version}`).catch(messageOf), message);
    assert.is(await shell("git status --short; git tag"), "");
  });
}

test.run();
