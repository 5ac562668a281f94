/**
 * A text that several people edit in their browsers, with live cursors, on port 7401: `npm run document`
 * Start it again with another PORT, and both servers show the same text. The data is in DATA_DIR, or in .conclave.
 *
 * Yjs merges the edits, and Conclave stores and delivers them. Read document.mjs first, and then page/main.mjs.
 * Every visitor can edit. For logins and for a proxy, see chat/server.mjs.
 */

import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";
import { build } from "rolldown";
import { join } from "../../../src/index.ts"; // In your program: "conclave".
import { document } from "./document.mjs";

const pathOf = (file) => fileURLToPath(new URL(`page/${file}`, import.meta.url));
const { output } = await build({ input: pathOf("main.mjs"), write: false }); // Any bundler works, such as Vite.
const FILES = new Map([
  ["/", ["text/html", readFileSync(pathOf("index.html"))]],
  ["/style.css", ["text/css", readFileSync(pathOf("style.css"))]],
  ["/main.js", ["text/javascript", output[0].code]],
]);
const GRANT = { allow: { actors: ["document/notes"] }, expiresInMs: 600_000 };

const port = Number(process.env.PORT ?? 7401);
const server = createServer();
const node = await join({ server, actors: [document], oneHost: true, dataDir: process.env.DATA_DIR });

server.on("request", (request, response) => {
  const subject = request.socket.remoteAddress; // Limits apply per subject, so a visitor must not choose it.
  if (request.url === "/token") return response.end(node.client.accessToken({ ...GRANT, subject }));
  const [type, content] = FILES.get(request.url.split("?")[0]) ?? [];
  if (content === undefined) return response.writeHead(404).end("Not found.");
  response.writeHead(200, { "content-type": type }).end(content);
});
server.listen(port, "127.0.0.1", () => console.log(`Open http://127.0.0.1:${port} in two windows.`));
process.on("SIGTERM", () => server.close(() => node.close()).closeAllConnections());
