/** The option `server` of `join`, with pages that have real sockets. test/hosts has a browser and a proxy. */

// @heavy
// @own-process: it replaces the global WebSocket, and sets CONCLAVE_SECRET.

import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { createSecureServer } from "node:http2";
import { type AddressInfo, createServer as createTcpServer } from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { WebSocket } from "#ws";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { type BrowserClient, connect as connectBrowser } from "../../src/browser.ts";
import { type ClusterNode, connect, join, type LogEvent } from "../../src/index.ts";
import { CERTIFICATE } from "../support/certificate.ts";
import { codeOf, Events, eventually, statusOf, upgradeFrom } from "../support/network.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { SECRET } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("join: gateway");
const getPostgres = sharedPostgres(test);
const root = mkdtempSync(path.join(os.tmpdir(), "conclave-gateway-"));
test.after(() => rmSync(root, { recursive: true, force: true }));
const createFolder = (): string => mkdtempSync(path.join(root, "d"));

const counter = defineOpenActor({
  name: "counter",
  state: () => ({ count: 0 }),
  methods: { add: ({ state }) => ++state.count },
});
const GRANT = { subject: "ann", id: "ann", allow: { actors: ["counter/ann"], keys: ["public"] }, expiresInMs: 600_000 };

/** The URLs that pages have dialed. */
const dialed: string[] = [];
/** The headers that a proxy adds to the requests of pages. */
const browserHeaders: Record<string, string> = {};
/** Sends the origin of a page from the host that it connects to, as browsers do. */
class BrowserWebSocket extends WebSocket {
  constructor(url: string) {
    super(url, { origin: new URL(url.replace("ws", "http")).origin, headers: browserHeaders, ca: CERTIFICATE.cert });
    this.on("error", () => {}); // Browsers do not throw it.
    dialed.push(url);
  }
}
Object.assign(globalThis, { WebSocket: BrowserWebSocket });

async function openBrowser(url: string, accessToken: string): Promise<BrowserClient> {
  const browser = await connectBrowser({ nodes: [url], accessToken, timeoutMs: 60_000 });
  afterTest(() => void browser.close());
  return browser;
}

interface WebServer {
  readonly node: ClusterNode;
  readonly server: Server;
  readonly url: string;
  readonly port: number;
}

/** Each call acts like a process of its own. The server listens on all addresses, as after `app.listen(3000)`. */
async function startServer(options: object): Promise<WebServer> {
  const server = createServer();
  await once(server.listen(0), "listening");
  afterTest(() => server.close().closeAllConnections());
  Reflect.deleteProperty(globalThis, Symbol.for("conclave.oneHost"));
  const node = await join({ server, actors: [counter], ...options });
  afterTest(() => void node.close());
  server.on("request", (request, response) => node.handleRequest(request, response) || response.writeHead(404).end());
  const { port } = server.address() as AddressInfo;
  return { node, server, port, url: `ws://127.0.0.1:${port}/conclave` };
}

