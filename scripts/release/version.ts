/**
 * The part of `npm version` that npm does not do itself: see README.md in this folder. It runs as the script
 * `preversion`, before npm writes package.json, so that a rejected release changes no file.
 */

import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";

const CHANGELOG = "CHANGELOG.md";
const HISTORIES = "test/history/versions";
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
const number = version.replace(/-dev$/, "");
if (!/^\d+\.\d+\.\d+$/.test(number)) fail(`"${version}" is not a release. Use three numbers: "npm version 1.2.3".`);
if (changelog.includes(`\n## ${number}\n`)) fail(`${number} is already released. Choose a higher version.`);
if (!UNRELEASED.test(changelog)) fail(`${CHANGELOG} has no changes. Describe them under the heading "## Unreleased".`);

stage(SOURCE, readFileSync(SOURCE, "utf8").replace(/(?<=VERSION = ")[^"]+/, version));
if (version === number) {
  stage(CHANGELOG, changelog.replace(UNRELEASED, `## ${version}`));
  // The tag names the commit, which does not exist yet. From now on, the stored history of this cluster version can't
  // be recorded again, and the tests open the data of this release.
  const file = path.join(HISTORIES, `${Math.max(...readdirSync(HISTORIES).map(Number))}`, "released.txt");
  stage(file, `${existsSync(file) ? readFileSync(file, "utf8") : ""}v${version}\n`);
}
