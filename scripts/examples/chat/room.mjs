/**
 * A room. Its id is "lobby", or the name of its creator and a title, such as "ann:plans".
 *
 * Pages call these methods directly. The access token decides which rooms a page can call, so the methods need not check
 * that. A page can send anything, so every argument has a schema, and every list has a limit.
 */

import * as v from "valibot";
import { defineActor } from "../../../src/client.ts"; // In your program: "conclave/client".
import { nameSchema, user } from "./user.mjs";

const KEPT_LINES = 100;

const lineSchema = v.object({
  id: v.pipe(v.string(), v.maxLength(40)),
  text: v.pipe(v.string(), v.maxLength(1_000), v.trim(), v.nonEmpty("The message is empty.")),
});

const keyOf = (number) => String(number).padStart(10, "0"); // Rows are sorted as text.

export const room = defineActor({
  name: "room",
  state: () => ({ count: 0 }),
  args: { say: v.tuple([lineSchema]), invite: v.tuple([nameSchema]) },
  onJoin: ({ users, broadcast }) => broadcast({ users }),
  onLeave: ({ users, broadcast }) => broadcast({ users }),
  methods: {
    read: ({ rows, users }) => ({ lines: Array.from(rows.list(), ([, line]) => line), users }),
    say({ state, rows, caller, broadcast }, { id, text }) {
      const line = { id, text, author: caller, timeMs: Date.now() }; // `caller` is the subject of the token.
      rows.set(keyOf(++state.count), line);
      if (rows.size > KEPT_LINES) rows.delete(keyOf(state.count - KEPT_LINES));
      broadcast({ line });
    },
    /** Changes nothing, and so writes nothing to the log. */
    type: ({ caller, broadcast }) => broadcast({ typist: caller }),
    invite: ({ id, actor }, name) => actor(user, name).addInvitation(id),
  },
});
