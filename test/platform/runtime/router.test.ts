/** Nodes that share the HTTP server of a program with its own WebSockets and requests. */

import { once } from "node:events";
import { createServer, type Server } from "node:http";
import * as https from "node:https";
import * as net from "node:net";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { WebSocketServer } from "ws";
import { standardClock } from "../../../src/platform/runtime/clock.ts";
import type { Listener, ListenOptions } from "../../../src/platform/runtime/environment.ts";
import { Loopback } from "../../../src/platform/runtime/loopback.ts";
import { network, networkOn } from "../../../src/platform/runtime/network.ts";
import { createServerCertificate } from "../../../src/platform/security/certificate.ts";
import { createSecret, parseSecret } from "../../../src/platform/security/secret.ts";
import {
  closed,
  codeOf,
  connect,
  type End,
  Events,
  handlersFor,
  LISTEN,
  type SocketEvent,
  uncaught,
} from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("runtime: router");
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

interface Node {
  readonly listener: Listener;
  readonly accepted: Events<End>;
}

/** Attaches a node to the server of a program. */
async function attach(server: Server, path = "/conclave", pages: ListenOptions["pages"] = {}): Promise<Node> {
  const accepted = new Events<End>();
  const listener = await networkOn(server, path).listen({ ...LISTEN, pages }, (socket) => {
    const events = new Events<SocketEvent>();
    socket.handle(handlersFor(events));
    accepted.add({ socket, events });
  });
  return { listener, accepted };
}

const isOpen = ({ type }: SocketEvent): boolean => type === "open";

async function open(url: string): Promise<End> {
  const end = connect(network, url);
  await end.events.when("the opening", isOpen);
  return end;
}

/** Sends a request as text. Returns everything that is received until the connection closes. */
async function answerTo(port: number, request: readonly string[], body = ""): Promise<string> {
  const socket = net.connect(port, "127.0.0.1");
  socket.write(`${[...request, "Host: localhost"].join("\r\n")}\r\n\r\n${body}`);
  let answer = "";
  for await (const bytes of socket) answer += String(bytes);
  return answer;
}

const UPGRADE_TO_HTTP_2 = ["Connection: close, Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"];

test("a node without a path of its own leaves the home page to the program", async () => {
  const server = createServer((_request, response) => response.end("home page"));
  const port = await listening(server);
  await attach(server, "/");
  assert.is(await (await fetch(`http://127.0.0.1:${port}/`)).text(), "home page");
});

for (const path of [undefined, "/chat"]) {
  for (const isFirst of [true, false]) {
    const which = `a WebSocketServer ${path === undefined ? "without a path" : "with a path"}`;
    test(`${which} and a node work on one server, attached ${isFirst ? "before" : "after"} the node`, async () => {
      const server = createServer();
      const port = await listening(server);
      const addChat = (): WebSocketServer => new WebSocketServer({ server, ...(path === undefined ? {} : { path }) });
      let ends: End[] = [];
      const errors = await uncaught(async () => {
        const early = isFirst ? addChat() : null;
        const node = await attach(server);
        const chat = early ?? addChat();
        const chats = new Events<string>();
        chat.on("connection", (_socket, { url }) => chats.add(url ?? ""));
        ends = [await open(`ws://127.0.0.1:${port}/conclave`), await open(`ws://127.0.0.1:${port}/chat`)];
        await node.accepted.first(1);
        assert.equal(await chats.first(1), ["/chat"]);
        for (const socket of chat.clients) socket.terminate();
        chat.close();
        await node.listener.close();
      });
      assert.equal(errors, []);
      for (const end of ends) await closed(end);
    });
  }
}

test("a node accepts connections from a second server that forwards its upgrade requests", async () => {
  // Fastify does so for the second address of "localhost".
  const [server, second] = [createServer(), createServer()];
  new WebSocketServer({ server });
  second.on("upgrade", server.emit.bind(server, "upgrade"));
  const port = await listening(second);
  const errors = await uncaught(async () => {
    const node = await attach(server);
    const end = await open(`ws://127.0.0.1:${port}/conclave`);
    await node.accepted.first(1);
    await node.listener.close();
    await closed(end);
  });
  assert.equal(errors, []);
});

test("a listener that the program removes is no longer called", async () => {
  const server = createServer((_request, response) => response.end("hello"));
  const port = await listening(server);
  const calls: string[] = [];
  const listener = (): void => void calls.push("called");
  server.on("upgrade", listener);
  const node = await attach(server);
  assert.equal(server.listeners("upgrade").includes(listener), true);
  server.off("upgrade", listener);
  assert.match(await answerTo(port, ["GET /other HTTP/1.1", ...UPGRADE_TO_HTTP_2]), /^HTTP\/1\.1 200 [\s\S]*hello/);
  assert.equal(calls, []);
  await node.listener.close();
  assert.is(server.listenerCount("upgrade"), 0);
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

const PROGRAMS: Readonly<Record<string, (server: Server, log: unknown[]) => void>> = {
  "no upgrade listener": () => {},
  "a listener for one upgrade": (server) => server.once("upgrade", (_request, socket) => socket.end("once").resume()),
  "several listeners": (server, log) => {
    server.on("upgrade", (_request, socket) => socket.end(`${server.listenerCount("upgrade")} listeners`).resume());
    server.on("connect", (_request, socket) => socket.end("tunnel").resume());
    server.prependListener("upgrade", ({ url }) => log.push(`upgrade ${url}`));
    server.prependOnceListener("request", () => log.push("before the first request"));
  },
};

/** Sends each request, and after the first answer another one on its connection. Returns what both sides have seen. */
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
    let answer = "";
    socket.on("error", () => {}).on("data", (bytes) => (answer += String(bytes)));
    socket.once("data", () => socket.write(requestOf("GET /last", "Connection: close\r\n"))).write(request);
    await new Promise((resolve) => socket.once("close", resolve));
    log.push(answer, bodies.splice(0).join(""));
  }
  return log;
}

