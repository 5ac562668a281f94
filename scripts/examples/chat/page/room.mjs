/** The open room: its lines, who is here, and who is typing. */

import { find, onSubmit } from "./dom.mjs";
import * as outbox from "./outbox.mjs";
import { addLine, showError, showRoom, showTypists, showUsers } from "./view.mjs";

/** A line waits this long for a connection. */
const SEND_TIMEOUT_MS = 600_000;
const TYPING_EVERY_MS = 2_000;

/** The users who are typing, each with the timer that removes the user. */
const typists = new Map();
let controller;

export function openRoom(client, name, roomId) {
  controller?.abort(); // Leaves the previous room.
  controller = new AbortController();
  const { signal } = controller;
  const room = client.actor("room", roomId, { timeoutMs: SEND_TIMEOUT_MS });

  function onLoad({ lines, users }) {
    showRoom(roomId);
    outbox.open(roomId);
    for (const typist of typists.keys()) setTyping(typist, false);
    for (const line of lines) receive(line);
    showUsers(users);
  }
  function onMessage({ line, users }) {
    if (line) receive(line);
    if (users) showUsers(users);
  }
  // A volatile message can contain anything, so the page uses only its `user`, which the server has added.
  const onVolatile = (_message, { user }) => user === name || setTyping(user, true);
  const onError = (error) => signal.aborted || showError(error);
  onLoad({ lines: [], users: [] });
  // The page gets the result of `read`, and then exactly the later broadcasts. After a gap, it gets a new result.
  room.subscribe(onMessage, { load: "read", onLoad, onVolatile, onError, signal }).catch(onError);

  let typedMs = 0;
  find("#say").oninput = () => {
    if (Date.now() - typedMs < TYPING_EVERY_MS) return;
    typedMs = Date.now();
    room.sendVolatile("typing"); // Unlike a line, it is dropped while the page is offline.
  };
  onSubmit("#say", ({ text }) => {
    typedMs = 0;
    void outbox.send(room, name, text);
  });
  onSubmit("#invite", (fields) => room.invite(fields.name));
}

function receive(line) {
  addLine(line);
  outbox.remove(line.id);
  setTyping(line.author, false);
}

function setTyping(name, isTyping) {
  clearTimeout(typists.get(name));
  if (isTyping) typists.set(name, setTimeout(setTyping, 2 * TYPING_EVERY_MS, name, false));
  else typists.delete(name);
  showTypists([...typists.keys()]);
}
