/** The adapter for Socket.IO. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Server } from "socket.io";
import { io as connectTo } from "socket.io-client";
import * as assert from "uvu/assert";
import { createAdapter } from "../../../src/adapters/socket.io.ts";
import type { Client } from "../../../src/client.ts";
import { Events, eventually } from "../../support/network.ts";
import { type Feature, notSupported } from "../feature.ts";

/** Starts a Socket.IO server with one user, who is in the room `name`. */
async function startSite(client: Client, name: string) {
  const http = createServer();
  const io = new Server(http, { adapter: createAdapter(client, { timeoutMs: 60_000 }) });
  io.on("connection", (socket) => socket.join(name));
  await once(http.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`;
  const user = connectTo(url, { transports: ["websocket"], forceNew: true });
  const received = new Events<string>();
  user.onAny((event) => received.add(event));
  await new Promise<void>((resolve) => user.once("connect", resolve));
  const close = (): Promise<void> => {
    user.disconnect();
    return io.close();
  };
  return { io, received, [Symbol.asyncDispose]: close };
}

export const socketIo: Feature = {
  title: "[Socket.IO](replace-redis.md#socketio)",
  ifMissing: notSupported((client) => createAdapter(client)),
  addTests(test) {
    test(
      "broadcasts and rooms span all servers, also after a change of leader",
      async ([a, b], { killLeader }) => {
        await using red = await startSite(a, "red");
        await using green = await startSite(b, "green");
        for (const { io } of [red, green])
          await eventually("both servers", async () => (await io.of("/").adapter.serverCount()) === 2);
        red.io.to("green").emit("to green");
        red.io.emit("to all");
        assert.equal(await green.received.first(2), ["to green", "to all"]);
        assert.equal(await red.received.first(1), ["to all"]);
        assert.is((await green.io.fetchSockets()).length, 2);
        await killLeader();
        // Broadcasts are lost until both servers have found the next leader.
        await eventually("a later broadcast", () => {
          green.io.to("red").emit("later");
          return red.received.all.includes("later");
        });
      },
      { isReal: true },
    );
  },
};
