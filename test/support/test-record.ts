/**
 * Records which test files have passed, so that a later run can leave them out. `.ci/run --full` gives each commit and
 * each of its parts a folder. In it, `FILE.passed` has the counts of a pass, and `FILE.failed` the output of each failure.
 */

import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import * as path from "node:path";

export interface Result {
  readonly file: string;
  readonly passed: number;
  /** The tests that can't run on this host. Each prints its reason. */
  readonly skipped: number;
  /** The tests that belong to another tier, or that the arguments have not selected. */
  readonly leftOut: number;
  readonly failed: number;
}

export function readPass(folder: string, file: string): Result | null {
  const pass = path.join(folder, `${file}.passed`);
  return existsSync(pass) ? JSON.parse(readFileSync(pass, "utf8")) : null;
}

export function recordResult(folder: string, result: Result, output: string): void {
  const name = path.join(folder, result.file);
  mkdirSync(path.dirname(name), { recursive: true });
  if (result.failed > 0) {
    appendFileSync(`${name}.failed`, output);
  } else {
    // A run that is killed must not leave half a file.
    writeFileSync(`${name}.new`, JSON.stringify(result));
    renameSync(`${name}.new`, `${name}.passed`);
  }
}
