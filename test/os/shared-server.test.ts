/** Gateways that share the HTTP server of a program with its own WebSockets and requests. */

import { once } from "node:events";
import { createServer, type Server, ServerResponse } from "node:http";
import * as http2 from "node:http2";
import * as https from "node:https";
import * as net from "node:net";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { WebSocketServer } from "ws";
import type { Listener, ListenOptions } from "../../src/base/environment.ts";
import { network } from "../../src/os/network/network.ts";
import { acceptOn, type SharedNetwork } from "../../src/os/network/shared-server.ts";
import { createServerCertificate } from "../../src/security/certificate.ts";
import { createSecret, parseSecret } from "../../src/security/secret.ts";
import {
  closed,
  codeOf,
  connect,
  type End,
  Events,
  handlersFor,
  LISTEN,
  message,
  NO_BROWSERS,
  type SocketEvent,
  uncaught,
} from "../support/network.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("os: shared server");
const servers: Server[] = [];
test.after(() => {
  for (const server of servers) {
    server.closeAllConnections();
    server.close();
  }
});

async function listening(server: Server): Promise<number> {
  servers.push(server);
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  if (typeof address !== "object" || address === null) throw new Error("no port");
  return address.port;
}

interface Gateway {
  readonly listener: Listener;
  readonly accepted: Events<End>;
  readonly handleRequest: SharedNetwork["handleRequest"];
}

/** Attaches a gateway to the server of a program. */
async function attach(server: Server, path = "/conclave", handlers: ListenOptions["handlers"] = {}): Promise<Gateway> {
  const accepted = new Events<End>();
  const { listen, handleRequest } = acceptOn(server, path, NO_BROWSERS);
  const listener = await listen({ ...LISTEN, handlers }, (socket) => {
    const events = new Events<SocketEvent>();
    socket.handle(handlersFor(events));
    accepted.add({ socket, events });
  });
  return { listener, accepted, handleRequest };
}

const isOpen = ({ type }: SocketEvent): boolean => type === "open";

async function open(url: string): Promise<End> {
  const end = connect(network, url);
  await end.events.when("the opening", isOpen);
  return end;
}

/** Sends a request as text. Returns everything that is received until the connection closes. */
async function respondTo(port: number, request: readonly string[]): Promise<string> {
  const socket = net.connect(port, "127.0.0.1");
  socket.write(`${[...request, "Host: localhost"].join("\r\n")}\r\n\r\n`);
  let response = "";
  for await (const bytes of socket) response += String(bytes);
  return response;
}

const UPGRADE = [
  "Connection: Upgrade",
  "Upgrade: websocket",
  "Sec-WebSocket-Version: 13",
  "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
];

/** Lets the program handle each request that the gateway does not take. */
const passRequests = (server: Server, { handleRequest }: Gateway): Server =>
  server.on("request", (request, response) => handleRequest(request, response) || response.end("program"));

for (const isFirst of [true, false]) {
  const order = `${isFirst ? "before" : "after"} the gateway`;

  test(`a gateway works beside a WebSocketServer whose listener was added ${order}`, async () => {
    const server = createServer();
    const port = await listening(server);
    const chat = new WebSocketServer({ noServer: true });
    const addChat = (): Server =>
      server.on("upgrade", (request, socket, head) => {
        if (request.url === "/chat") chat.handleUpgrade(request, socket, head, () => {});
      });
    if (isFirst) addChat();
    const gateway = await attach(server);
    if (!isFirst) addChat();
    const ends = [await open(`ws://127.0.0.1:${port}/conclave`), await open(`ws://127.0.0.1:${port}/chat`)];
    assert.equal([gateway.accepted.all.length, chat.clients.size], [1, 1]);
    for (const socket of chat.clients) socket.terminate();
    await gateway.listener.close();
    for (const end of ends) await closed(end);
  });

  test(`a gateway warns of a listener that was added ${order}, and responds at the gateway's path`, async () => {
    const server = createServer();
    const port = await listening(server);
    const addGreedy = (): Server => server.on("upgrade", (_request, socket) => socket.write("program"));
    const warnings = new Events<string>();
    const onWarning = ({ message }: Error): void => warnings.add(message);
    process.on("warning", onWarning);
    afterTest(() => void process.off("warning", onWarning));
    if (isFirst) addGreedy();
    const gateway = await attach(server, `/${isFirst}`);
    if (!isFirst) addGreedy();
    await respondTo(port, [`GET /${isFirst} HTTP/1.1`, ...UPGRADE]);
    await warnings.when("the warning", (text) => text.includes("noServer"));
    assert.equal(gateway.accepted.all, []);
  });
}

