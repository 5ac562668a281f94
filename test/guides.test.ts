/** The guides are complete, their links work, and none of them runs a package that has only our name. */

import { existsSync, globSync, readFileSync, statSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import manifest from "../package.json" with { type: "json" };
import { EXPORTS } from "../scripts/release/entries.ts";
import { ERROR_CODES } from "../src/base/errors.ts";
import { DEFAULT_LIMIT_SETTINGS } from "../src/base/limits.ts";
import { parseConfig } from "../src/config/index.ts";
import { COMMAND_NAMES } from "../src/tools/cli/command-line.ts";
import { INVARIANTS } from "./simulator/invariants.ts";
import { findDeadLinks, MARKDOWN } from "./support/links.ts";
import { suite } from "./support/suite.ts";

const test = suite("guides");

const PROJECT = path.join(import.meta.dirname, "..");
const INDEX = "src/guides/README.md";

const find = (...patterns: string[]): string[] =>
  patterns
    .flatMap((pattern) => globSync(pattern, { cwd: PROJECT }))
    .filter((file) => statSync(path.join(PROJECT, file)).isFile())
    .map((file) => file.replaceAll("\\", "/"))
    .sort();
const textOf = (file: string): string => readFileSync(path.join(PROJECT, file), "utf8");
const matchesIn = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, one = ""]) => one);

const GUIDES = find("*.md", ".github/*.md", "{src,scripts,test}/**/*.md");

// test/package repeats this for the packed package, and for the site.
test("every link leads to a file and a heading that are in the package, too; sources are named without a link", () => {
  const packed = find("README.md", ...manifest.files.filter((pattern) => pattern !== "dist"));
  assert.equal(
    GUIDES.filter((guide) => !packed.includes(guide)),
    [],
  );
  assert.equal(findDeadLinks(PROJECT, packed, MARKDOWN), []);
});

test("every source file that a guide names with its folder exists", () => {
  const missing = GUIDES.filter((guide) => guide !== "CHANGELOG.md").flatMap((guide) =>
    matchesIn(textOf(guide), /`([\w-]+\/[\w./-]+\.ts)`/g)
      .filter((file) => ![".", "src", path.dirname(guide)].some((at) => existsSync(path.join(PROJECT, at, file))))
      .map((file) => `${guide}: ${file}`),
  );
  assert.equal(missing, []);
});

test(`${INDEX} lists every guide once`, () => {
  const listed = matchesIn(textOf(INDEX), /^- \[.+?\]\((.+?)\)/gm).map((link) => path.posix.join(INDEX, "..", link));
  assert.equal([...listed, INDEX, "README.md"].sort(), GUIDES);
});

test("no guide, message or generated file has a command that could fetch another package named conclave", () => {
  const fetches =
    /\b(npx( -y| --yes)?|bunx|dlx|(npm exec|(npm|pnpm|yarn|bun) (i|install|add))( -\S+)*) conclave\b|npm:conclave/;
  assert.equal(
    [...find("*.md", "{src,scripts,.github}/**/*")].filter((file) => fetches.test(textOf(file))),
    [],
    'write "npx --no-install conclave", and "npm install git+URL"',
  );
});

test("no token in a guide, an example or a doc comment allows all actors of a type", () => {
  const wide = /\bactors(: | = )(\{ \w+: )?\[[^\]]*["`]([^"`\s]*\/)?["`]\s*[,\]]/;
  const codeOf = (file: string): string =>
    file.endsWith(".md") ? matchesIn(textOf(file), /^```\w+\n([\s\S]*?)^```$/gm).join("") : textOf(file);
  assert.equal(
    [...GUIDES, ...find("scripts/examples/**/*", "src/**/*.ts")].filter((file) => wide.test(codeOf(file))),
    [],
    'name each actor, as in "room/lobby", because a user with "room/" can create any number of rooms',
  );
});

