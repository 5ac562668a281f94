/**
 * Finds the test files, and reads the tags with which each file declares when and how it runs. Most files need none.
 * Tags are in a comment above the imports, and a reason may follow after a colon:
 *
 *     // @full-tier @node-only
 *     // @own-process: it measures the heap.
 */

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";

const TAGS = [
  /** All tests of the file count as slow, so that `npm test` does not even load it. */
  "slow",
  /** The file's quick tests take much CPU time, so a plain `npm test` leaves it out. The slow tier runs them instead. */
  "heavy",
  /** The file's slow tests take so long that only `.ci/run --full` runs them. */
  "full-tier",
  /** The file needs packages of test/packages, so a plain `npm test` leaves it out. Slow tests need no such tag. */
  "other-packages",
  /** The file never runs on Deno or Bun, because it does not depend on the runtime, or because it starts Node. */
  "node-only",
  /** The file's tests in virtual time are part of the sample that runs on Deno and Bun even without `--full`. */
  "every-runtime",
  /** The file runs on Deno only with `--full`, although it has tests in real time. */
  "deno-in-full",
  /** The file runs on Bun only with `--full`, although it has tests in real time. */
  "bun-in-full",
  /** The file changes or measures its whole process, so no other file runs in that process. */
  "own-process",
  /** The file's slow tests use all processors or a browser, so no other file runs at the same time. */
  "alone",
  /** The file takes much longer than most files, so it starts first. */
  "long",
] as const;

export type Tag = (typeof TAGS)[number];

/** Quick tests are `real` or `virtual`. The other kinds are named after their tier: see suite.ts. */
export type TestKind = "real" | "virtual" | "slow" | "full";

export interface TestFile {
  /** The path within test/. */
  readonly name: string;
  readonly tags: ReadonlySet<Tag>;
  /** True if the file might have tests in virtual time. */
  readonly hasVirtualTests: boolean;
  /** True if the file has tests that a quick run leaves out or shortens. */
  readonly hasSlowTests: boolean;
  /** True if the file might have slow tests in real time. They can leave traces, so they get a process of their own. */
  readonly hasSlowRealTests: boolean;
}

const FOLDER = path.join(import.meta.dirname, "..");

/** @throws Error if the word is not a tag. `place` says where the word was found. */
export function parseTag(word: string, place: string): Tag {
  const tag = TAGS.find((known) => known === word);
  if (tag === undefined) throw new Error(`Unknown tag "${word}" in ${place}. The tags are: ${TAGS.join(", ")}.`);
  return tag;
}

/** Returns the tags in the source of a test file. @throws Error if one is misspelt */
export function parseTags(source: string, name: string): Set<Tag> {
  const lines = [...source.matchAll(/^\/\/ *(@(?!ts-)[^:\n]*)/gm)];
  const words = lines.flatMap(([, line = ""]) => line.trim().split(/\s+/));
  return new Set(words.map((word) => parseTag(word.replace(/^@/, ""), name)));
}

/** Returns the source of a file, and those of its helpers in test/, because a helper can add tests, too. */
function readWithHelpers(file: string, sources = new Map<string, string>()): Map<string, string> {
  const source = readFileSync(file, "utf8");
  sources.set(file, source);
  for (const [, specifier = ""] of source.matchAll(/^(?:import .*|\}) from "(\.[^"]+\.ts)";$/gm)) {
    const imported = path.join(file, "..", specifier);
    const isHelper = imported.startsWith(FOLDER + path.sep) && !imported.startsWith(import.meta.dirname + path.sep);
    if (isHelper && !sources.has(imported)) readWithHelpers(imported, sources);
  }
  return sources;
}

export function readTestFile(name: string): TestFile {
  const sources = [...readWithHelpers(path.join(FOLDER, name)).values()];
  const tags = parseTags(sources[0] ?? "", name);
  return {
    name,
    tags,
    hasVirtualTests: sources.some((source) => /\bvirtualSuite\b|\.virtual\b/.test(source)),
    hasSlowTests: sources.some((source) => /\.slow\b|\btest\.(full|(virtual\.)?random)\b/.test(source)),
    hasSlowRealTests: tags.has("slow") || sources.some((source) => /(?<!virtual)\.slow\b|\btest\.full\b/.test(source)),
  };
}

/** Returns the paths within test/ of all test files. */
export const findTestFiles = (): string[] =>
  readdirSync(FOLDER, { recursive: true, encoding: "utf8" })
    .map((name) => name.replaceAll(path.sep, "/"))
    .filter((name) => name.endsWith(".test.ts"));
