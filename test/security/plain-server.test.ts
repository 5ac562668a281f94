/** Processes with a secret that connect to an HTTP server without TLS on their own host. */

import { once } from "node:events";
import { createServer } from "node:http";
import * as net from "node:net";
import * as assert from "uvu/assert";
import { type ConnectOptions, createSecret, type FixedHostsOptions } from "../../src/index.ts";
import { eventually, serve, statusOf } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { codeAfterRejection, SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("security: servers without TLS");

const DERIVED = secretFor({ right: "read" });
const CREDENTIALS: Readonly<Record<string, ConnectOptions>> = {
  "the secret of the cluster": { secret: SECRET },
  "a derived secret": { secret: DERIVED },
};

async function listenOn(server: net.Server): Promise<number> {
  afterTest(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as net.AddressInfo).port;
}

async function startOnServer({ start }: Nodes, options: Partial<FixedHostsOptions> = {}) {
  const server = createServer();
  const port = await listenOn(server);
  const { client } = await start("n1", { server, ...options });
  return { client, port };
}

for (const [name, credentials] of Object.entries(CREDENTIALS)) {
  test(`a client with ${name} opens no WebSocket to another process on the port of its node`, () =>
    withNodes({ nodes: 1, secret: SECRET }, async ({ connect }) => {
      let count = 0;
      const { url, listener } = await serve({}, (socket) => {
        count++;
        socket.terminate();
      });
      afterTest(() => void listener.close());
      const client = await connect({ nodes: [url], ...credentials });
      await new Promise((resolve) => client.on("link-failed", resolve));
      assert.is(count, 0);
    }));
}

test("a process that relays connections to a shared server sees neither secrets nor data", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client, port } = await startOnServer(cluster);
    const value = "salaries".repeat(100_000);
    await client.put("a", value);
    let seen = "";
    let openCount = 0;
    const pass = (from: net.Socket, to: net.Socket): void => {
      openCount++;
      from.on("data", (chunk) => (seen += chunk.toString("latin1"))).pipe(to);
      from
        .on("error", () => {})
        .once("close", () => {
          openCount--;
          to.destroy();
        });
    };
    const relay = net.createServer((near) => {
      const far = net.connect(port, "127.0.0.1");
      pass(near, far);
      pass(far, near);
    });
    const nodes = [`ws://127.0.0.1:${await listenOn(relay)}/conclave`];
    for (const credentials of Object.values(CREDENTIALS)) {
      const remote = await cluster.connect({ nodes, ...credentials });
      assert.ok((await remote.get("a"))?.value === value);
      await remote.close();
    }
    assert.match(seen, "101 Switching");
    for (const text of [DERIVED, "salaries", "statement"]) assert.not(seen.includes(text), text);
    await eventually("the end of all connections", () => openCount === 0);
  }));

test("a client gets WRONG_SECRET from a gateway that has another secret", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { port } = await startOnServer(cluster, { secret: createSecret() });
    const client = await cluster.connect({ nodes: [`ws://127.0.0.1:${port}/conclave`], secret: SECRET });
    assert.is(await codeAfterRejection(client), "WRONG_SECRET");
  }));

test("an upgrade to TLS does not hide a proxy from a node that also accepts processes without a secret", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, peers }) => {
    await start("n1", { secret: [SECRET, "none"] });
    const port = Number(new URL(peers["n1"] ?? "").port);
    const upgrade = { connection: "Upgrade", upgrade: "TLS/1.3" };
    assert.is(await statusOf(port, upgrade), 101);
    assert.is(await statusOf(port, { ...upgrade, "x-forwarded-for": "192.0.2.1" }), 403);
  }));

test.run();