test("a connection that is reset right after its request causes no warning", async () => {
  const server = createServer();
  const port = await listening(server);
  const warnings = collectWarningsStartingWith("");
  const gateway = await attach(server, "/reset");
  const upgraded = once(server, "upgrade");
  server.on("upgrade", () => {});
  const socket = net.connect(port, "127.0.0.1").on("error", () => {});
  await once(socket, "connect");
  socket.write(["GET /reset HTTP/1.1", ...UPGRADE, "", ""].join("\r\n"), () => socket.resetAndDestroy());
  await upgraded;
  await open(`ws://127.0.0.1:${port}/reset`);
  await gateway.listener.close();
  assert.equal(warnings, []);
});

test.slow("Socket.IO does not close the connection of a gateway as an unanswered upgrade", async () => {
  const { Server: SocketIo } = await import("socket.io");
  const server = createServer();
  const port = await listening(server);
  const gateway = await attach(server);
  new SocketIo(server, { serveClient: false, destroyUpgradeTimeout: 20 });
  const end = await open(`ws://127.0.0.1:${port}/conclave`);
  // Socket.IO closes this later connection after it has checked the connection of the gateway.
  await respondTo(port, ["GET /other HTTP/1.1", ...UPGRADE]);
  (await gateway.accepted.when("the connection")).socket.send(Uint8Array.of(1));
  assert.equal(await message(end), Uint8Array.of(1));
  await gateway.listener.close();
});

test("a request for a WebSocket that a framework also passes to handleRequest gets one response", async () => {
  const server = createServer();
  const port = await listening(server);
  const gateway = await attach(server);
  const results: boolean[] = [];
  server.on("upgrade", (request) => results.push(gateway.handleRequest(request, new ServerResponse(request))));
  await open(`ws://127.0.0.1:${port}/conclave`);
  assert.equal(results, [true]);
  await gateway.listener.close();
});

test("a gateway accepts connections from a second server that forwards its upgrade requests", async () => {
  // Fastify does so for the second address of "localhost".
  const [server, second] = [createServer(), createServer()];
  second.on("upgrade", server.emit.bind(server, "upgrade"));
  const port = await listening(second);
  const errors = await uncaught(async () => {
    const gateway = await attach(server);
    const end = await open(`ws://127.0.0.1:${port}/conclave`);
    await gateway.accepted.first(1);
    await gateway.listener.close();
    await closed(end);
  });
  assert.equal(errors, []);
});

test("gateways reject an upgrade at another path if the program has no listener for upgrades", async () => {
  const server = createServer();
  const port = await listening(server);
  await Promise.all([attach(server, "/a"), attach(server, "/b")]);
  const errors = await uncaught(async () => {
    assert.match(await respondTo(port, ["GET /other HTTP/1.1", ...UPGRADE]), /^HTTP\/1\.1 400 [\s\S]*no upgrade$/);
    for (const path of ["/a", "/b"]) (await open(`ws://127.0.0.1:${port}${path}`)).socket.terminate();
  });
  assert.equal(errors, []);
});

