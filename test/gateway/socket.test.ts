/** Pages over real sockets, at servers that belong to the program. */

// @heavy

import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { type AddressInfo, connect as connectTcp, type NetConnectOpts, type Socket } from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { connect } from "../../src/browser.ts";
import { type Client, connect as connectProgram, createGateway, type GatewayOptions, join } from "../../src/index.ts";
import { acceptOn } from "../../src/os/network/shared-server.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../os/code-of.ts";
import { upgradeFrom } from "../support/network.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("gateway: sockets");

const GRANT = { allow: { keys: ["news"] }, expiresInMs: 600_000 };

async function listen() {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const nodes = [`http://127.0.0.1:${port}/conclave`];
  return { server, nodes, address: { host: "127.0.0.1", port }, [Symbol.dispose]: () => void server.close() };
}

function createFolder(): string {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-sockets-"));
  afterTest(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Returns a client with a secret, which reaches no cluster. */
const createClient = (): Promise<Client> => connectProgram({ nodes: ["ws://127.0.0.1:1"], secret: SECRET });

/** Requests a WebSocket as a page does, and sends no token. */
async function upgrade(address: NetConnectOpts, origin?: string) {
  const socket: Socket = connectTcp(address).on("error", () => {});
  afterTest(() => void socket.destroy());
  const ended = new Promise((resolve) => socket.once("close", resolve));
  const headers = Object.entries({ host: "localhost", ...upgradeFrom(origin) }).map((entry) => entry.join(": "));
  socket.write(["GET /conclave HTTP/1.1", ...headers, "", ""].join("\r\n"));
  const [response] = await once(socket, "data");
  return { socket: socket.resume(), ended, status: Number(String(response).split(" ")[1]) };
}

test("a server with a derived secret serves the tokens of that secret, and those that `authenticate` accepts", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: SECRET });
  using web = await listen();
  const client = await cluster.connect({ secret: secretFor({ right: "read" }) });
  const authenticate = async (token: string) => (token === "session" ? { subject: "ann", allow: GRANT.allow } : null);
  await using _gateway = await createGateway(client, { server: web.server, authenticate });
  await cluster.client.put("news", "x".repeat(100_000));
  const outcomes: unknown[] = [];
  for (const accessToken of [client.accessToken(GRANT), "session", cluster.client.accessToken(GRANT), "other"]) {
    await using browser = await connect({ nodes: web.nodes, accessToken });
    outcomes.push(
      await browser.get("news").then(
        (entry) => (entry?.value as string | undefined)?.length,
        ({ code }) => code,
      ),
    );
  }
  assert.equal(outcomes, [100_000, 100_000, "WRONG_SECRET", "WRONG_SECRET"]);
});

test("createGateway needs a client with a secret, also with `authenticate`", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const options = { server: createServer(), authenticate: async () => null };
  assert.is(await codeOf(createGateway(cluster.client, options)), "SECRET_REQUIRED");
  assert.is(await codeOf(createGateway(cluster as never, options)), "INVALID_ARGUMENT");
  assert.is(options.server.listenerCount("upgrade"), 0);
});

test("createGateway names itself and the remedy if an option is wrong", async () => {
  await using client = await createClient();
  const server = createServer();
  for (const [options, expected] of [
    [undefined, /"server" of createGateway must be a server of node:http/],
    [{}, /"server" of createGateway must be a server of node:http/],
    [{ server: { addr: {}, shutdown() {} } }, /In place of Deno.serve or Bun.serve, .*@hono\/node-server/],
    [{ server, path: "live" }, /"path" of createGateway must look like/],
    [{ server, allowedOrigins: ["*"] }, /"allowedOrigins\[0\]" of createGateway must be an origin/],
    [{ server, proxies: ["nginx"] }, /`proxies` must be a list of IP addresses/],
  ] as const) {
    const error = await createGateway(client, options as GatewayOptions).catch((reason) => reason);
    assert.match(String(error), expected);
    assert.is(error.code, "INVALID_ARGUMENT");
  }
});

test("on one host, a gateway frees its path when it or its client is closed, and a path has one gateway", async () => {
  using web = await listen();
  const { server } = web;
  await using node = await join({ oneHost: true, dataDir: createFolder() });
  const first = await createGateway(node.client, { server });
  assert.is(await codeOf(createGateway(node.client, { server })), "ADDRESS_IN_USE");
  const visitor = await upgrade(web.address);
  await Promise.all([first.close(), visitor.ended]);
  const second = await createGateway(node.client, { server });
  await first.close();
  await using browser = await connect({ nodes: web.nodes, accessToken: node.client.accessToken(GRANT) });
  assert.equal([await browser.get("news"), second.isReady], [null, true]);
  await node.client.close();
  assert.is(server.listenerCount("upgrade"), 0);
  await second.close();
});

