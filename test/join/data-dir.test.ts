/** The search for the data directory of a project. */

import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { findSharedFolder } from "../../src/join/data-dir.ts";
import { IS_WINDOWS } from "../support/platform.ts";
import { suite } from "../support/suite.ts";

const test = suite("join: the data directory");
const home = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), "conclave-")));
test.after(() => fs.rmSync(home, { recursive: true, force: true }));

const FILES = [
  "package.json", // Left by an `npm install` in the wrong folder.
  "shop/package.json",
  "shop/.next/standalone/package.json",
  "shop/.output/server/package.json",
  "shop/scripts/copy/id",
  "deno/deno.jsonc",
  "workspace/package.json",
  "workspace/data/id",
  "workspace/apps/web/package.json",
];
for (const file of FILES) {
  fs.mkdirSync(path.dirname(path.join(home, file)), { recursive: true });
  fs.writeFileSync(path.join(home, file), "");
}

/** All paths are relative to the home folder. */
async function find(given: string, from: string, script = "other/main.js"): Promise<string[]> {
  const origin = { home, workingDirectory: path.resolve(home, from), script: path.join(home, script) };
  const found = await findSharedFolder(given, origin);
  return [found.path, found.outer ?? []].flat().map((one) => path.relative(home, one).replaceAll("\\", "/"));
}

test("a relative path starts at the nearest project, and without one at the working directory", async () => {
  assert.equal(await find("data", "shop/scripts/mail"), ["shop/data"]);
  assert.equal(await find("../data", "shop/scripts"), ["data"]);
  assert.equal(await find("data", "shop/.next/standalone"), ["shop/data"]);
  assert.equal(await find("data", "deno/tasks"), ["deno/data"]);
  assert.equal(await find("data", "notes/today", "shop/main.js"), ["notes/today/data"]);
  assert.equal(await find(path.join(home, "data"), "shop"), ["data"]);
});

test("the data is never in the output of Nuxt, which the next build deletes", async () => {
  assert.equal(await find("data", "shop/.output/server"), ["shop/data"]);
  assert.equal(await find("data", "/", "shop/.output/server/index.mjs"), ["shop/data"]);
  assert.equal(await find("data", "notes/.output"), ["notes/data"]);
});

test("a path that exists only from the working directory starts there", async () => {
  assert.equal(await find("copy", "shop/scripts"), ["shop/scripts/copy"]);
});

test("a package of a workspace has data of its own, and learns of the data of the workspace", async () => {
  assert.equal(await find("data", "workspace/apps/web"), ["workspace/apps/web/data", "workspace/data"]);
  assert.equal(await find("../../data", "workspace/apps/web/scripts"), ["workspace/data"]);
});

test.skipIf(IS_WINDOWS ? "links need a right" : null)("a link to a script leads to its project", async () => {
  fs.writeFileSync(path.join(home, "shop/nightly.js"), "");
  fs.symlinkSync("shop/nightly.js", path.join(home, "nightly"));
  assert.equal(await find("data", ".", "nightly"), ["shop/data"]);
});

test("a process that starts in the home folder or in the root uses the project of its script", async () => {
  assert.equal(await find("data", ".", "shop/scripts/mail.js"), ["shop/data"]);
  assert.equal(await find("data", "/", "shop/.next/standalone/server.js"), ["shop/data"]);
  assert.equal(await find("data", "/", "shop/node_modules/conclave/dist/cli.js"), ["shop/data"]);
  assert.equal(await find("data", "."), ["data"]);
});

test.run();
