/**
 * A chat with logins and private rooms, on port 7301: `npm run chat`
 * Start it again with another PORT, and both servers show the same rooms. The data is in DATA_DIR, or in .conclave.
 *
 * The server checks passwords and creates access tokens, in routes.mjs. With a token, a page calls the actors in room.mjs
 * and user.mjs directly. Read room.mjs first, and then page/room.mjs.
 *
 * Behind a proxy with TLS, set PROXIES to the IP address of the proxy, and HOST to an address that the proxy can reach.
 * For several hosts, replace only `oneHost` and `dataDir`: see src/guides/how-to/run-behind-a-load-balancer.md.
 */

import { createServer } from "node:http";
import { join } from "../../../src/index.ts"; // In your program: "conclave".
import { room } from "./room.mjs";
import { respond } from "./routes.mjs";
import { user } from "./user.mjs";

const { PORT = "7301", HOST = "127.0.0.1", PROXIES, DATA_DIR } = process.env;
const proxies = PROXIES?.split(",") ?? [];
const server = createServer();
const node = await join({ server, proxies, actors: [room, user], oneHost: true, dataDir: DATA_DIR });

server.on("request", async (request, response) => {
  if (node.handleRequest(request, response)) return;
  const [status, body, headers] = await respond(request, node.client, proxies).catch((error) => {
    console.error(error);
    return [500, "The server has failed."];
  });
  response.writeHead(status, { "content-type": "text/plain", ...headers }).end(body);
});
server.listen(Number(PORT), HOST, () => {
  // A browser has separate cookies for the two names.
  console.log(`Open http://127.0.0.1:${PORT} as one user, and http://localhost:${PORT} as another user.`);
});

process.on("SIGTERM", () => {
  // The server closes first, because its requests in progress need the node.
  server.close(() => node.close().then(() => process.exit()));
  setTimeout(() => server.closeAllConnections(), 5_000); // Browsers open connections in advance, and leave them unused.
});
