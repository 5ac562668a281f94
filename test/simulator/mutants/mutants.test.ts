/** The edits of every mutant fit the current code, and result in valid code. */

// @node-only

import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as module from "node:module";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { afterTest, suite } from "../../support/suite.ts";
import { INVARIANTS, type Invariant } from "../invariants.ts";
import { applyEdits } from "./mutant.ts";
import { DETECTED_MUTANTS, MUTANTS } from "./mutants.ts";

const test = suite("simulation: mutants");

const PROJECT = path.join(import.meta.dirname, "..", "..", "..");
const SRC = path.join(PROJECT, "src");
const readSource = (file: string): string => readFileSync(path.join(SRC, file), "utf8");

test("there are at least 20 mutants with different names", () => {
  const names = MUTANTS.map(({ name }) => name);
  assert.is(new Set(names).size, names.length);
  assert.ok(MUTANTS.filter(({ redundant }) => redundant === undefined).length >= 20);
});

/** No mutant names these invariants. Most mutants of the core name none, because they violate several at once. */
const UNNAMED_INVARIANTS: readonly Invariant[] = [
  "election-safety",
  "one-vote-per-term",
  "vote-durable",
  "leader-completeness",
  "check-quorum",
  "messages-before-election",
  "leader-append-only",
  "acknowledged-durable",
  "committed-durable",
  "current-term-commit",
  "committed-forever",
  "commit-survives-elections",
  "no-stale-commit",
  "applied-in-order",
  "wrong-disk-detected",
  "admission-durable",
  "lease-exclusive",
  "client-order",
  "monotonic-stale-reads",
  "presence-exact",
  "status-exact",
  "elapsed-time-monotonic",
  "upgrade-without-outage",
  "directory-monotonic",
];

test("each invariant is in the `caughtBy` of a detected mutant, unless it is listed as an exception", () => {
  const named = new Set<string>(DETECTED_MUTANTS.flatMap(({ caughtBy = [] }) => caughtBy));
  const unnamed = Object.keys(INVARIANTS).filter((name) => !named.has(name));
  assert.equal(unnamed, UNNAMED_INVARIANTS);
});

test("every mutant changes the files that it names", () => {
  for (const mutant of MUTANTS) {
    for (const { file } of mutant.edits) {
      const source = readSource(file);
      assert.is.not(applyEdits(mutant, file, source), source, mutant.name);
    }
  }
});

test("an edit whose text is missing or ambiguous is an error that names the mutant", () => {
  const mutant = { name: "outdated", edits: [{ file: "a.ts", find: "xyz", replace: "" }] } as const;
  assert.throws(
    () => applyEdits(mutant, "a.ts", "abc"),
    /mutant outdated does not fit: src\/a\.ts contains "xyz" 0 times/,
  );
  assert.throws(() => applyEdits(mutant, "a.ts", "xyz xyz"), /2 times/);
  assert.is(applyEdits(mutant, "b.ts", "abc"), "abc");
});

const stripTypes = "stripTypeScriptTypes" in module ? module.stripTypeScriptTypes : null;
if (stripTypes === null) test.skip("every mutant is valid TypeScript", "only Node can parse TypeScript");
else {
  test("every mutant is valid TypeScript", () => {
    for (const mutant of MUTANTS) {
      for (const { file } of mutant.edits) {
        assert.ok(stripTypes(applyEdits(mutant, file, readSource(file))).length > 0, mutant.name);
      }
    }
  });
}

// A mutant with an unknown name would throw a ReferenceError, instead of breaking its rule.
test.slow("every mutant uses only names that are in scope", () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-mutants-"));
  afterTest(() => rmSync(folder, { recursive: true }));
  for (const name of ["src", "package.json", "tsconfig.json"]) {
    cpSync(path.join(PROJECT, name), path.join(folder, name), { recursive: true });
  }
  symlinkSync(path.join(PROJECT, "node_modules"), path.join(folder, "node_modules"), "junction");
  for (const mutant of MUTANTS) {
    for (const { file } of mutant.edits) {
      writeFileSync(path.join(folder, "src", `${file}.${mutant.name}.ts`), applyEdits(mutant, file, readSource(file)));
    }
  }
  const tsc = path.join(PROJECT, "node_modules", "typescript", "bin", "tsc");
  const { stdout } = spawnSync(process.execPath, [tsc, "--pretty", "false"], { cwd: folder, encoding: "utf8" });
  // Other errors are expected, because mutants leave variables unused and code unreachable.
  assert.match(stdout, "is declared but its value is never read");
  assert.equal(stdout.match(/^.*Cannot find name.*$/gm), null);
});

test.run();
