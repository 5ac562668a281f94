/** The edits of every mutant fit the current code, and result in valid code. */

// @node-only

import { readFileSync, writeFileSync } from "node:fs";
import * as module from "node:module";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { applyEdits } from "./mutant.ts";
import { DETECTED_MUTANTS, MUTANTS } from "./mutants.ts";

const test = suite("simulation: mutants");

const SRC = path.join(import.meta.dirname, "..", "..", "..", "src");
const readSource = (file: string): string => readFileSync(path.join(SRC, file), "utf8");

test("there are at least 20 mutants with different names", () => {
  const names = MUTANTS.map(({ name }) => name);
  assert.is(new Set(names).size, names.length);
  assert.ok(MUTANTS.filter(({ redundant }) => redundant === undefined).length >= 20);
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

const REFERENCE = path.join(import.meta.dirname, "../../../src/guides/reference/mutants.md");

function describeMutants(): string {
  const rows = DETECTED_MUTANTS.map(({ name, rule, profile }) => `| \`${name}\` | ${rule} | ${profile} |`);
  const others = MUTANTS.filter((mutant) => !DETECTED_MUTANTS.includes(mutant)).map(
    ({ name, rule, redundant, rare }) => `| \`${name}\` | ${rule} | ${redundant ?? rare} |`,
  );
  return `# Mutants

A mutant is the real code of Conclave with one rule broken on purpose. The mutants test the
[simulator](../how-it-works/simulator.md): if it detects a mutant, it would also detect a real bug that breaks the same rule.
To run one mutant, use \`node scripts/simulate.ts --mutants --only NAME\`.

The table gives the rule that each mutant breaks, and the [profile of faults](../how-it-works/simulator.md#profiles-of-faults)
in which the simulator detects it. Sections and figures are those of the Raft paper, unless a rule names Ongaro's thesis.

| mutant | broken rule | profile |
| --- | --- | --- |
${rows.join("\n")}

## Mutants that the simulator does not detect

The simulator misses these mutants for one of two reasons. Either a second rule prevents the damage, or the damage needs
a situation that is too rare in a simulation. These mutants run only if you name them with \`--only\`.

| mutant | broken rule | reason |
| --- | --- | --- |
${others.join("\n")}
`;
}

test("the reference lists every mutant; MUTANTS=write updates it", () => {
  if (process.env["MUTANTS"] === "write") writeFileSync(REFERENCE, describeMutants());
  assert.is(readFileSync(REFERENCE, "utf8"), describeMutants());
});

test.run();
