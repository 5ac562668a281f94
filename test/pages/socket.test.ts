/** Pages over real sockets, at servers that belong to the program. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import * as assert from "uvu/assert";
import { WebSocketServer } from "ws";
import { connect } from "../../src/browser.ts";
import { createGateway, createSecret } from "../../src/index.ts";
import { acceptOn } from "../../src/platform/runtime/network/shared-server.ts";
import { deriveSecret, parseSecret } from "../../src/platform/security/secret.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../platform/runtime/code-of.ts";
import { suite } from "../support/suite.ts";

const test = suite("pages: sockets");

async function listen() {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const nodes = [`http://127.0.0.1:${(server.address() as AddressInfo).port}/conclave`];
  return { server, nodes, [Symbol.dispose]: () => void server.close() };
}

test("a server with a derived secret serves the tokens of that secret, and those that `authenticate` accepts", async () => {
  const secret = createSecret();
  await using cluster = await testCluster({ nodes: 1, secret });
  using web = await listen();
  const client = await cluster.connect({ secret: deriveSecret(parseSecret(secret), { right: "read", allow: "all" }) });
  const grant = { allow: { keys: ["news"] }, expiresInMs: 60_000 };
  const authenticate = async (token: string) => (token === "session" ? { subject: "ann", allow: grant.allow } : null);
  await using gateway = await createGateway(client, { authenticate });
  new WebSocketServer({ server: web.server }).on("connection", gateway.accept);
  await cluster.client.put("news", "x".repeat(100_000));
  const outcomes: unknown[] = [];
  for (const accessToken of [client.accessToken(grant), "session", cluster.client.accessToken(grant), "other"]) {
    await using page = await connect({ nodes: web.nodes, accessToken });
    outcomes.push(
      await page.get("news").then(
        (entry) => entry?.value.length,
        ({ code }) => code,
      ),
    );
  }
  assert.equal(outcomes, [100_000, 100_000, "WRONG_SECRET", "WRONG_SECRET"]);
});

test("a gateway accepts the socket that Hono wraps", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret() });
  using web = await listen();
  await using gateway = await createGateway(cluster.client);
  new WebSocketServer({ server: web.server }).on("connection", (raw) => {
    const wrapper = { raw, send() {}, close() {} };
    gateway.accept(wrapper);
  });
  const accessToken = cluster.client.accessToken({ allow: { keys: ["news"] }, expiresInMs: 60_000 });
  await using page = await connect({ nodes: web.nodes, accessToken });
  assert.is(await page.get("news"), null);
});

test("createGateway needs a client with a secret", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  assert.is(await codeOf(createGateway(cluster.client)), "SECRET_REQUIRED");
  assert.is(await codeOf(createGateway(cluster as never)), "INVALID_ARGUMENT");
});

for (const method of ["end", "destroy"] as const) {
  test(`the server warns if a framework calls \`${method}\` on the socket of a page`, async () => {
    using web = await listen();
    const path = `/${method}`;
    const network = acceptOn(web.server, path, { maxMessageBytes: 1_000, accept: () => {} });
    const options = { host: "", port: 0, allowedOrigins: [], maxConnections: 1, maxMessageBytes: 1_000 };
    const listener = await network.listen(options, () => {});
    web.server.on("upgrade", (_request, socket) => setImmediate(() => socket[method]()));
    const warned = once(process, "warning");
    await using _page = await connect({
      nodes: web.nodes.map((url) => url.replace("/conclave", path)),
      accessToken: "token",
    });
    assert.match((await warned)[0].message, `can't accept connections at ${path}. Another listener`);
    await listener.close();
  });
}

test.run();