/** Returns the options of three processes. */
const DEPLOYMENTS: Readonly<Record<string, () => Promise<object[]>>> = {
  "on one host": async () => Array(3).fill({ oneHost: true, dataDir: createFolder() }),
  "on fixed hosts": async () => {
    const peers = Object.fromEntries((await freePorts(3)).map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
    return Object.keys(peers).map((id) => ({ id, peers, dataDir: createFolder(), secret: SECRET }));
  },
  "on PostgreSQL": async () => {
    const [{ url }, schema] = [await getPostgres(), `s${Math.floor(Math.random() * 1e9)}`];
    return Array.from({ length: 3 }, () => ({ storage: postgres(url, { schema }), secret: SECRET }));
  },
};

for (const [where, createOptions] of Object.entries(DEPLOYMENTS)) {
  for (const thread of [false, true]) {
    const add = thread || !["on one host", "on fixed hosts"].includes(where) ? test.slow : test;
    add(
      `${where}, a page at any server has the rights of its token, and outlasts the leader${thread ? "'s thread" : ""}`,
      async () => {
        const servers = await Promise.all(
          (await createOptions()).map((options) => startServer({ ...options, thread })),
        );
        await servers[0]?.node.client.put("private", "1", { timeoutMs: 60_000 });
        const leader = servers.find(({ node }) => node.isLeader);
        const own = servers.find((one) => one !== leader);
        assert.ok(leader !== undefined && own !== undefined);
        const token = leader.node.client.accessToken(GRANT);
        for (const [i, { url }] of servers.entries()) {
          const visitor = await openBrowser(url, token);
          assert.is(await visitor.actor<typeof counter>("counter", "ann").add(), i + 1);
          await visitor.close();
        }
        // On one host without CONCLAVE_SECRET, no program has the secret of the gateway.
        if (where !== "on one host") {
          await using program = await connect({ nodes: [own.url], secret: SECRET, timeoutMs: 60_000 });
          assert.is((await program.get("private"))?.value, "1");
        }
        dialed.length = 0;
        const browser = await openBrowser(own.url, token);
        assert.is(await codeOf(browser.get("private")), "FORBIDDEN");
        assert.is(await codeOf((await openBrowser(own.url, "forged")).get("private")), "WRONG_SECRET");
        await leader.node.close();
        assert.is(await browser.actor<typeof counter>("counter", "ann").add(), 4);
        await own.node.client.cluster.revokeSecret("ann", { timeoutMs: 60_000 });
        assert.is(await codeOf((await openBrowser(own.url, token)).get("public")), "SECRET_EXPIRED");
        assert.equal([...new Set(dialed)], [own.url]);
        await Promise.all(servers.map(({ node }) => node.close()));
      },
    );
  }
}

test("on one host, tokens outlast all processes if CONCLAVE_SECRET is set, whichever process has created them", async () => {
  process.env["CONCLAVE_SECRET"] = SECRET;
  afterTest(() => delete process.env["CONCLAVE_SECRET"]);
  const options = { oneHost: true, dataDir: createFolder() };
  const worker = await join(options);
  const script = await connect({ dataDir: options.dataDir });
  const tokens = [worker.client, script].map((client) => client.accessToken(GRANT));
  await Promise.all([script.close(), worker.close()]);
  const { node, url } = await startServer(options);
  for (const [i, token] of tokens.entries())
    assert.is(await (await openBrowser(url, token)).actor<typeof counter>("counter", "ann").add(), i + 1);
  await node.close();
});

test("`authenticate` checks the tokens of pages at the chosen path", async () => {
  const authenticate = async (token: string) => (token === "session" ? { subject: "ann", allow: GRANT.allow } : null);
  const { node, url } = await startServer({ oneHost: true, dataDir: createFolder(), authenticate, path: "/app/live" });
  const own = url.replace("/conclave", "/app/live");
  assert.is(await (await openBrowser(own, "session")).actor<typeof counter>("counter", "ann").add(), 1);
  assert.is(await codeOf((await openBrowser(own, "forged")).get("a")), "WRONG_SECRET");
  await node.close();
});

test("`authenticate` needs a secret, and a program without credentials can't write through `server` over loopback", async () => {
  const authenticate = async () => ({ subject: "ann", allow: GRANT.allow });
  const oneHost = { oneHost: true, dataDir: createFolder() };
  for (const deployment of [
    { ...oneHost, secret: "none" },
    { id: "a", peers: { a: "ws://127.0.0.1:1" }, dataDir: createFolder() },
    { discover: "127.0.0.1:1", host: "127.0.0.1", dataDir: createFolder() },
    { storage: postgres("postgres://127.0.0.1:1/unused") },
  ]) {
    assert.is(await codeOf(startServer({ ...deployment, authenticate })), "SECRET_REQUIRED");
  }
  const { node, url } = await startServer({ ...oneHost, authenticate });
  await using program = await connect({ nodes: [url] });
  assert.is(await codeOf(program.put("a", "1", { timeoutMs: 60_000 })), "SECRET_REQUIRED");
  assert.is(await node.client.get("a"), null);
  await node.close();
});

test("a program can close its server before the node, while a client is connected through that server", async () => {
  const { node, server, url } = await startServer({ oneHost: true, dataDir: createFolder(), secret: SECRET });
  await using program = await connect({ nodes: [url], secret: SECRET, timeoutMs: 60_000 });
  await program.put("a", "1");
  await new Promise((resolve) => server.close(resolve));
  assert.is((await node.client.get("a"))?.value, "1");
  await node.close();
});

test("a page connects to an HTTP/2 server that allows HTTP/1.1", async () => {
  const server = createSecureServer({ ...CERTIFICATE, allowHTTP1: true });
  await once(server.listen(0, "127.0.0.1"), "listening");
  afterTest(() => void server.close());
  Reflect.deleteProperty(globalThis, Symbol.for("conclave.oneHost"));
  await using node = await join({ oneHost: true, dataDir: createFolder(), server, actors: [counter] });
  const url = `wss://localhost:${(server.address() as AddressInfo).port}/conclave`;
  await using browser = await openBrowser(url, node.client.accessToken(GRANT));
  assert.is(await browser.actor<typeof counter>("counter", "ann").add(), 1);
});

test.slow("`insecure` beside a gateway lets the links between nodes neither accept nor use plain text", async () => {
  const [first = {}] = await (DEPLOYMENTS["on fixed hosts"]?.() ?? []);
  const { n0: ownUrl, n1: otherUrl } = Reflect.get(first, "peers");
  /** The first chunk of each connection that the node opens to another member. */
  const firstChunks = new Events<string>();
  const other = createTcpServer((socket) => {
    socket.on("error", () => {});
    socket.once("data", (chunk) => {
      firstChunks.add(String(chunk));
      socket.end("HTTP/1.1 400 Bad Request\r\n\r\n");
    });
  });
  afterTest(() => void other.close());
  await once(other.listen(Number(new URL(otherUrl).port), "127.0.0.1"), "listening");
  const { node } = await startServer({ ...first, insecure: true });
  for (const chunk of await firstChunks.first(6)) assert.not.match(chunk, /upgrade: websocket/i);
  assert.is(await statusOf(Number(new URL(ownUrl).port), upgradeFrom()), 426);
  await node.close();
});

test("behind a trusted proxy, the log of the gateway names the address of the visitor", async () => {
  const events = new Events<LogEvent>();
  const onEvent = (event: LogEvent): void => events.add(event);
  const { node, url } = await startServer({
    oneHost: true,
    dataDir: createFolder(),
    proxies: ["127.0.0.0/8"],
    onEvent,
  });
  browserHeaders["x-forwarded-for"] = "198.51.100.1, 192.0.2.7, 127.0.0.9";
  afterTest(() => delete browserHeaders["x-forwarded-for"]);
  assert.is(await codeOf((await openBrowser(url, node.client.accessToken(GRANT))).get("private")), "FORBIDDEN");
  const denied = await events.when("the denial", ({ type }) => type === "access-denied");
  assert.is(denied.type === "access-denied" && denied.remoteAddress, "192.0.2.7");
  assert.match(`${denied.level}: ${denied.message}`, /^warn: access denied to .* at 192\.0\.2\.7/);
  assert.is(await codeOf((await openBrowser(url, "forged")).get("private")), "WRONG_SECRET");
  const rejected = await events.when("the rejection", ({ type }) => type === "link-rejected");
  assert.match(rejected.type === "link-rejected" ? rejected.peer : "", / at 192\.0\.2\.7$/);
  await node.close();
});

test("calls of join with the same server share a gateway, which ends with the last of them", async () => {
  const options = { oneHost: true, dataDir: createFolder() };
  const { node, server, url } = await startServer(options);
  const [second, withoutServer] = [await join({ ...options, server }), await join(options)];
  await node.close();
  assert.is(
    await (await openBrowser(url, second.client.accessToken(GRANT))).actor<typeof counter>("counter", "ann").add(),
    1,
  );
  await second.close();
  assert.is(server.listenerCount("upgrade"), 0);
  await withoutServer.close();
});

test("a gateway serves health checks, is not ready without a leader, and leaves other requests to the program", async () => {
  const [first = {}, ...others] = await (DEPLOYMENTS["on fixed hosts"]?.() ?? []);
  const { node, port } = await startServer(first);
  const statusAt = async (name: string): Promise<number> => {
    const response = await fetch(`http://127.0.0.1:${port}/conclave/${name}`);
    await response.text();
    return response.status;
  };
  assert.equal(await Promise.all(["livez", "readyz", "metrics"].map(statusAt)), [200, 503, 404]);
  const servers = await Promise.all(others.map((options) => startServer(options)));
  await eventually("the readiness", async () => (await statusAt("readyz")) === 200);
  await Promise.all([node, ...servers.map((one) => one.node)].map((one) => one.close()));
});

test.slow("a page reaches the cluster through a process whose own node has failed", async () => {
  const all = await (DEPLOYMENTS["on fixed hosts"]?.() ?? []);
  const servers = await Promise.all(all.map((options) => startServer({ ...options, onEvent: () => {} })));
  const [own, other] = servers;
  assert.ok(own !== undefined && other !== undefined);
  await eventually("three voters", () => servers.every(({ node }) => /leader|follower/.test(node.status().role)));
  const { stopped } = own.node;
  renameSync(Reflect.get(all[0] ?? {}, "dataDir"), path.join(root, "moved"));
  await other.node.client.put("a", "1", { timeoutMs: 60_000 });
  await stopped;
  const browser = await openBrowser(own.url, other.node.client.accessToken({ ...GRANT, allow: { keys: ["a"] } }));
  assert.is((await browser.get("a"))?.value, "1");
  await Promise.all(servers.map(({ node }) => node.close()));
});

for (const thread of [false, true]) {
  const add = thread ? test.slow : test;
  add(
    `a gateway that knows a leader is not ready while its node${thread ? " in a thread" : ""} is not ready`,
    async () => {
      const [first = {}, second = {}, third = {}] = await (DEPLOYMENTS["on fixed hosts"]?.() ?? []);
      const others = await Promise.all([second, third].map((options) => startServer(options)));
      const { node, port } = await startServer({ ...first, thread });
      const readReadiness = async (): Promise<string> =>
        (await fetch(`http://127.0.0.1:${port}/conclave/readyz`)).text();
      await eventually("the readiness", async () => (await readReadiness()) === "ok\n");
      const { stopped } = node;
      await others[0]?.node.client.cluster.change([{ type: "remove", id: node.id }], { timeoutMs: 60_000 });
      await stopped;
      await node.client.put("a", "1", { timeoutMs: 60_000 });
      assert.is(await readReadiness(), "not ready: it has stopped with REMOVED\n");
      await Promise.all([node, ...others.map((one) => one.node)].map((one) => one.close()));
    },
  );
}

test("a page of the same host or of a listed origin can connect, and the server warns about other origins", async () => {
  const warnings = collectWarningsStartingWith("A page of the origin");
  const allowedOrigins = ["http://localhost:5173"];
  const { node, url } = await startServer({ oneHost: true, dataDir: createFolder(), allowedOrigins });
  const canConnect = (origin: string, headers: Record<string, string>): Promise<boolean> =>
    new Promise((resolve) => {
      const socket = new WebSocket(url, { origin, headers });
      socket
        .on("error", () => resolve(false))
        .once("open", () => {
          resolve(true);
          socket.terminate();
        });
    });
  for (const [origin, headers, isAllowed] of [
    ["https://shop.test", { host: "shop.test" }, true],
    ["https://shop.test", { host: "SHOP.test:443" }, true],
    ["https://shop.test:8443", { host: "shop.test" }, true],
    ["http://[::1]:3000", { host: "[::1]:3000" }, true],
    ["https://shop.test", { host: "upstream", "x-forwarded-host": "shop.test, inner.test" }, true],
    ["http://localhost:5173", { host: "localhost:3000" }, true],
    ["http://localhost:5174", { host: "localhost:3000" }, false],
    ["https://shop.test.evil.test", { host: "shop.test" }, false],
    ["null", { host: "null" }, false],
  ] as const) {
    assert.is(await canConnect(origin, headers), isAllowed, origin);
  }
  assert.is(warnings.length, 3);
  assert.match(warnings[0] ?? "", /http:\/\/localhost:5174 was rejected at the host localhost:3000.*`allowedOrigins`/);
  await node.close();
});

test.run();
