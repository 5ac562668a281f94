/**
 * A Socket.IO server in a process of its own, which a test kills or blocks: `node socket.io-server.ts URL`. It does not
 * acknowledge the event "request".
 */

import { Server } from "socket.io";
import { createAdapter } from "../../src/adapters/socket.io.ts";
import { connect } from "../../src/client.ts";

const client = await connect({ nodes: process.argv.slice(2) });
const io = new Server({ adapter: createAdapter(client) });
io.on("request", () => console.log("received the request"));
let receivedLength = 0;
io.on("text", (text: string) => (receivedLength += text.length));
io.on("length", (callback) => callback(receivedLength));
io.on("block", (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms));
await io.of("/").adapter.serverCount();
console.log("ready");
