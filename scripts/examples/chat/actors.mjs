/**
 * The rooms and the users of the chat. Browsers call these actors directly. The access token decides which actors a
 * browser can call, so the methods need not check that. Browsers can send anything, so every argument has a schema, and
 * every list has a limit.
 */

import * as v from "valibot";
import { defineActor, Rejection } from "../../../src/client.ts"; // In your program: "conclave/client".

/** A name must not contain "/". Names go into tokens, where "ann/" would allow every id that starts with "ann/". */
export const nameSchema = v.pipe(v.string(), v.regex(/^[a-z0-9-]{1,20}$/, "A name has 1 to 20 of a-z, 0-9 and -."));
const textSchema = v.pipe(v.string(), v.maxLength(1_000), v.trim(), v.nonEmpty("The message is empty."));

const keyOf = (number) => String(number).padStart(10, "0"); // Rows are sorted as text.

/**
 * A room, with a row for each of its last 100 messages. Its id is "lobby", or the name of its creator and a title, such
 * as "ann:plans".
 */
export const room = defineActor({
  name: "room",
  state: () => ({ count: 0 }),
  args: { say: v.tuple([textSchema]), invite: v.tuple([nameSchema]) },
  methods: {
    say({ state, rows, caller, broadcast }, text) {
      const message = { number: ++state.count, author: caller, text }; // `caller` is the subject of the token.
      rows.set(keyOf(message.number), message);
      if (rows.size > 100) rows.delete(keyOf(message.number - 100));
      broadcast(message);
    },
    history: ({ rows }) => Array.from(rows.list(), ([, message]) => message),
    invite: ({ id, actor }, name) => actor(user, name).addInvitation(id),
  },
});

/** A user. The id is the user's name. The actor broadcasts "changed" when its rooms or invitations change. */
export const user = defineActor({
  name: "user",
  state: () => ({ isActive: false, rooms: ["lobby"], invitations: [] }),
  args: { create: v.tuple([nameSchema]), accept: v.tuple([v.string()]) },
  private: ["addInvitation"], // Otherwise users could invite themselves to any room.
  methods: {
    activate({ state }) {
      state.isActive = true;
    },
    read: ({ state: { rooms, invitations } }) => ({ rooms, invitations }),
    create: (context, title) => addRoom(context, `${context.id}:${title}`),
    accept(context, roomId) {
      if (!context.state.invitations.includes(roomId)) throw new Rejection("NOT_INVITED");
      return addRoom(context, roomId);
    },
    addInvitation({ state, broadcast }, roomId) {
      // An actor exists for every id. Without this check, the next person to take the name would get the invitation.
      if (!state.isActive) throw new Rejection("NO_SUCH_USER");
      if (state.rooms.includes(roomId) || state.invitations.includes(roomId)) return;
      state.invitations = [...state.invitations, roomId].slice(-20);
      broadcast("changed");
    },
  },
});

function addRoom({ state, broadcast }, roomId) {
  if (!state.rooms.includes(roomId)) state.rooms.push(roomId);
  if (state.rooms.length > 50) throw new Rejection("TOO_MANY_ROOMS"); // The token lists every room.
  state.invitations = state.invitations.filter((id) => id !== roomId);
  broadcast("changed");
  return roomId;
}