test("a program can close its server before the gateway, while a page is connected", async () => {
  using web = await listen();
  await using client = await createClient();
  await using _gateway = await createGateway(client, { server: web.server });
  const { ended } = await upgrade(web.address);
  await Promise.all([ended, new Promise((resolve) => web.server.close(resolve))]);
});

test("a program that connects to createGateway learns that the server serves only pages", async () => {
  using web = await listen();
  await using client = await createClient();
  await using _gateway = await createGateway(client, { server: web.server });
  const nodes = web.nodes.map((url) => url.replace("http", "ws"));
  for (const options of [{}, { secret: SECRET }, { secret: SECRET, insecure: true }]) {
    await using program = await connectProgram({ nodes, ...options });
    await new Promise((resolve) => program.on("link-failed", resolve));
    const error = await program.put("a", "1", { timeoutMs: 1 }).catch((reason) => reason);
    assert.match(String(error), /serves only pages .* Connect to a node/, String(error));
  }
});

type Entrance = (options: GatewayOptions & { readonly server: Server }) => Promise<AsyncDisposable>;

const ENTRANCES: Readonly<Record<string, Entrance>> = {
  join: (options) => join({ oneHost: true, dataDir: createFolder(), ...options }),
  createGateway: async (options) => {
    const client = await createClient();
    await createGateway(client, options);
    return client;
  },
};

/** Returns the header of a frame whose mask is zero. @param first the flag for the last fragment (0x80), and the opcode */
function headerOf(first: number, bytes: number): Buffer {
  const header = Buffer.from([first, 0x80 | 127, ...new Uint8Array(12)]);
  header.writeUInt32BE(bytes, 6);
  return header;
}

const FRAGMENT = Buffer.concat([headerOf(0, 1_000), Buffer.alloc(1_000)]);
/** Each is a little beyond a limit, and far below the limits of a link. None of them completes a message. */
const ATTACKS: Readonly<Record<string, Buffer>> = {
  "an endless message": Buffer.concat([headerOf(2, 0), ...Array(20).fill(FRAGMENT)]),
  "an oversized frame": headerOf(0x82, 20_000),
  "endless empty fragments": Buffer.concat([headerOf(2, 0), ...Array(300).fill(headerOf(0, 0))]),
};

for (const [name, start] of Object.entries(ENTRANCES)) {
  test(`${name} closes a connection without a token that sends an endless message or an oversized frame`, async () => {
    using web = await listen();
    await using _entrance = await start({ server: web.server });
    for (const [attack, bytes] of Object.entries(ATTACKS)) {
      const { socket, ended } = await upgrade(web.address);
      // Unlike the time limit for a token, the limits of the input send a closing frame first.
      const first = Promise.race([once(socket, "data").then(([data]) => data[0]), ended]);
      socket.write(bytes);
      assert.is(await first, 0x88, attack);
      await ended;
    }
  });

  test.slow(`${name} closes the oldest connection without a token when there are more than 1,000`, async () => {
    using web = await listen();
    await using _entrance = await start({ server: web.server });
    const [oldest, second] = [await upgrade(web.address), await upgrade(web.address)];
    for (let i = 0; i < 999; i++) await upgrade(web.address);
    await oldest.ended;
    assert.not(second.socket.destroyed);
  });

  test(`${name} accepts only allowed origins, and plain text only from its host, \`proxies\` or with \`insecure\``, async () => {
    collectWarningsStartingWith("A page");
    for (const [options, statuses] of [
      [{}, [403, 426]],
      [{ allowedOrigins: ["https://app.test"], proxies: ["192.0.2.1"] }, [101, 101]],
      [{ insecure: true }, [403, 101]],
    ] as const) {
      using web = await listen();
      await using _entrance = await start({ server: web.server, ...options });
      assert.is((await upgrade(web.address, "http://localhost")).status, 101);
      assert.is((await upgrade(web.address, "https://app.test")).status, statuses[0]);
      web.server.prependListener("upgrade", ({ socket }) =>
        Object.defineProperty(socket, "remoteAddress", { value: "192.0.2.1" }),
      );
      assert.is((await upgrade(web.address)).status, statuses[1]);
    }
  });
}

for (const method of ["end", "destroy"] as const) {
  test(`the server warns if a framework calls \`${method}\` on the socket of a page`, async () => {
    using web = await listen();
    const at = `/${method}`;
    const network = acceptOn(web.server, at, { maxMessageBytes: 1_000, accept: () => {} });
    const options = { host: "", port: 0, allowedOrigins: [], maxConnections: 1, maxMessageBytes: 1_000 };
    const listener = await network.listen(options, () => {});
    web.server.on("upgrade", (_request, socket) => setImmediate(() => socket[method]()));
    const warned = once(process, "warning");
    await using _browser = await connect({
      nodes: web.nodes.map((url) => url.replace("/conclave", at)),
      accessToken: "token",
    });
    assert.match((await warned)[0].message, `can't accept connections at ${at}. Another listener`);
    await listener.close();
  });
}

test.run();
