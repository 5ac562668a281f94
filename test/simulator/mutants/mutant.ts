/** Defines mutants: versions of the real code with one broken rule, which the simulator has to detect. */

import type { FaultKind, Profile } from "../faults/profiles.ts";
import type { Invariant } from "../invariants.ts";

/** A replacement in the source text of a file. */
export interface Edit {
  /** The path in src/. */
  readonly file: string;
  /** Must occur exactly once in the file. */
  readonly find: string;
  readonly replace: string;
}

export interface Mutant {
  readonly name: string;
  /** The rule that it breaks, with its section in the paper or in the thesis. */
  readonly rule: string;
  readonly edits: readonly [Edit, ...Edit[]];
  /** The profile that detects it fastest. */
  readonly profile: Profile;
  /** The features that detect it; by default only the key-value store, whose runs are the cheapest. */
  readonly features?: readonly string[];
  /** The kinds of faults that detect it; by default each seed picks a few. */
  readonly faultKinds?: readonly FaultKind[];
  /** Whether some clients reach the cluster only through relays. Default: false. */
  readonly relays?: boolean;
  /** The invariants that may detect it; any by default. */
  readonly caughtBy?: readonly Invariant[];
  /** Why no run can detect it: another rule makes up for it. Tested only if it is named. */
  readonly redundant?: string;
  /** Why fewer than one of 100 runs detect it, and which other test does. Tested only if it is named. */
  readonly rare?: string;
}

/**
 * Returns the source text of a file with the edits of a mutant.
 *
 * @throws RangeError if the text of an edit does not occur exactly once
 */
export function applyEdits({ name, edits }: Pick<Mutant, "name" | "edits">, file: string, source: string): string {
  let text = source;
  for (const { find, replace } of edits.filter((edit) => edit.file === file)) {
    const count = text.split(find).length - 1;
    if (count !== 1) {
      const expected = JSON.stringify(find);
      throw new RangeError(`the mutant ${name} does not fit: src/${file} contains ${expected} ${count} times`);
    }
    text = text.replace(find, () => replace);
  }
  return text;
}
