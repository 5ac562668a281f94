/** The rooms and invitations of a user. The id of the actor is the user's name. */

import * as v from "valibot";
import { defineActor, Rejection } from "../../../src/client.ts"; // In your program: "conclave/client".

/** A name must not contain "/". Names go into tokens, where "ann/" would allow every id that starts with "ann/". */
export const nameSchema = v.pipe(v.string(), v.regex(/^[a-z0-9-]{1,20}$/, "A name has 1 to 20 of a-z, 0-9 and -."));

const read = ({ state: { rooms, invitations } }) => ({ rooms, invitations });

export const user = defineActor({
  name: "user",
  state: () => ({ isActive: false, rooms: ["lobby"], invitations: [] }),
  args: { create: v.tuple([nameSchema]), accept: v.tuple([v.string()]) },
  private: ["addInvitation"], // Otherwise users could invite themselves to any room.
  methods: {
    read,
    activate({ state }) {
      state.isActive = true;
    },
    create: (context, title) => addRoom(context, `${context.id}:${title}`),
    accept(context, roomId) {
      if (!context.state.invitations.includes(roomId)) throw new Rejection("NOT_INVITED", null, "You are not invited.");
      return addRoom(context, roomId);
    },
    addInvitation({ id, state, broadcast }, roomId) {
      // An actor exists for every id. Without this check, the next person to take the name would get the invitation.
      if (!state.isActive) throw new Rejection("NO_SUCH_USER", null, `No user has the name ${id}.`);
      if (state.rooms.includes(roomId) || state.invitations.includes(roomId)) return;
      state.invitations = [...state.invitations, roomId].slice(-20);
      broadcast(read({ state }));
    },
  },
});

function addRoom({ state, broadcast }, roomId) {
  if (!state.rooms.includes(roomId)) state.rooms.push(roomId);
  // The token lists every room.
  if (state.rooms.length > 50) throw new Rejection("TOO_MANY_ROOMS", null, "You can be in at most 50 rooms.");
  state.invitations = state.invitations.filter((id) => id !== roomId);
  broadcast(read({ state }));
  return roomId;
}
