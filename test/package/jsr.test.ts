/** The package for JSR. */

// @node-only

import { globSync, readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { PROJECT, run, SKIP_REASON } from "./packed.ts";

/** An entry in the `exports` of package.json. */
interface Entry {
  readonly default: { readonly default: string };
}

const test = suite("package: JSR");
const read = (file: string) => JSON.parse(readFileSync(path.join(PROJECT, file), "utf8"));

test("jsr.json has the same licence and entries as package.json", () => {
  const [jsr, npm] = [read("jsr.json"), read("package.json")];
  assert.is(jsr.license, npm.license);
  assert.match(jsr.name, new RegExp(`^@[a-z]+/${npm.name}$`));
  const adapters = globSync("src/adapters/*.ts", { cwd: PROJECT }).map((file) => path.basename(file, ".ts"));
  // JSR has no patterns such as "./adapters/*".
  const expected = Object.entries<Entry>(npm.exports)
    .filter(([entry]) => !entry.includes(".", 1))
    .flatMap(([entry, { default: module }]) => {
      const source = module.default.replace(/^\.\/dist/, "./src").replace(/\.js$/, ".ts");
      const names = entry.includes("*") ? adapters.sort() : [""];
      return names.map((name) => [entry.replace("*", name), source.replace("*", name)]);
    });
  assert.equal(Object.entries(jsr.exports), expected);
});

const TITLE = "the package can be published on JSR";
if (SKIP_REASON !== null) test.skip(TITLE, SKIP_REASON);
else {
  test(
    TITLE,
    async () => {
      const deno = path.join(PROJECT, "node_modules", ".bin", "deno");
      await run(
        deno,
        ["publish", "--dry-run", "--allow-dirty", "--set-version", read("package.json").version],
        PROJECT,
      );
    },
    { timeoutMs: 600_000 }, // Checks all types, which takes minutes on a busy host.
  );
}

test.run();
