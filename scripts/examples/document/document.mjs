/**
 * A document. Its state is one Yjs update with the whole text, and the cluster logs only the bytes that change.
 *
 * Yjs trusts its updates, but a page can send anything. So `edit` tries each update on a copy, and passes on only the
 * result. That takes a few milliseconds, and longer for a document with thousands of scattered edits. With forged
 * updates, a user can still fill the document, keep the server busy, or make open pages differ until they reload.
 */

import { runInNewContext } from "node:vm";
import * as v from "valibot";
import * as Y from "yjs";
import { defineActor, Rejection } from "../../../src/client.ts"; // In your program: "conclave/client".

/** A state, a call, a broadcast and the result of a load can each have about 1 MB. */
const MAX_BYTES = 500_000;

/** Returns true for a part of an update that a textarea can show. A textarea would drop "\r", and shift the rest. */
function isPlainText({ id, content, length, parent, parentSub }) {
  const isText = content instanceof Y.ContentString && !content.str.includes("\r");
  const isInRoot = (parent === null || parent === "") && parentSub === null;
  return (isText || content instanceof Y.ContentDeleted) && isInRoot && length > 0 && id.clock + length < 2 ** 32;
}

/** Returns the document with the update, and the part of the update that is new, if any. */
function merge(saved, update) {
  if (!Y.decodeUpdate(update).structs.every(isPlainText)) throw new Error("The update is not plain text.");
  const doc = new Y.Doc();
  Y.applyUpdate(doc, saved);
  let change;
  doc.on("update", (bytes) => (change = bytes));
  Y.applyUpdate(doc, update);
  // Yjs keeps the parts that depend on a missing update. They could fail later, and with them another user's edit.
  if (doc.store.pendingStructs || doc.store.pendingDs) throw new Error("An earlier update is missing.");
  const merged = Y.encodeStateAsUpdate(doc);
  Y.applyUpdate(new Y.Doc(), merged); // Proves that a page can load the result.
  return { merged, change };
}

/** Merges for at most a second, because a forged update of 70 kB can keep Yjs busy for half a minute. */
function mergeOrReject(saved, update) {
  try {
    return runInNewContext("merge(saved, update)", { merge, saved, update }, { timeout: 1_000 });
  } catch (error) {
    throw new Rejection("INVALID_UPDATE", null, error.message);
  }
}

export const document = defineActor({
  name: "document",
  state: () => ({ saved: Y.encodeStateAsUpdate(new Y.Doc()) }),
  args: { read: v.tuple([]), edit: v.tuple([v.instance(Uint8Array)]) },
  volatile: true, // For the cursors, which go from page to page without a call.
  methods: {
    read: ({ state }) => state.saved,
    edit({ state, broadcast }, update) {
      const { merged, change } = mergeOrReject(state.saved, update);
      if (change === undefined) return;
      if (merged.length > MAX_BYTES) throw new Rejection("TOO_LARGE");
      state.saved = merged;
      broadcast(change);
    },
  },
});
