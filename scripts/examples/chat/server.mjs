/**
 * A chat with logins and private rooms, on port 7301: `npm run build && node scripts/examples/chat/server.mjs`
 * The server checks passwords and creates access tokens. With a token, a page calls the actors in actors.mjs directly.
 * On the internet, use an HTTPS server, "https" and "wss" in the URLs, a fixed CONCLAVE_SECRET, and a persistent
 * `dataDir`.
 */

import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import * as os from "node:os";
import * as path from "node:path";
import { createSecret, join } from "../../../src/index.ts"; // In your program: "conclave".
import { room, user } from "./actors.mjs";
import { answer } from "./routes.mjs";

const port = Number(process.env["PORT"] ?? 7301);
const origin = `http://127.0.0.1:${port}`;
const nodes = [{ id: "a", url: `ws://127.0.0.1:${port}/cluster` }];
const config = { cluster: "chat", nodes, allowedOrigins: [origin] };
const secret = process.env["CONCLAVE_SECRET"] ?? createSecret();
const dataDir = mkdtempSync(path.join(os.tmpdir(), "chat-"));
const server = createServer();
const node = await join({ id: "a", config, secret, dataDir, actors: [room, user], server });

server.on("request", async (request, response) => {
  if (node.handleRequest(request, response)) return;
  const [status, body, headers] = await answer(request, node.client, origin).catch((error) => {
    console.error(error);
    return [500, "The server has failed."];
  });
  response.writeHead(status, { "content-type": "text/plain", ...headers }).end(body);
});
server.listen(port, "127.0.0.1", () => console.log(origin));
process.once("SIGTERM", async () => {
  await node.close();
  server.close().closeAllConnections();
  rmSync(dataDir, { recursive: true });
});
