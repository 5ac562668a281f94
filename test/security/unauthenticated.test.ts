/** Processes without a secret that open connections, and then send nothing or almost nothing. */

// @heavy @alone
// @own-process: it measures the memory.

import * as net from "node:net";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import type { NodeEvent } from "../../src/index.ts";
import { network } from "../../src/os/network/network.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { LinkKind } from "../../src/transport/link/frame.ts";
import { closed, connect as connectRaw, Events, eventually, serve } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { frame, helloMessage, helloOf } from "../support/peers.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: unauthenticated clients");

test("a connection that sends its request too slowly is closed, also if it uses TLS", async () => {
  const security = createSecurity({ secret: SECRET }, standardClock);
  const server = await serve({ upgradeTimeoutMs: 300, ...(security === undefined ? {} : { security }) });
  const socket = tls.connect({ port: server.listener.port, host: "127.0.0.1", rejectUnauthorized: false });
  socket.write("GET / HTTP/1.1\r\nX: ");
  const timer = setInterval(() => socket.write("x"), 50);
  await new Promise<void>(
    (resolve) =>
      void socket
        .on("error", () => {})
        .on("data", () => {})
        .once("close", resolve),
  );
  clearInterval(timer);
  await server.listener.close();
});

test("processes without a secret can't fill the log of a node", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, peers }) => {
    const events: NodeEvent[] = [];
    await start("n1", { insecure: true, onEvent: (event) => void events.push(event) });
    for (let i = 0; i < 200; i++) {
      const end = connectRaw(network, peers["n1"] ?? "");
      await end.events.when("the opening");
      const hello = helloOf(`invented-${i}`, { cluster: "conclave" });
      end.socket.send(i % 2 === 0 ? Uint8Array.of(1) : helloMessage(hello));
      if (i % 2 === 1) await end.events.when("the node's hello", ({ type }) => type === "message");
      end.socket.send(frame(LinkKind.proof));
      await closed(end);
    }
    const reports = events.filter(({ type }) => type === "protocol-error" || type === "link-rejected");
    assert.is(reports.length, 100);
  }));

test("a process without a secret can't make its name look like an address in the log, nor hide its address", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, peers }) => {
    const events = new Events<NodeEvent>();
    await start("n1", { insecure: true, onEvent: (event) => events.add(event) });
    const end = connectRaw(network, peers["n1"] ?? "");
    await end.events.when("the opening");
    end.socket.send(helloMessage(helloOf("ann at 192.0.2.1", { cluster: "other", url: "ws://n2:7101" })));
    const event = await events.when("the rejection", ({ type }) => type === "link-rejected");
    assert.is(event.type === "link-rejected" && event.peer, "ann_at_192.0.2.1 at 127.0.0.1");
  }));

/** Opens connections again and again, so that there are always as many as the nodes allow. */
function flood(ports: readonly number[], count: number): () => void {
  const sockets = new Set<net.Socket>();
  let isOver = false;
  const open = (i: number): void => {
    if (isOver) return;
    const target = { port: ports[i % ports.length] ?? 0, host: "127.0.0.1" };
    const isSilent = i % 10 !== 0;
    const socket = isSilent ? net.connect(target) : tls.connect({ ...target, rejectUnauthorized: false });
    sockets.add(socket);
    socket
      .on("error", () => {})
      .once("close", () => {
        sockets.delete(socket);
        if (!isOver) setTimeout(open, 1_000, i);
      });
  };
  for (let i = 0; i < count; i++) setTimeout(open, i / 4, i);
  return () => {
    isOver = true;
    for (const socket of sockets) socket.destroy();
  };
}

test.slow(
  "a cluster serves its clients, and members reconnect, while thousands of connections stay silent",
  () =>
    withNodes({ nodes: 3, secret: SECRET }, async ({ start, connect, nodes, peers }) => {
      const [first] = await Promise.all(Object.keys(peers).map((id) => start(id)));
      const client = await connect({ secret: secretFor({ right: "write" }), timeoutMs: 60_000 });
      await client.put("a", "0");
      const before = process.memoryUsage().rss;
      const stop = flood(
        Object.values(peers).map((url) => Number(new URL(url).port)),
        5_000,
      );
      try {
        for (let i = 0; i < 300; i++) await client.put("a", `${i}`);
        await nodes.get("n3")?.close();
        await start("n3");
        await eventually("the link to the restarted node", () => first?.status().links["n3"] === true);
        const other = await connect({ secret: secretFor({ right: "read" }), timeoutMs: 60_000 });
        assert.is((await other.get("a"))?.value, "299");
        const grownMiB = (process.memoryUsage().rss - before) / 2 ** 20;
        assert.ok(grownMiB < 500, `the process has grown by ${grownMiB.toFixed()} MiB`);
      } finally {
        stop();
      }
    }),
  { timeoutMs: 240_000 },
);

test.run();
