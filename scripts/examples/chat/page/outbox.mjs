/** The user's own lines that have not come back from their room yet. A line that fails stays, and is marked. */

import { showOutbox } from "./view.mjs";

const FAILURES = { UNKNOWN_OUTCOME: "Might not have been sent", TOO_FAST: "Not sent, because you write too fast" };

const lines = new Map();
let openRoomId;

const update = () => showOutbox([...lines.values()].filter(({ roomId }) => roomId === openRoomId));

/** The client repeats the call after a lost connection, and the room adds the line once. */
export async function send(room, author, text) {
  const line = { id: crypto.randomUUID(), roomId: openRoomId, author, text };
  lines.set(line.id, line);
  update();
  try {
    await room.say({ id: line.id, text });
    line.isSaved = true;
  } catch (error) {
    line.failure = FAILURES[error.code] ?? "Not sent";
    update();
  }
}

export function remove(id) {
  if (lines.delete(id)) update();
}

/** Shows the unsent lines of a room. Forgets the saved lines, which might already have left the history. */
export function open(roomId) {
  openRoomId = roomId;
  for (const { id, isSaved } of lines.values()) if (isSaved) lines.delete(id);
  update();
}
