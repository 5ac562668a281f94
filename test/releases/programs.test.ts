/**
 * The programs in the front page and the guides of each release run with the current code.
 *
 * A program may fail only if the changelog has its upgrade step. That item of the changelog then names the guide, or
 * the test that has failed, in a comment such as `<!-- may fail: run-a-singleton.md -->`.
 */

// @slow @node-only @other-packages @long

import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { VERSION } from "../../src/server/version.ts";
import { start } from "../deployments/guide.ts";
import { createExampleFolder, runExamples, runPrograms, writeModule } from "../package/examples.ts";
import { build, PROJECT, removeAll, run, sharedFolder } from "../package/packed.ts";
import { readGuide, readModules } from "../package/reference.ts";
import { afterTest, suite } from "../support/suite.ts";
import { buildCommit, projectOf, RELEASES, shortNameOf } from "./packages.ts";

const test = suite("releases: programs");
test.after(removeAll);

const LONG = { timeoutMs: 1_800_000 };
/** The tests of a release that run the other programs of its guides. They use the package, and not the sources. */
const GUIDE_TESTS = [
  "package/guides",
  ...["ai", "nestjs", "next", "nuxt", "runtimes", "stacks", "test-frameworks", "tutorial"].map(
    (name) => `deployments/${name}`,
  ),
];

/** Returns the failures that no upgrade step names, of the steps that were added to the changelog after a release. */
function withoutUpgradeSteps(failures: readonly string[], changelog: string, release: string): string[] {
  const items = changelog.slice(0, changelog.indexOf(`\n## ${release}\n`)).split(/^- /m);
  const steps = items.filter((item) => item.includes("**Upgrade step")).join("");
  const names = Array.from(steps.matchAll(/<!-- may fail: (.+?) -->/g), ([, name = ""]) => name);
  return failures.filter((failure) => !names.some((name) => failure.split("\n", 1)[0]?.includes(name)));
}

const versionOf = (checkout: string): string => JSON.parse(readFileSync(`${checkout}/package.json`, "utf8")).version;

function checkFailures(failures: readonly string[], checkout: string): void {
  const version = versionOf(checkout);
  const left = withoutUpgradeSteps(failures, readFileSync(path.join(PROJECT, "CHANGELOG.md"), "utf8"), version);
  const advice = "Keep them working, or add an upgrade step to the changelog, as the top of this test file describes.";
  assert.not(left.length, `Programs of release ${version} fail. ${advice}\n\n${left.join("\n\n")}`);
}

test("only an upgrade step after its release lets a program fail", () => {
  const changelog = [
    "## Unreleased",
    "- A break.\n  **Upgrade step:** do this. <!-- may fail: a.md -->",
    "- A break without a step. <!-- may fail: b.md -->",
    "## 0.1.0",
    "- **Upgrade step:** for an earlier release. <!-- may fail: c.md -->",
  ].join("\n");
  const failures = ["a.md:1: failed", "b.md:1: failed", "c.md:1: failed", "d.md:1: failed\n  at a.md"];
  assert.equal(withoutUpgradeSteps(failures, changelog, "0.1.0"), failures.slice(1));
});

/** Runs the programs of the front page, which all continue its first program, unless they import the package. */
async function runFrontPage(checkout: string): Promise<void> {
  const text = readFileSync(path.join(checkout, "README.md"), "utf8");
  const [first = "", ...others] = Array.from(text.matchAll(/^```js\n([\s\S]*?)^```$/gm), ([, code = ""]) => code);
  const opening = first.slice(0, first.indexOf("\n", first.indexOf("await join(")) + 1);
  const failures: string[] = [];
  for (const code of [first, ...others.map((one) => (one.includes(' from "conclave') ? one : opening + one))]) {
    const cwd = mkdtempSync(path.join(await projectOf(), "program-"));
    writeFileSync(path.join(cwd, "package.json"), "{}"); // The data is beside the nearest manifest.
    writeFileSync(path.join(cwd, "app.mjs"), code);
    // Each program has done its work when it prints the first word of its last `console.log`.
    const [, word] = /.*console\.log\(["`](\w+)/s.exec(code) ?? [];
    const running = start(process.execPath, ["app.mjs"], cwd);
    await running.text(new RegExp(`^${word} `, "m")).catch((error) => failures.push(`README.md: ${word}: ${error}`));
    await running.kill("SIGKILL");
  }
  checkFailures(failures, checkout);
}

async function runGuides(checkout: string): Promise<void> {
  const folder = createExampleFolder();
  afterTest(() => rmSync(folder, { recursive: true }));
  const guides = globSync("src/**/*.md", { cwd: checkout });
  const examples = guides.map((guide) => readGuide(guide, checkout)).filter(({ code }) => code.trim() !== "");
  const programs = guides.map((guide) => readModules(guide, checkout));
  assert.ok(examples.length > 0 && programs.flat().length > 0, "the guides have programs");
  const modules = new Map(examples.map((example) => [writeModule(folder, example), example]));
  checkFailures([...(await runExamples(modules)), ...(await runPrograms(folder, programs))], checkout);
}

/** Runs a test file of a release. It finds the current package in the place of its own: see `packCopy`. */
async function runGuideTest(checkout: string, name: string): Promise<void> {
  const shared = mkdtempSync(path.join(sharedFolder(), "release-"));
  cpSync(path.dirname(await build()), path.join(shared, "packed"), { recursive: true });
  await run(process.execPath, ["test/packages/install.ts"], checkout);
  // The tutorials show the output of `status`, whose rows end with the version of the package.
  for (const file of globSync(path.join(checkout, "src/guides/tutorials/*.md"))) {
    writeFileSync(file, readFileSync(file, "utf8").replaceAll(`  ${versionOf(checkout)}\n`, `  ${VERSION}\n`));
  }
  // This test starts a fixed host in production, so it needs the upgrade step for first starts.
  const nestjs = path.join(checkout, "test/deployments/nestjs.test.ts");
  writeFileSync(
    nestjs,
    readFileSync(nestjs, "utf8").replace('}, dataDir: ".conclave"', "}, dataDir: process.env.DATA_DIR"),
  );
  const env = {
    CONCLAVE_TESTS: "real,virtual,slow,full",
    CONCLAVE_TEST_FOLDER: shared,
    PATH: `${checkout}/node_modules/.bin${path.delimiter}${process.env["PATH"]}`,
  };
  const running = start(process.execPath, [`test/${name}.test.ts`], checkout, env);
  const { code } = await running.exited;
  const failures = running.output.split(/^ +FAIL +/m).slice(1);
  assert.ok(
    /Total: +[1-9]/.test(running.output) && (code === 0 || failures.length > 0),
    running.output + running.errors,
  );
  checkFailures(failures, checkout);
}

for (const commit of RELEASES) {
  const add = (adding: typeof test.slow, what: string, body: (checkout: string) => Promise<void>): void =>
    adding(`the programs ${what} of ${shortNameOf(commit)} run`, async () => body(await buildCommit(commit)), LONG);
  add(test.slow, "in the front page", runFrontPage);
  add(test.full, "in the guides", runGuides);
  for (const name of GUIDE_TESTS) add(test.full, `in the test ${name}`, (checkout) => runGuideTest(checkout, name));
}

test.run();
