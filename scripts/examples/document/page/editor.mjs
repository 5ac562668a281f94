/** Keeps a textarea equal to a Y.Doc. This file does not use Conclave, so any editor for Yjs can replace it. */

import * as Y from "yjs";

export const doc = new Y.Doc();
const text = doc.getText();
const area = document.querySelector("textarea");
/** An invisible copy of the text, which gives the textarea its height, and the cursors their coordinates. */
export const mirror = document.querySelector("#mirror").appendChild(new Text("\n"));
/** The updates that wait while an input method (IME) composes a word, because a new value would cut the word. */
let waiting = null;

/** Returns the id of the character before an index. Unlike an index, an id stays right while other users type. */
const toId = (index) => Y.createRelativePositionFromTypeIndex(text, index, -1).item;

/** Returns the index after a character, or undefined if this page does not have that character. */
export function toIndex(id) {
  const position = Y.createRelativePositionFromJSON({ item: id, assoc: -1 });
  return id === null ? 0 : Y.createAbsolutePositionFromRelativePosition(position, doc)?.index;
}

export const readCursor = () => toId(area.selectionDirection === "backward" ? area.selectionStart : area.selectionEnd);

/** Copies the change of the textarea to the Y.Doc. */
function readInput() {
  const [before, after] = [text.toString(), area.value];
  const length = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  // The change ends at the cursor. That tells which "a" is new if "a" becomes "aa".
  while (tail < Math.min(length, after.length - area.selectionEnd) && before.at(-1 - tail) === after.at(-1 - tail))
    tail++;
  while (head < length - tail && before[head] === after[head]) head++;
  // An emoji has two units, which must stay together.
  if (/[\ud800-\udbff]/.test(after[head - 1])) head--;
  if (/[\udc00-\udfff]/.test(after[after.length - tail])) tail--;
  doc.transact(() => {
    text.delete(head, before.length - head - tail);
    text.insert(head, after.slice(head, after.length - tail));
  }, area);
  mirror.data = `${after}\n`;
}

export function showUpdate(update) {
  if (waiting !== null) return waiting.push(update);
  const { selectionStart, selectionEnd, selectionDirection } = area;
  const [start, end] = [toId(selectionStart), toId(selectionEnd)];
  Y.applyUpdate(doc, update);
  if (area.value === text.toString()) return;
  area.value = text.toString();
  area.setSelectionRange(toIndex(start), toIndex(end), selectionDirection);
  mirror.data = `${area.value}\n`;
}

/** Lets the user type, and calls the listener after each edit. */
export function onEdit(listener) {
  doc.on("update", (_update, origin) => origin === area && listener());
  area.disabled = false;
  area.focus();
}

area.addEventListener("input", readInput);
area.addEventListener("compositionstart", () => (waiting ??= []));
area.addEventListener("compositionend", () => {
  readInput(); // Some browsers send the last input event later.
  const updates = waiting ?? [];
  waiting = null;
  for (const update of updates) showUpdate(update);
});