const H2C = "Connection: Upgrade\r\nUpgrade: h2c\r\n";
const WEB_SOCKET = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
const requestOf = (start: string, headers = "", body = ""): string =>
  `${start} HTTP/1.1\r\nHost: localhost\r\n${headers}${body && `Content-Length: ${body.length}\r\n`}\r\n${body}`;

const FOREIGN_REQUESTS = [
  requestOf("GET /chat", WEB_SOCKET),
  requestOf("GET /", H2C),
  requestOf("GET /", "Upgrade: websocket\r\n"),
  requestOf("POST /a?b", H2C, "body"),
  requestOf("POST /a", H2C + "a: b\r\n".repeat(1_100), requestOf("GET /smuggled")),
  `${requestOf("POST /a", `${H2C}Transfer-Encoding: chunked\r\n`)}4\r\nbody\r\n0\r\n\r\n`,
  requestOf("POST /a", `${H2C}Expect: 100-continue\r\n`, "body"),
  requestOf("GET /first") + requestOf("GET /second", H2C) + requestOf("GET /third"),
  requestOf("CONNECT localhost:80"),
  "not HTTP\r\n\r\n",
];

function addListeners(server: Server, log: unknown[]): void {
  server.on("upgrade", (_request, socket) => socket.end("upgraded").resume());
  server.on("connect", (_request, socket) => socket.end("tunnel").resume());
  server.prependListener("upgrade", ({ url }) => log.push(`upgrade ${url}`));
  server.prependOnceListener("request", () => log.push("before the first request"));
}

/**
 * Sends each request, and after the first response another one on its connection. Returns what both sides have seen.
 */
async function recordTraffic(isSecure: boolean, prepare: (server: Server, log: unknown[]) => Promise<void>) {
  const log: unknown[] = [];
  const bodies: string[] = [];
  const certificate = createServerCertificate([parseSecret(createSecret()).authority]);
  const server = isSecure ? https.createServer({ ...certificate }) : createServer();
  for (const event of ["connection", "secureConnection"]) server.on(event, () => log.push(event));
  server.on("request", (request, response) => {
    log.push([request.method, request.url, ...request.rawHeaders].join());
    response.sendDate = false;
    request.on("data", (bytes) => bodies.push(String(bytes))).on("end", () => response.end(request.url));
  });
  const address = { port: await listening(server), host: "127.0.0.1" };
  await prepare(server, log);
  for (const request of FOREIGN_REQUESTS) {
    const socket = isSecure ? tls.connect({ ...address, rejectUnauthorized: false }) : net.connect(address);
    let response = "";
    socket.on("error", () => {}).on("data", (bytes) => (response += String(bytes)));
    socket.once("data", () => socket.write(requestOf("GET /last", "Connection: close\r\n"))).write(request);
    await new Promise((resolve) => socket.once("close", resolve));
    log.push(response, bodies.splice(0).join(""));
  }
  return log;
}

for (const isSecure of [false, true]) {
  test(`an ${isSecure ? "HTTPS" : "HTTP"} server with listeners handles its requests as without a gateway`, async () => {
    const expected = await recordTraffic(isSecure, async (server, log) => addListeners(server, log));
    const actual = await recordTraffic(isSecure, async (server, log) => {
      await attach(server);
      addListeners(server, log);
    });
    assert.equal(actual, expected);
  });
}

test("a server can close while its gateway has connections, and responds to the requests in flight", async () => {
  const requests = new Events<() => void>();
  const server = createServer((_request, response) => requests.add(() => response.end("hello")));
  const port = await listening(server);
  const gateway = await attach(server);
  const end = await open(`ws://127.0.0.1:${port}/conclave`);
  const response = respondTo(port, ["GET / HTTP/1.1", "Connection: close"]);
  const [respond] = await requests.first(1);
  const isClosed = new Promise<void>((resolve) => server.close(() => resolve()));
  assert.equal(await closed(end), { code: 1001, reason: "the server is closing" });
  respond?.();
  assert.match(await response, /hello/);
  await isClosed;
  await gateway.listener.close();
});

