/**
 * The part of `npm version` that npm does not do itself: see README.md in this folder. It runs as the script
 * `preversion`, before npm writes package.json, so that a rejected release changes no file.
 */

import { execFileSync } from "node:child_process";
import { existsSync, globSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";

const CHANGELOG = "CHANGELOG.md";
const SOURCE = "src/server/version.ts";
/** Matches the heading only if its section has text. */
const UNRELEASED = /^## Unreleased(?=\n+(?!## )\S)/m;

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

/** Writes a file, and adds it to the commit that npm makes. */
function stage(file: string, text: string): void {
  writeFileSync(file, text);
  execFileSync("git", ["add", file]);
}

const version = process.env["npm_new_version"] ?? "";
const changelog = readFileSync(CHANGELOG, "utf8");
if (!/^\d+\.\d+\.\d+$/.test(version)) fail(`"${version}" is not a release. Use three numbers: "npm version 1.2.3".`);
if (changelog.includes(`\n## ${version}\n`)) fail(`${version} is already released. Choose a higher version.`);
if (!UNRELEASED.test(changelog)) fail(`${CHANGELOG} has no changes. Describe them under the heading "## Unreleased".`);

stage(CHANGELOG, changelog.replace(UNRELEASED, `## ${version}`));
stage(SOURCE, readFileSync(SOURCE, "utf8").replace(/(?<=VERSION = ")[^"]+/, version));
// From now on, users have logs of these cluster versions, so their stored histories must never be recorded again.
for (const folder of globSync("test/history/versions/*")) {
  const file = path.join(folder, "released.txt");
  if (!existsSync(file)) stage(file, `${version}\n`);
}
