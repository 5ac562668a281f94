/**
 * A room. Its id is "lobby", or the name of its creator and a title, such as "ann:plans".
 *
 * Pages call these methods directly. The access token decides which rooms a page can call, so the methods need not check
 * that. A page can send anything, so every schema, every list and every broadcast has a limit.
 */

import * as v from "valibot";
import { defineActor } from "../../../src/client.ts"; // In your program: "conclave/client".
import { limitRate } from "./limit.mjs";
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
  args: { read: v.tuple([]), say: v.tuple([lineSchema]), invite: v.tuple([nameSchema]) },
  volatile: true, // For "is typing", which goes from page to page without a call.
  // A user leaves only after 10 seconds, which limits how often these hooks broadcast.
  onJoin: ({ users, broadcast }) => broadcast({ users }),
  onLeave: ({ users, broadcast }) => broadcast({ users }),
  methods: {
    read: ({ rows, users }) => ({ lines: Array.from(rows.list(), ([, line]) => line), users }),
    say({ state, rows, caller, now, broadcast }, { id, text }) {
      limitRate({ caller, now });
      const line = { id, text, author: caller, timeMs: now }; // `caller` is the subject of the token.
      rows.set(keyOf(++state.count), line);
      if (rows.size > KEPT_LINES) rows.delete(keyOf(state.count - KEPT_LINES));
      broadcast({ line });
    },
    invite({ id, caller, now, actor }, name) {
      limitRate({ caller, now });
      return actor(user, name).addInvitation(id);
    },
  },
});