for (const [name, addListeners] of Object.entries(PROGRAMS)) {
  for (const isSecure of [false, true]) {
    test(`an ${isSecure ? "HTTPS" : "HTTP"} server with ${name} handles its requests as without a node`, async () => {
      const expected = await recordTraffic(isSecure, async (server, log) => addListeners(server, log));
      const actual = await recordTraffic(isSecure, async (server, log) => {
        await attach(server, "/");
        addListeners(server, log);
        if (!isSecure) (await open(`ws://127.0.0.1:${(server.address() as net.AddressInfo).port}`)).socket.terminate();
        log.length = 0;
      });
      assert.equal(actual, expected);
    });
  }
}

test("a server has its own properties and listeners again when its last node has closed", async () => {
  const server = createServer(() => {}).once("upgrade", () => {});
  await listening(server);
  const describe = (): unknown[] => [
    ...Reflect.ownKeys(server).flatMap((key) => [key, Reflect.get(server, key)]),
    ...server
      .eventNames()
      .map(String)
      .sort()
      .flatMap((event) => server.rawListeners(event)),
  ];
  const before = describe();
  for (const { listener } of [await attach(server, "/a"), await attach(server, "/b")]) await listener.close();
  assert.is(describe().length, before.length);
  for (const [i, value] of describe().entries()) assert.is(value, before[i]);
});

test("a wrapper that the program puts around a method of its server outlasts the node", async () => {
  const server = createServer((_request, response) => response.end("program"));
  const port = await listening(server);
  const node = await attach(server);
  const emit = server.emit.bind(server);
  server.emit = emit;
  await node.listener.close();
  assert.is(server.emit, emit);
  assert.match(await answerTo(port, ["GET /conclave HTTP/1.1", "Connection: close"]), /program/);
});

test("a server can close while its node has connections, and answers the requests in flight", async () => {
  const requests = new Events<() => void>();
  const server = createServer((_request, response) => requests.add(() => response.end("hello")));
  const port = await listening(server);
  const node = await attach(server);
  const end = await open(`ws://127.0.0.1:${port}/conclave`);
  const answer = answerTo(port, ["GET / HTTP/1.1", "Connection: close"]);
  const [respond] = await requests.first(1);
  const isClosed = new Promise<void>((resolve) => server.close(() => resolve()));
  assert.equal(await closed(end), { code: 1001, reason: "the server is closing" });
  respond?.();
  assert.match(await answer, /hello/);
  await isClosed;
  await node.listener.close();
});

test("a connection that was accepted before the server closed no longer reaches the node", async () => {
  const server = createServer((_request, response) => response.end("hello"));
  const port = await listening(server);
  const node = await attach(server);
  const socket = net.connect(port, "127.0.0.1");
  await once(server, "connection");
  const isClosed = new Promise<void>((resolve) => server.close(() => resolve()));
  const key = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
  socket.write(
    `GET /conclave HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n${key}\r\n\r\n`,
  );
  let answer = "";
  for await (const bytes of socket) answer += String(bytes);
  assert.match(answer, /^(HTTP\/1\.1 503 |$)/, "Bun breaks the connection");
  await isClosed;
  assert.equal(node.accepted.all, []);
  await node.listener.close();
});

test("the node answers requests for its pages, and the program all others, whatever listeners it adds", async () => {
  const server = createServer((_request, response) => response.end("program"));
  const port = await listening(server);
  const node = await attach(server, "/conclave", { "/health": { right: "none", answer: () => ({ body: "ok" }) } });
  const get = async (path: string): Promise<string> => (await fetch(`http://127.0.0.1:${port}${path}`)).text();
  const answers = async (): Promise<readonly string[]> => Promise.all(["/conclave/health", "/health", "/"].map(get));
  assert.equal(await answers(), ["ok", "program", "program"]);
  // As socket.io does it: replaces all listeners by one that calls them.
  const replaced = server.listeners("request");
  server.removeAllListeners("request");
  server.on("request", (...args) => {
    for (const listener of replaced) listener.apply(server, args);
  });
  assert.equal(await answers(), ["ok", "program", "program"]);
  await node.listener.close();
  assert.equal(await answers(), ["program", "program", "program"]);
});

test("two nodes on one server need different paths", async () => {
  const server = createServer();
  await listening(server);
  const first = await attach(server, "/a");
  assert.is(await codeOf(attach(server, "/a/")), "ADDRESS_IN_USE");
  const second = await attach(server, "/b");
  await first.listener.close();
  const third = await attach(server, "/a");
  for (const { listener } of [second, third]) await listener.close();
});

test("the client of a node reaches another node on the same server", async () => {
  const server = createServer();
  const port = await listening(server);
  const [own, other] = ["/own", "/other"].map((path) => `ws://127.0.0.1:${port}${path}`);
  if (own === undefined || other === undefined) throw new Error("two URLs");
  const network = networkOn(server, "/own");
  const loopback = new Loopback(standardClock);
  const [nodeNetwork, clientNetwork] = [loopback.forNode(network, own), loopback.forClient(network)];
  const accepted = new Events<string>();
  const listener = await nodeNetwork.listen(LISTEN, () => accepted.add("own"));
  const node = await attach(server, "/other");
  const end = connect(clientNetwork, other);
  await end.events.when("the opening", isOpen);
  assert.is(node.accepted.all.length, 1);
  assert.equal(accepted.all, []);
  await node.listener.close();
  await listener.close();
  await closed(end);
});

test.run();
