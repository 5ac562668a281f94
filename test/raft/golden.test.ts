/**
 * Golden tests: scripts with the expected behaviour of the core. See golden/README.md.
 *
 *     node test/raft/golden.test.ts                     compares
 *     GOLDEN=write node test/raft/golden.test.ts        writes the actual output into the scripts; review the diff
 *     SCRIPT=figure-8 node test/raft/golden.test.ts     only scripts whose name contains this
 */

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as process from "node:process";
import * as assert from "uvu/assert";
import { lines as diffOfLines } from "uvu/diff";
import { suite } from "../support/suite.ts";
import { type PlayResult, play } from "./golden/play.ts";
import { type GoldenScript, readScript, stepsOf, writeScript } from "./golden/script.ts";

const test = suite("raft: golden");

const FOLDER = path.join(import.meta.dirname, "golden");
const { GOLDEN, SCRIPT = "" } = process.env;
/** One difference usually causes all that follow. */
const MAX_DIFFERENCES_SHOWN = 3;
const MAX_DIFFERENCE_LINES = 40;

const shorten = (list: readonly string[], max: number): string =>
  [...list.slice(0, max), ...(list.length > max ? [`... and ${list.length - max} more`] : [])].join("\n");

/** Fails if the actual output of any step differs from the expected one. */
function compare(script: GoldenScript, { outputs, failure }: PlayResult): void {
  const differences = stepsOf(script).flatMap(({ line, command, expected }, i) => {
    const actual = outputs[i];
    if (actual === undefined || actual.join("\n") === expected.join("\n")) return [];
    const diff = diffOfLines(actual.join("\n"), expected.join("\n")).replaceAll("·", " ");
    return [`${script.file}:${line}: ${command}\n${shorten(diff.split("\n"), MAX_DIFFERENCE_LINES)}`];
  });
  if (differences.length === 0 && failure === null) return;
  const name = path.basename(script.file, ".txt");
  const advice = `behaviour has changed. If this is intended, run GOLDEN=write SCRIPT=${name} node test/raft/golden.test.ts and review the diff`;
  throw new assert.Assertion({
    message: failure?.message ?? advice,
    details: shorten(differences, MAX_DIFFERENCES_SHOWN),
    generated: false,
    operator: "golden",
    expects: null,
    actual: null,
  });
}

const names = readdirSync(FOLDER).filter((name) => name.endsWith(".txt") && name.includes(SCRIPT));
for (const name of names.sort()) {
  const file = path.join(FOLDER, name);
  const text = readFileSync(file, "utf8");
  test(`${path.basename(name, ".txt")}: ${/^# (.*)/.exec(text)?.[1] ?? "(no heading)"}`, () => {
    const script = readScript(path.relative(process.cwd(), file), text);
    const result = play(script);
    if (GOLDEN !== "write") compare(script, result);
    else if (result.failure === null) writeFileSync(file, writeScript(script, result.outputs));
    else throw result.failure;
  });
}

test.run();
