/**
 * A text that several people edit in their browsers, on port 7401:
 * `npm run build && node scripts/examples/document.mjs`. Start it again with another PORT, and both servers show the
 * same text. If a server fails, the text moves to another server. The data is in .conclave. Every visitor can edit.
 * For logins, see chat/server.mjs.
 */

import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import * as v from "valibot";
import { defineActor, join, Rejection } from "../../src/index.ts"; // In your program: "conclave".

/** An edit replaces the text from `start` to `end` with `insert`. */
const apply = (text, { start, end, insert }) => text.slice(0, start) + insert + text.slice(end);
/** Shifts the positions of `edit`, so that it can be applied after the second edit. */
const move = (edit, { start, end, insert }) => {
  const to = (at) => (at <= start ? at : Math.max(at, end) - end + start + insert.length);
  return { ...edit, start: to(edit.start), end: to(edit.end) };
};

const whole = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const editSchema = v.pipe(
  v.object({ start: whole, end: whole, insert: v.pipe(v.string(), v.maxLength(100_000)) }),
  v.check(({ start, end }) => start <= end),
);
const document = defineActor({
  name: "document",
  state: () => ({ text: "", revision: 0, edits: [] }),
  args: { edit: v.tuple([whole, editSchema]) },
  methods: {
    /**
     * Applies an edit from a page that has the text at `revision`. Returns the edits that the page missed, and its own.
     */
    edit({ state, broadcast }, revision, edit) {
      const count = state.revision - revision;
      const everything = { start: 0, end: Number.MAX_SAFE_INTEGER, insert: state.text };
      const missed = count > state.edits.length ? [everything] : state.edits.slice(state.edits.length - count);
      const own = missed.reduce(move, edit);
      if (own.start < own.end || own.insert !== "") {
        state.text = apply(state.text, own);
        if (state.text.length > 100_000) throw new Rejection("TOO_LONG");
        state.edits = own.insert.length > 1_000 ? [] : [...state.edits.slice(-99), own];
        broadcast(++state.revision);
      }
      return { revision: state.revision, edits: [...missed, own] };
    },
  },
});

const read = (file) => readFileSync(new URL(file, import.meta.url));
const FILES = {
  "/": ["text/html", read("document.html")],
  "/conclave.js": ["text/javascript", read("../../dist/browser.js")], // In your program: "conclave/browser".
  "/edits.js": ["text/javascript", `export const apply = ${apply};\nexport const move = ${move};`],
};
const grant = { allow: { actors: ["document/notes"] }, expiresInMs: 600_000 };

const port = Number(process.env["PORT"] ?? 7401);
const server = createServer();
const node = await join({ server, actors: [document], oneHost: true });
server.on("request", (request, response) => {
  const subject = request.socket.remoteAddress; // Limits apply per subject, so a visitor must not choose it.
  if (request.url === "/token") return response.end(node.client.accessToken({ ...grant, subject }));
  const [type, content] = FILES[request.url] ?? ["text/plain", "not found"];
  response.setHeader("content-type", type).end(content);
});
server.listen(port, "127.0.0.1", () => console.log(`http://127.0.0.1:${port}`));
process.once("SIGTERM", () => server.close(() => node.close()).closeAllConnections());
