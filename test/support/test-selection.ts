/** Decides which tests of a file a run includes. The options are those of test/run.ts. */

import type { Tag, TestFile, TestKind } from "./test-files.ts";

export interface Selection {
  readonly runtime: "node" | "deno" | "bun";
  /** True if the arguments name the files. */
  readonly isNamed: boolean;
  readonly full: boolean;
  readonly slowOnly: boolean;
  readonly virtualOnly: boolean;
  readonly without: readonly Tag[];
}

const QUICK: readonly TestKind[] = ["real", "virtual"];

/** Returns true if `npm test` runs the quick tests of the file without being given its name. */
const isInPlainRun = ({ tags }: TestFile): boolean => tags.isDisjointFrom(new Set(["slow", "heavy", "other-packages"]));

/** Returns the kinds of tests that run in a file, or none if the file is left out. */
export function selectTests(file: TestFile, selection: Selection): readonly TestKind[] {
  if (selection.runtime !== "node" && file.tags.has("node-only")) return [];
  if (selection.without.some((tag) => tag !== "full-tier" && file.tags.has(tag))) return [];
  return selection.full ? selectWithSlow(file, selection) : selectQuick(file, selection);
}

function selectQuick(file: TestFile, { runtime, isNamed, virtualOnly }: Selection): readonly TestKind[] {
  if (file.tags.has("slow") || (runtime !== "node" && file.tags.has(`${runtime}-in-full`))) return [];
  if (virtualOnly) return file.hasVirtualTests ? ["virtual"] : [];
  // A test in virtual time uses no sockets, disks or timers of its runtime, so a sample is enough on Deno and Bun.
  if (runtime !== "node") return file.tags.has("every-runtime") ? QUICK : ["real"];
  return isNamed || isInPlainRun(file) ? QUICK : [];
}

function selectWithSlow(file: TestFile, { slowOnly, without }: Selection): readonly TestKind[] {
  const hasFullTier = !without.includes("full-tier");
  if (!hasFullTier && file.tags.has("full-tier")) return file.tags.has("heavy") ? QUICK : [];
  const slow: TestKind[] = hasFullTier ? ["slow", "full"] : ["slow"];
  if (slowOnly && isInPlainRun(file)) return file.hasSlowTests ? slow : [];
  return [...QUICK, ...slow];
}
