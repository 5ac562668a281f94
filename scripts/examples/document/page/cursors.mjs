/**
 * The cursors of other tabs. They are volatile messages, which are not stored, and can be lost. So each tab repeats its
 * cursor, which also shows the cursor to new tabs, and a cursor that is no longer repeated disappears.
 */

import * as v from "valibot";
import { mirror, readCursor, toIndex } from "./editor.mjs";

const TICK_MS = 50; // A user can send 60 volatile messages a second, from all tabs together.
const REPEAT_MS = 1_000;
const EXPIRE_MS = 5_000;

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const messageSchema = v.object({ after: v.nullable(v.object({ client: whole, clock: whole })) });

const layer = document.querySelector("#cursors");
const cursors = new Map();

function createElement(tab) {
  const hash = [...tab].reduce((sum, letter) => (sum * 31 + letter.codePointAt(0)) % 1_000_003, 0);
  const element = layer.appendChild(document.createElement("div"));
  element.dataset.name = `Guest ${hash % 1_000}`; // With logins, show the sender's `user`.
  element.style.setProperty("--hue", hash % 359);
  return element;
}

/** The server has added the sender's `user` and `tab`, but the message itself can be anything. */
export function receiveCursor(message, { tab }) {
  if (!v.is(messageSchema, message)) return;
  const { element = createElement(tab), index = 0 } = cursors.get(tab) ?? {};
  cursors.set(tab, { element, index, after: message.after, seenMs: performance.now() });
}

function draw(cursor) {
  // A cursor can arrive before the character that it follows. It then stays in its place.
  cursor.index = Math.min(toIndex(cursor.after) ?? cursor.index, mirror.length - 1);
  const range = new Range();
  range.setStart(mirror, cursor.index);
  range.setEnd(mirror, cursor.index + 1);
  const [{ x, y }, origin] = [range.getBoundingClientRect(), layer.getBoundingClientRect()];
  cursor.element.style.translate = `${x - origin.x}px ${y - origin.y}px`;
}

/** Starts to send the cursor of this tab, and to draw the other cursors. */
export function shareCursor(send) {
  let sent = { json: "", atMs: 0 };
  setInterval(() => {
    const [after, nowMs] = [readCursor(), performance.now()];
    const json = JSON.stringify({ after });
    if (json !== sent.json || nowMs - sent.atMs >= REPEAT_MS) {
      send(JSON.parse(json)); // An id of Yjs is not a plain value.
      sent = { json, atMs: nowMs };
    }
    for (const [tab, cursor] of cursors) {
      if (nowMs - cursor.seenMs < EXPIRE_MS) draw(cursor);
      else if (cursors.delete(tab)) cursor.element.remove();
    }
  }, TICK_MS);
}
