/** Turns a folder of golden scripts into tests. The scripts of the core and those of whole nodes both use it. */

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as process from "node:process";
import * as assert from "uvu/assert";
import { lines as diffOfLines } from "uvu/diff";
import type { PlayResult } from "./play.ts";
import { type GoldenScript, readScript, stepsOf, writeScript } from "./script.ts";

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
  const advice = `behaviour has changed. If this is intended, run GOLDEN=write SCRIPT=${name} node ${path.dirname(script.file)}.test.ts and review the diff`;
  throw new assert.Assertion({
    message: failure?.message ?? advice,
    details: shorten(differences, MAX_DIFFERENCES_SHOWN),
    generated: false,
    operator: "golden",
    expects: null,
    actual: null,
  });
}

export function addGoldenTests<Args extends unknown[]>(
  test: (name: string, body: (...args: Args) => Promise<void>) => void,
  folder: string,
  play: (script: GoldenScript, ...args: Args) => PlayResult | Promise<PlayResult>,
): void {
  const names = readdirSync(folder).filter((name) => name.endsWith(".txt") && name.includes(SCRIPT));
  for (const name of names.sort()) {
    const file = path.join(folder, name);
    const text = readFileSync(file, "utf8");
    test(`${path.basename(name, ".txt")}: ${/^# (.*)/.exec(text)?.[1] ?? "(no heading)"}`, async (...args) => {
      const script = readScript(path.relative(process.cwd(), file), text);
      const result = await play(script, ...args);
      if (GOLDEN !== "write") compare(script, result);
      else if (result.failure === null) writeFileSync(file, writeScript(script, result.outputs));
      else throw result.failure;
    });
  }
}