test("no guide or example listens for only the first signal", () => {
  assert.equal(
    [...GUIDES, ...find("README.md", "scripts/examples/**/*")].filter((file) => /\.once\(\s*"SIG/.test(textOf(file))),
    [],
    "write `process.on`, because a signal arrives twice under `npm start`",
  );
});

test("the guide to errors has a remedy for each code, or says that a program does not get it", () => {
  const [handled = "", internal = ""] = textOf("src/guides/reference/errors.md").split("## Errors between processes");
  const codes = [...matchesIn(handled, /^\| `(\w+)` \| .+ \| .+ \|$/gm), ...matchesIn(internal, /`(\w+)`/g)];
  assert.equal(codes.sort(), Object.keys(ERROR_CODES).sort());
});

test("the guide to limits lists those that a configuration can set, with their defaults", () => {
  const units: Readonly<Record<string, number>> = { "": 1, KiB: 2 ** 10, MiB: 2 ** 20 };
  const rows = [...textOf("src/guides/reference/limits.md").matchAll(/^\| `(\w+)` \| ([\d,]+) ?(\w*) \|/gm)];
  const shown = rows.map(([, name, count = "", unit = ""]) => [name, +count.replaceAll(",", "") * (units[unit] ?? 0)]);
  assert.equal(Object.fromEntries(shown), DEFAULT_LIMIT_SETTINGS);
});

test("each guarantee has an assumption, and names invariants and a test that exist", () => {
  const [, ...guarantees] = textOf("src/guides/reference/guarantees.md").replaceAll("\n  ", " ").split(/^### /m);
  assert.ok(guarantees.length > 0);
  for (const text of guarantees) {
    const checks = /^- \*\*Assumes:.+\n- \*\*Simulator:(.+)\n- \*\*Test:\*\* (".+") in `(.+)`$/m.exec(text);
    assert.ok(checks, text);
    const [, invariants = "", testName = "", file = ""] = checks;
    for (const name of matchesIn(invariants, /`(.+?)`/g)) assert.ok(name in INVARIANTS, `no invariant ${name}`);
    assert.ok(textOf(file).includes(testName), `${file} has no test ${testName}`);
  }
});

test("the guide to stability classifies each entry point as its doc comment does", () => {
  const rows = [...textOf("src/guides/reference/stability.md").matchAll(/^\| (`conclave.+?) \| (\w+)/gm)];
  const statuses = new Map(
    rows.flatMap(([, names = "", status]) => matchesIn(names, /`conclave(.*?)`/g).map((name) => [`.${name}`, status])),
  );
  // The guide names each adapter, for which package.json has a pattern.
  const { "./adapters/*": _adapters, "./package.json": _manifest, ...entries } = { ...manifest.exports, ...EXPORTS };
  assert.equal([...statuses.keys()].sort(), Object.keys(entries).sort());
  for (const [entry, file] of Object.entries(EXPORTS)) {
    assert.is(statuses.get(entry), textOf(file).includes("@experimental") ? "experimental" : "stable", entry);
  }
});

test("every configuration in a guide is valid", () => {
  for (const guide of GUIDES) {
    for (const json of matchesIn(textOf(guide), /^```json\n(\{\s+"cluster"[^`]+)```/gm))
      parseConfig(JSON.parse(json), guide);
  }
});

test("the guides promise the versions of PostgreSQL that the full tier runs", () => {
  const promised = GUIDES.flatMap((guide) => matchesIn(textOf(guide), /PostgreSQL (\d+ (?:to \d+|or later))/g));
  assert.equal([...new Set(promised)], [matchesIn(textOf(".ci/run"), /postgres-(\d+)/g).join(" to ")]);
});

test("the guide to the command line lists every command", () => {
  const cells = matchesIn(textOf("src/guides/reference/command-line.md"), /^\| (`.+?`) \|/gm);
  assert.equal(matchesIn(cells.join(), /`([\w-]+)`/g).sort(), COMMAND_NAMES.toSorted());
});

test.run();
