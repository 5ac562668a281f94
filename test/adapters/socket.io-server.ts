/**
 * A Socket.IO server in a process of its own, which a test kills: `node socket.io-server.ts URL`. It acknowledges no
 * events.
 */

import { Server } from "socket.io";
import { createAdapter } from "../../src/adapters/socket.io.ts";
import { connect } from "../../src/client.ts";

const client = await connect({ nodes: process.argv.slice(2) });
const io = new Server({ adapter: createAdapter(client) });
io.on("request", () => console.log("received the request"));
await io.of("/").adapter.serverCount();
console.log("ready");
