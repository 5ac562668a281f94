/** Mutants of the rows of actors: their pages, saves, rollbacks and loads. */

import type { Mutant } from "./mutant.ts";

const STORE = "executor/actor-store.ts";

const mutantOf = (name: string, rule: string, file: string, find: string, replace: string): Mutant => ({
  name,
  rule,
  profile: "calm",
  features: ["actor-rows"],
  caughtBy: ["rows-exact"],
  edits: [{ file: `features/actors/${file}`, find, replace }],
});

export const ROW_MUTANTS: readonly Mutant[] = [
  mutantOf(
    "rejected-rows-saved-later",
    "The rows of calls that a rejected save has dropped are not in the next save.",
    STORE,
    "    this.rows = this.savedRows;\n    this.#createdNextSave = null;\n",
    "    this.rows = this.savedRows;\n    const { writtenRows } = this.#nextSave;\n    this.#createdNextSave = Object.assign(new NextSave(), { writtenRows });\n",
  ),
  mutantOf(
    "unsaved-rows-count-as-saved",
    "Rows that change during a save belong to the next save.",
    STORE,
    "this.savedRows = rows;\n        this.savedSequence",
    "this.savedRows = this.rows;\n        this.savedSequence",
  ),
  mutantOf(
    "keys-in-order-of-utf8",
    "All keys are in the order in which JavaScript compares strings.",
    "machine/row-pages.ts",
    "if (byte > MAX_ASCII) {",
    "if (false) {",
  ),
];
