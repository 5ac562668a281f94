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
    "rows-changed-in-place",
    "A call that fails, or that is not saved yet, does not change the rows that other calls read.",
    "executor/row-set.ts",
    "this.#pages.clone()",
    "this.size === 0 ? this.#pages.clone() : this.#pages",
  ),
  mutantOf(
    "call-with-only-rows-not-saved",
    "A call that changes only rows is saved.",
    STORE,
    "effects.rowChanges !== null",
    "false",
  ),
  mutantOf(
    "rows-kept-after-rejected-save",
    "After a rejected save, the next call reads the saved rows.",
    STORE,
    "    this.rows = this.savedRows;\n",
    '    if (this.phase === "loading") this.rows = this.savedRows;\n',
  ),
  mutantOf(
    "rejected-rows-saved-later",
    "The rows of calls that a rejected save has dropped are not in the next save.",
    STORE,
    "    this.rows = this.savedRows;\n    this.#writtenRows.clear();\n",
    "    this.rows = this.savedRows;\n",
  ),
  mutantOf(
    "unsaved-rows-count-as-saved",
    "Rows that change during a save belong to the next save.",
    STORE,
    "this.savedRows = rows;\n        this.savedSequence",
    "this.savedRows = this.rows;\n        this.savedSequence",
  ),
  mutantOf(
    "replacing-save-keeps-rows",
    "A save without a base deletes the rows that the actor had.",
    "machine/machine.ts",
    "if (actor?.baseId === undefined) {",
    "if (actor === null) {",
  ),
  mutantOf(
    "destroy-in-shared-save-keeps-rows",
    "`destroy` deletes the rows, also if a later call shares its save.",
    STORE,
    "this.#isReplaced = true;",
    "",
  ),
  mutantOf(
    "small-state-replaces-rows",
    "A save without a base deletes all rows, so an actor with rows always names its base.",
    "machine/changes.ts",
    "base.rowCount === 0 && ",
    "",
  ),
  mutantOf(
    "only-first-pages-loaded",
    "An actor runs no method until it has loaded all pages.",
    "executor/saved-state.ts",
    "start = part.next;",
    "start = null;",
  ),
  mutantOf(
    "replaced-page-kept",
    "A page is deleted when its first row is.",
    "machine/pages.ts",
    "isReplaced ||= firstKey === group.firstKey;",
    "isReplaced = true;",
  ),
  mutantOf(
    "keys-in-order-of-utf8",
    "All keys are in the order in which JavaScript compares strings.",
    "machine/pages.ts",
    "if (byte > MAX_ASCII) {",
    "if (false) {",
  ),
];
