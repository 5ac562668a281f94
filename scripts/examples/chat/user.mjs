/** The rooms and invitations of a user. The id of the actor is the user's name. */

import * as v from "valibot";
import { defineActor, Rejection } from "../../../src/client.ts"; // In your program: "conclave/client".
import { limitRate } from "./limit.mjs";

/** A name must not contain "/". Names go into tokens, where "ann/" would allow every id that starts with "ann/". */
export const nameSchema = v.pipe(v.string(), v.regex(/^[a-z0-9-]{1,20}$/, "A name has 1 to 20 of a-z, 0-9 and -."));

const countByCreator = (roomIds, roomId) => roomIds.filter((id) => id.startsWith(`${roomId.split(":")[0]}:`)).length;
const read = ({ state: { rooms, invitations } }) => ({ rooms, invitations });

export const user = defineActor({
  name: "user",
  state: () => ({ isActive: false, rooms: ["lobby"], invitations: [] }),
  args: {
    read: v.tuple([]),
    activate: v.tuple([]),
    create: v.tuple([nameSchema]),
    accept: v.tuple([v.pipe(v.string(), v.maxLength(41))]), // Two names and a colon.
  },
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
    // This method has no schema, so no page can call it. Otherwise users could invite themselves to any room.
    addInvitation({ id, state, broadcast }, roomId) {
      // An actor exists for every id. Without this check, the next person to take the name would get the invitation.
      if (!state.isActive) throw new Rejection("NO_SUCH_USER", null, `No user has the name ${id}.`);
      if (state.rooms.includes(roomId) || state.invitations.includes(roomId)) return;
      // Otherwise one user could displace all other invitations.
      if (countByCreator(state.invitations, roomId) >= 5)
        throw new Rejection("TOO_MANY_INVITATIONS", null, `${id} has too many open invitations.`);
      state.invitations = [...state.invitations, roomId].slice(-20);
      broadcast(read({ state }));
    },
  },
});

function addRoom({ state, caller, now, broadcast }, roomId) {
  limitRate({ caller, now });
  if (!state.rooms.includes(roomId)) state.rooms.push(roomId);
  // The token lists every room.
  if (state.rooms.length > 50) throw new Rejection("TOO_MANY_ROOMS", null, "You can be in at most 50 rooms.");
  // A full room stores about 370 KB.
  if (countByCreator(state.rooms, roomId) > 10)
    throw new Rejection("TOO_MANY_ROOMS", null, "You can create at most 10 rooms.");
  state.invitations = state.invitations.filter((id) => id !== roomId);
  broadcast(read({ state }));
  return roomId;
}
