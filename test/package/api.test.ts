/** The page with the whole public API is up to date, so that each change of the API shows in the diff of that page. */

// @node-only @other-packages

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { EXPORTS } from "../../scripts/release/entries.ts";
import { suite } from "../support/suite.ts";
import { createApiPage } from "./api-page.ts";
import { PROJECT } from "./packed.ts";
import { SOURCES_CONFIG, withCompiler } from "./reference.ts";

const PAGE = path.join(PROJECT, "src/guides/reference/api.md");

const test = suite("package: the API on one page");

test("the page has the declarations of the sources", () => {
  // The main entry exports all names of the client's entry, which therefore comes first.
  const entries = Object.entries(EXPORTS)
    .sort(([a], [b]) => Number(b === "./client") - Number(a === "./client"))
    .map(([entry, file]) => [path.posix.join("conclave", entry), file]);
  const page = withCompiler(SOURCES_CONFIG, (project) => createApiPage(project, Object.fromEntries(entries)));
  if (process.env["API"] === "write") writeFileSync(PAGE, page);
  assert.fixture(readFileSync(PAGE, "utf8"), page, "If you meant to change the API, run this file with API=write.");
});

test("the types of options are exported", () => {
  const hidden = readFileSync(PAGE, "utf8").match(/(?<=^interface )\w+Options\b/gm);
  // The first is a part of other types, and the others describe what other packages pass or receive.
  assert.equal(hidden, ["ExpiryOptions", "StoreOptions", "SpanOptions"]);
});

test.run();
