/** Helpers for tests of drafts: change a state, and get the error of a change. */

import * as assert from "uvu/assert";
import { openDraft } from "../../../src/machine/typed/draft.ts";
import { formatValue } from "../../platform/codec/plain-values.ts";

/** Changes a state. Returns the new root, and the Maps and Sets that have changed in place. */
export function change<S>(root: S, run: (draft: S) => void): { readonly root: S; readonly changed: unknown[] } {
  const changed: unknown[] = [];
  const draft = openDraft(root, { readonly: false });
  try {
    run(draft.root);
    return { root: draft.commit((collection) => void changed.push(collection)), changed };
  } finally {
    draft.close();
  }
}

/** Returns the message of the TypeError that a function throws, or "none". */
export const messageOf = (run: () => unknown): string => {
  try {
    run();
  } catch (error) {
    assert.instance(error, TypeError);
    return (error as TypeError).message;
  }
  return "none";
};

/** Returns the message of the TypeError that a change ends with, and checks that it has not changed the state. */
export function errorOfChange<S>(root: S, run: (draft: S) => void): string {
  const before = formatValue(root);
  const message = messageOf(() => change(root, run));
  assert.is(formatValue(root), before);
  return message;
}

/** Returns a state with containers of all types. */
export const bank = () => ({
  accounts: new Map([
    ["a", { owner: "ann", tags: new Set(["x"]), opened: new Date(1), log: [{ n: 1 }, { n: 2 }] }],
    ["b", { owner: "bob", tags: new Set(["y"]), opened: new Date(2), log: [] }],
  ]),
  settings: { fee: 1, bytes: new Uint8Array([1, 2]) },
  list: [{ id: 1 }, { id: 2 }, { id: 3 }],
});