test("a connection that was accepted before the server closed no longer reaches the gateway", async () => {
  const server = createServer((_request, response) => response.end("hello"));
  const port = await listening(server);
  const gateway = await attach(server);
  const socket = net.connect(port, "127.0.0.1");
  await once(server, "connection");
  const isClosed = new Promise<void>((resolve) => server.close(() => resolve()));
  socket.write(["GET /conclave HTTP/1.1", "Host: localhost", ...UPGRADE, "", ""].join("\r\n"));
  let response = "";
  for await (const bytes of socket) response += String(bytes);
  assert.match(response, /^(HTTP\/1\.1 503 |$)/, "Bun breaks the connection");
  await isClosed;
  assert.equal(gateway.accepted.all, []);
  await gateway.listener.close();
});

test("the gateway serves requests for its handlers, and the program all others", async () => {
  const server = createServer();
  const port = await listening(server);
  const gateway = await attach(server, "/conclave", { "/health": { right: "none", respond: () => ({ body: "ok" }) } });
  passRequests(server, gateway);
  const get = async (path: string): Promise<string> => (await fetch(`http://127.0.0.1:${port}${path}`)).text();
  const responses = async (): Promise<readonly string[]> => Promise.all(["/conclave/health", "/health", "/"].map(get));
  assert.equal(await responses(), ["ok", "program", "program"]);
  await gateway.listener.close();
  assert.equal(await responses(), ["program", "program", "program"]);
});

test("a request for a path that the program also handles causes no error", async () => {
  const server = createServer();
  const port = await listening(server);
  const gateway = await attach(server, "/conclave", { "/health": { right: "none", respond: () => ({ body: "ok" }) } });
  server.on("request", gateway.handleRequest).on("request", (_request, response) => response.end("program"));
  const errors = await uncaught(async () => {
    assert.is(await (await fetch(`http://127.0.0.1:${port}/conclave/health`)).text(), "program");
  });
  assert.equal(errors, []);
});

test("two gateways on one server need different paths", async () => {
  const server = createServer();
  await listening(server);
  const first = await attach(server, "/a");
  assert.is(await codeOf(attach(server, "/a/")), "ADDRESS_IN_USE");
  const second = await attach(server, "/b");
  await first.listener.close();
  const third = await attach(server, "/a");
  for (const { listener } of [second, third]) await listener.close();
});

test("on an HTTP/2 server, the path of the WebSocket and the handlers are served, and nothing throws", async () => {
  const server = http2.createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const handlers = { "/livez": { right: "none", respond: () => ({ body: "ok" }) } } as const;
  const { listener, handleRequest } = await attach(server as never, "/conclave", handlers);
  server.on("request", (request, response) => handleRequest(request as never, response as never));
  const session = http2.connect(`http://127.0.0.1:${(server.address() as net.AddressInfo).port}`);
  const statusOf = async (path: string): Promise<unknown> =>
    (await once(session.request({ ":path": path }).end().resume(), "response"))[0][":status"];
  const errors = await uncaught(async () => {
    assert.equal([await statusOf("/conclave"), await statusOf("/conclave/livez")], [426, 200]);
  });
  assert.equal(errors, []);
  session.destroy();
  await listener.close();
  server.close();
});

test("an exception in the response to a request closes its connection, and does not reach the program", async () => {
  const server = createServer();
  const port = await listening(server);
  const handlers = { "/bad": { right: "none", respond: () => ({ headers: { "no name": "" }, body: "" }) } } as const;
  const { listener, handleRequest } = await attach(server, "/conclave", handlers);
  server.on("request", handleRequest);
  const errors = await uncaught(async () => {
    assert.is(await fetch(`http://127.0.0.1:${port}/conclave/bad`).catch(() => "closed"), "closed");
  });
  assert.equal(errors, []);
  await listener.close();
});

test.run();
