/** The conformance suite of `Network`, which every implementation passes, and the tests of listening. */

// @heavy @long

import cluster from "node:cluster";
import { once } from "node:events";
import { createServer } from "node:http";
import * as net from "node:net";
import * as path from "node:path";
import { PassThrough } from "node:stream";
import * as assert from "uvu/assert";
import { WebSocketServer } from "ws";
import { freePorts } from "../../scripts/bench/ports.ts";
import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import type { HttpHandler, ListenOptions, Network } from "../../src/base/environment.ts";
import { ConclaveError } from "../../src/base/errors.ts";
import { toTlsUrl } from "../../src/os/network/connect.ts";
import { network as ws } from "../../src/os/network/network.ts";
import { acceptOn } from "../../src/os/network/shared-server.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { createSecret } from "../../src/security/secret.ts";
import { cpuMs } from "../support/cpu-time.ts";
import {
  closed,
  closeServers,
  connect,
  type End,
  Events,
  eventually,
  LISTEN,
  message,
  NO_BROWSERS,
  RawSocket,
  runtime,
  serve,
  statusOf,
  type TestServer,
  turns,
  typesOf,
  uncaught,
  upgradeFrom,
} from "../support/network.ts";
import { suite } from "../support/suite.ts";

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);

function conformance(title: string, network: Network): void {
  const test = suite(`runtime: ${title}`);

  /** A connection between a server and the implementation under test. */
  async function pair(run: (client: End, server: End, port: number) => Promise<void>): Promise<void> {
    const server: TestServer = await serve();
    try {
      const client = connect(network, server.url);
      await client.events.when("the opening", ({ type }) => type === "open");
      await run(client, await server.accepted.when("the connection"), server.listener.port);
    } finally {
      await server.listener.close();
    }
  }

  /** A server that sends text, which the listener of `network.ts` never does. */
  async function withTextServer(run: (url: string, server: WebSocketServer) => Promise<void>): Promise<void> {
    const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
    await new Promise<void>((resolve) => server.once("listening", resolve));
    const address = server.address();
    if (typeof address !== "object" || address === null) throw new Error("no port");
    try {
      await run(`ws://127.0.0.1:${address.port}`, server);
    } finally {
      for (const socket of server.clients) socket.terminate();
      await new Promise<void>((resolve) => server.close(() => resolve()));
    }
  }

  test("a connection opens once, and has no buffered bytes", () =>
    pair(async (client) => {
      assert.equal(typesOf(client), ["open"]);
      assert.is(client.socket.bufferedBytes, 0);
    }));

  test("binary messages arrive in order in both directions, including empty ones", () =>
    pair(async (client, server) => {
      const sent = [bytes(1, 2, 3), bytes(), bytes(255, 0)];
      for (const one of sent) {
        client.socket.send(one);
        server.socket.send(one);
      }
      for (const end of [client, server]) {
        await end.events.until("three messages", () => typesOf(end).filter((type) => type === "message").length === 3);
        const received = end.events.all.flatMap((event) => (event.type === "message" ? [Array.from(event.bytes)] : []));
        assert.equal(received, [[1, 2, 3], [], [255, 0]]);
      }
    }));

  test("a copy that `slice` returns of a message shares no bytes with it", () =>
    pair(async (client, server) => {
      client.socket.send(bytes(1, 2));
      server.socket.send(bytes(1, 2));
      for (const end of [client, server]) {
        const received = await message(end);
        received.slice().reverse();
        assert.equal([...received], [1, 2]);
      }
    }));

  test("text is reported and not delivered", () =>
    withTextServer(async (url, server) => {
      server.on("connection", (socket) => socket.send("hello"));
      const client = connect(network, url);
      await client.events.when("text", ({ type }) => type === "text");
      assert.equal(typesOf(client), ["open", "text"]);
      client.socket.terminate();
      await closed(client);
    }));

  test("a message above the limit closes the connection with 1009 on the client's side", () =>
    pair(async (client, server) => {
      server.socket.send(new Uint8Array(1_001));
      assert.is((await closed(client)).code, 1009);
      await closed(server);
      assert.equal(typesOf(client), ["open", "close"]);
    }));

  test("a message of exactly the limit arrives", () =>
    pair(async (client, server) => {
      server.socket.send(new Uint8Array(1_000));
      assert.is((await message(client)).byteLength, 1_000);
    }));

  test("a message above the limit closes the connection with 1009 on the server's side", () =>
    pair(async (client, server) => {
      client.socket.send(new Uint8Array(1_001));
      assert.is((await closed(server)).code, 1009);
      assert.is((await closed(client)).code, 1009);
      assert.equal(typesOf(server), ["close"]);
    }));

  test("the server gets the code and reason with which the client closes", () =>
    pair(async (client, server) => {
      client.socket.close(4001, "because");
      assert.equal(await closed(server), { code: 4001, reason: "because" });
      assert.equal(await closed(client), { code: 4001, reason: "because" });
    }));

  test("the client gets the code and reason with which the server closes", () =>
    pair(async (client, server) => {
      server.socket.close(4002, "warum nicht: weil’s so ist");
      assert.equal(await closed(client), { code: 4002, reason: "warum nicht: weil’s so ist" });
      await closed(server);
    }));

  test("messages that were sent before the close arrive before it", () =>
    pair(async (client, server) => {
      for (let i = 0; i < 20; i++) client.socket.send(bytes(i));
      client.socket.close(1000, "");
      await closed(server);
      const received = server.events.all.flatMap((event) => (event.type === "message" ? [event.bytes[0]] : []));
      assert.equal(
        received,
        Array.from({ length: 20 }, (_, i) => i),
      );
    }));

  test("a reason that is too long for a closing frame is shortened", () =>
    pair(async (client, server) => {
      client.socket.close(4001, "ü".repeat(100));
      const { code, reason } = await closed(server);
      assert.is(code, 4001);
      assert.ok(reason.startsWith("ü".repeat(50)));
      await closed(client);
    }));

  test("terminate closes with 1006 at once, even if the other side does not read", async () => {
    const tcp = net.createServer((socket) => {
      socket.once("data", (request) => {
        const key = /sec-websocket-key: (\S+)/i.exec(request.toString())?.[1] ?? "";
        void acceptSecret(key).then((accept) => {
          socket.write(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n" +
              `Sec-WebSocket-Protocol: conclave\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`,
          );
          socket.pause();
        });
      });
      socket.on("error", () => {});
      raw.add(socket);
    });
    const raw = new Events<net.Socket>();
    await new Promise<void>((resolve) => tcp.listen(0, "127.0.0.1", resolve));
    const address = tcp.address();
    const client = connect(network, `ws://127.0.0.1:${typeof address === "object" ? address?.port : ""}`);
    await client.events.when("the opening", ({ type }) => type === "open");
    client.socket.terminate();
    await turns();
    assert.is((await closed(client)).code, 1006);
    for (const socket of raw.all) socket.destroy();
    await new Promise<void>((resolve) => tcp.close(() => resolve()));
  });

  test("a connection that breaks is reported as 1006", () =>
    pair(async (client, server) => {
      server.socket.terminate();
      assert.is((await closed(client)).code, 1006);
      assert.is((await closed(server)).code, 1006);
    }));

  test("a closed port is reported by one call of onClose", async () => {
    const server = await serve();
    await server.listener.close();
    const client = connect(network, server.url);
    assert.is((await closed(client)).code, 1006);
    await turns();
    assert.equal(typesOf(client), ["close"]);
  });

  test("terminate while connecting causes one call of onClose with 1006", async () => {
    const server = await serve();
    const client = connect(network, server.url);
    client.socket.terminate();
    assert.is((await closed(client)).code, 1006);
    await turns();
    assert.equal(typesOf(client), ["close"]);
    await server.listener.close();
  });

  test("no method throws in any state of the connection, and onClose is called exactly once, last", async () => {
    const server = await serve();
    const callAll = (end: End): void => {
      end.socket.send(bytes(1));
      assert.type(end.socket.bufferedBytes, "number");
      end.socket.close(4000, "again");
      end.socket.close(1002, "and again");
      end.socket.terminate();
      end.socket.send(bytes(2));
    };
    const early = connect(network, server.url);
    callAll(early); // still connecting
    await closed(early);
    callAll(early); // closed
    const late = connect(network, server.url);
    await late.events.when("the opening", ({ type }) => type === "open");
    callAll(late); // open
    await closed(late);
    callAll(late);
    await server.listener.close();
    for (const end of server.accepted.all) await closed(end);
    for (const end of server.accepted.all) callAll(end);
    await turns(20);
    for (const end of [early, late, ...server.accepted.all]) {
      assert.is(typesOf(end).filter((type) => type === "close").length, 1);
      assert.is(typesOf(end).at(-1), "close");
    }
  });

  test("closing a listener breaks its open connections", async () => {
    const server = await serve();
    const client = connect(network, server.url);
    await client.events.when("the opening", ({ type }) => type === "open");
    await server.listener.close();
    await closed(client);
    await closed(await server.accepted.when("the connection"));
  });

  test.after(closeServers);
  test.run();
}

async function acceptSecret(key: string): Promise<string> {
  const text = new TextEncoder().encode(`${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`);
  return Buffer.from(await crypto.subtle.digest("SHA-1", text)).toString("base64");
}

conformance("ws", ws);

const listening = suite("os: network: listening");

listening("listening on a port in use fails with ADDRESS_IN_USE, and the message names the port", async () => {
  const server = await serve();
  const { port } = server.listener;
  try {
    await ws.listen({ ...LISTEN, port }, () => {});
    assert.unreachable();
  } catch (error) {
    assert.instance(error, ConclaveError);
    if (!(error instanceof ConclaveError)) return;
    assert.is(error.code, "ADDRESS_IN_USE");
    assert.match(error.message, String(port));
  }
  await server.listener.close();
});

const badAddresses: Record<string, { readonly options: Partial<ListenOptions>; readonly message: RegExp }> = {
  "an address of another host": { options: { host: "192.0.2.1" }, message: /192\.0\.2\.1.*Set `host` to/ },
  "a host name without an address": { options: { host: "name.invalid" }, message: /name\.invalid.*set `host` to/i },
  "a URL with wss://": { options: { isSecure: true }, message: /no secret for TLS.*CONCLAVE_SECRET.*write ws:\/\// },
};

for (const [name, { options, message }] of Object.entries(badAddresses)) {
  listening(`listening on ${name} fails with LISTEN_FAILED and one line that says what to change`, async () => {
    const error = await ws
      .listen(
        { ...LISTEN, security: createSecurity({ secret: [], insecure: true }, standardClock), ...options },
        () => {},
      )
      .catch((reason: unknown) => reason);
    assert.instance(error, ConclaveError);
    if (!(error instanceof ConclaveError)) return;
    assert.is(error.code, "LISTEN_FAILED");
    assert.match(error.message, message);
    assert.not.match(error.message, /\n/);
  });
}

listening("an IPv6 address can have brackets, as in a URL", async () => {
  const listener = await ws.listen({ ...LISTEN, host: "[::1]" }, () => {});
  await listener.close();
});

listening("only one worker of a cluster listens on a port", async () => {
  const [port] = await freePorts(1);
  cluster.setupPrimary({ exec: path.join(import.meta.dirname, "cluster-worker.ts"), args: [String(port)] });
  const reports = new Events<string>();
  const workers = [cluster.fork(), cluster.fork()];
  try {
    for (const worker of workers) worker.on("message", (report) => reports.add(report));
    const codes = await reports.first(2);
    // On Bun, workers can't have a port for themselves.
    const listens = runtime === "bun" ? "ADDRESS_IN_USE" : "resolved";
    assert.equal(codes.toSorted(), ["ADDRESS_IN_USE", listens]);
  } finally {
    for (const worker of workers) worker.process.kill("SIGKILL");
  }
});

listening("a port can be used again once its listener has closed", async () => {
  const first = await serve();
  await first.listener.close();
  const second = await serve({ port: first.listener.port });
  assert.is(second.listener.port, first.listener.port);
  await second.listener.close();
});

listening("connections from web pages to the port of a node are rejected with 403, whatever their origin", async () => {
  const server = await serve({ allowedOrigins: ["https://good.example"] });
  const { port } = server.listener;
  assert.is(await statusOf(port, upgradeFrom("https://evil.example")), 403);
  assert.is(await statusOf(port, upgradeFrom("null")), 403);
  assert.is(await statusOf(port, upgradeFrom("https://good.example")), 403);
  assert.is(await statusOf(port, upgradeFrom()), 101);
  await server.listener.close();
});

listening("connections above the limit are rejected with 503, until another one closes", async () => {
  const server = await serve({ maxConnections: 2 });
  const { port } = server.listener;
  const ends = [connect(ws, server.url), connect(ws, server.url)];
  for (const { socket } of await server.accepted.first(2)) socket.endHandshake();
  assert.is(await statusOf(port, upgradeFrom()), 503);
  const rejected = connect(ws, server.url);
  assert.is((await closed(rejected)).code, 1006);
  ends[0]?.socket.close(1000, "");
  for (const end of await server.accepted.first(2)) {
    if (end.events.all.length > 0) await closed(end);
  }
  await server.accepted.all[0]?.events.when("the close", ({ type }) => type === "close");
  await turns();
  assert.is(await statusOf(port, upgradeFrom()), 101);
  await server.listener.close();
});

listening(
  "silent connections can't keep others out: the oldest is closed for each new one above the limit",
  async () => {
    // Bun does not report connections to an HTTP server, but those to the TLS server in front of it.
    const server = await serve({
      maxConnections: 1,
      upgradeTimeoutMs: 60_000,
      security: createSecurity({ secret: [createSecret()], insecure: true }, standardClock),
    });
    const { port } = server.listener;
    const silent = Array.from({ length: 1_001 }, () => net.createConnection(port, "127.0.0.1"));
    let closedCount = 0;
    for (const socket of silent) socket.on("error", () => {}).on("close", () => closedCount++);
    await Promise.all(silent.map((socket) => new Promise((resolve) => void socket.once("connect", resolve))));
    assert.is(await statusOf(port, upgradeFrom()), 101);
    await eventually("the end of the oldest connection", () => closedCount > 0);
    assert.ok(closedCount < 10, `${closedCount} connections were closed`);
    for (const socket of silent) socket.destroy();
    await server.listener.close();
  },
);

listening("a connection that does not ask for a WebSocket is closed; a silent WebSocket is not", async () => {
  // Enough time for the WebSocket on a busy host.
  const server = await serve({ upgradeTimeoutMs: 2_000 });
  const silent = connect(ws, server.url);
  await silent.events.when("the opening", ({ type }) => type === "open");
  const idle = net.createConnection(server.listener.port, "127.0.0.1");
  idle.on("error", () => {}); // It may be broken in either way.
  idle.resume(); // One that does not read may not notice its end.
  await once(idle, "close");
  silent.socket.send(Uint8Array.of(1));
  await server.accepted.all[0]?.events.when("the message", ({ type }) => type === "message");
  await server.listener.close();
  await closed(silent);
});

listening("requests without an upgrade are routed by path and method", async () => {
  const fail = (): never => {
    throw new Error("a bug");
  };
  const handlers = {
    "/health": { right: "none", respond: () => ({ body: "ok" }) },
    "/failing": { right: "none", respond: fail },
    "/ui/a/b": { right: "none", respond: async () => ({ body: "ui" }) },
  } as const;
  const server = await serve({ handlers });
  const url = `http://127.0.0.1:${server.listener.port}`;
  const responses = await Promise.all(
    ["GET /", "GET /health", "HEAD /health?x=1", "POST /health", "GET /failing", "GET /ui/a/b", "GET /other"].map(
      async (line) => {
        const [method = "", path] = line.split(" ");
        const response = await fetch(url + path, { method });
        return `${line}: ${response.status} ${(await response.text()).trim()}`;
      },
    ),
  );
  assert.equal(responses, [
    "GET /: 426 This path accepts WebSockets only.",
    "GET /health: 200 ok",
    "HEAD /health?x=1: 200 ",
    "POST /health: 405 Use GET.",
    "GET /failing: 500 This page has failed.",
    "GET /ui/a/b: 200 ui",
    "GET /other: 404 Not found.",
  ]);
  await server.listener.close();
});

listening("a handler receives the text of POST requests up to a limit, and no other requests", async () => {
  const echo: HttpHandler = { method: "POST", right: "none", respond: ({ body }) => ({ body }) };
  const server = await serve({ handlers: { "/echo": echo } });
  const statusOf = async (init: RequestInit): Promise<string> => {
    const response = await fetch(`http://127.0.0.1:${server.listener.port}/echo`, init);
    return `${response.status} ${(await response.text()).trim()}`;
  };
  assert.is(await statusOf({ method: "POST", body: "größer" }), "200 größer");
  assert.match(await statusOf({ method: "POST", body: "x".repeat(65_537) }), /^413 /);
  assert.is(await statusOf({}), "405 Use POST.");
  await server.listener.close();
});

listening("a text message of a client is reported and not delivered", async () => {
  const server = await serve();
  const raw = await RawSocket.upgrade(server.listener.port);
  raw.send(1, new TextEncoder().encode("hello"));
  const end = await server.accepted.when("the connection");
  await end.events.when("text", ({ type }) => type === "text");
  assert.equal(typesOf(end), ["text"]);
  raw.destroy();
  assert.is((await closed(end)).code, 1006);
  await server.listener.close();
});

listening("invalid WebSocket frames close their connection only", async () => {
  const server = await serve();
  const raw = await RawSocket.upgrade(server.listener.port);
  raw.write(Buffer.from("GET / HTTP/1.1\r\n\r\n".repeat(10)));
  const end = await server.accepted.when("the connection");
  await closed(end);
  const client = connect(ws, server.url);
  await client.events.when("the opening", ({ type }) => type === "open");
  await server.listener.close();
  await closed(client);
  raw.destroy();
});

listening("invalid frames for a connection without handlers do not end the process", async () => {
  const errors = await uncaught(async () => {
    const accepted = new Events<"accepted">();
    const server = await serve({}, () => accepted.add("accepted"));
    const raw = await RawSocket.upgrade(server.listener.port);
    await accepted.when("the connection");
    raw.write(new Uint8Array(32).fill(0xff));
    await raw.ended.when("the end");
    await server.listener.close();
  });
  assert.equal(errors, []);
});

listening(
  "a connection that sends too much during its handshake is closed, even if messages may be larger",
  async () => {
    const server = await serve({ maxMessageBytes: 1_000_000, maxHandshakeBytes: 2_000 });
    const [unknown, accepted] = [connect(ws, server.url, 1_000_000), connect(ws, server.url, 1_000_000)];
    const [atUnknown, atAccepted] = await server.accepted.first(2);
    for (const { events } of [unknown, accepted]) await events.when("the opening");
    unknown.socket.send(new Uint8Array(900_000));
    // The server does not read the rest, so the sender can see the reset before the close code.
    assert.ok([1006, 1009].includes((await closed(unknown)).code));
    assert.equal(atUnknown && typesOf(atUnknown).filter((type) => type === "message"), []);
    atAccepted?.socket.endHandshake();
    accepted.socket.send(new Uint8Array(900_000));
    assert.is((await message(atAccepted ?? accepted)).byteLength, 900_000);
    await server.listener.close();
  },
);

listening("a request path with 200,000 slashes is handled in linear time", async () => {
  const http = createServer();
  const listener = await acceptOn(http, "/node", NO_BROWSERS).listen(LISTEN, () => {});
  let received = 0;
  http.on("upgrade", () => received++);
  const startMs = cpuMs();
  http.emit("upgrade", { url: `${"/".repeat(200_000)}x` }, new PassThrough(), new Uint8Array(0));
  assert.ok(cpuMs() - startMs < 1_000);
  assert.is(received, 1);
  await listener.close();
});

listening.after(closeServers);
listening(
  "a connection that asks for a WebSocket without a path is closed, and its errors have no effect",
  async () => {
    const { listener } = await serve();
    for (const url of ["*", "http://x/"]) {
      const socket = net.createConnection(listener.port, "127.0.0.1").resume();
      socket.write(`GET ${url} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n`);
      await once(socket, "close");
    }
    await listener.close();
  },
);

listening.run();

const standard = suite("os: clock");

standard("a timer does not fire early", async () => {
  const startMs = standardClock.nowMs();
  await new Promise<void>((resolve) => standardClock.setTimer(20, resolve));
  assert.ok(standardClock.nowMs() - startMs >= 19);
});

standard("a timer that is cancelled does not fire", async () => {
  const fired = new Events<string>();
  standardClock.setTimer(1, () => fired.add("cancelled")).cancel();
  standardClock.setTimer(10, () => fired.add("kept"));
  assert.equal(await fired.first(1), ["kept"]);
});

standard("a timer longer than the runtime's longest does not fire at once", async () => {
  const fired = new Events<string>();
  const timers = [2 ** 31, Number.MAX_SAFE_INTEGER, Number.POSITIVE_INFINITY].map((delayMs) =>
    standardClock.setTimer(delayMs, () => fired.add(`${delayMs} ms`)),
  );
  standardClock.setTimer(20, () => fired.add("20 ms"));
  await fired.when("the short timer", (name) => name === "20 ms");
  for (const timer of timers) timer.cancel();
  assert.equal(fired.all, ["20 ms"]);
});

standard("deferred functions run once, later, in order", async () => {
  const ran = new Events<number>();
  standardClock.defer(() => ran.add(1));
  standardClock.defer(() => ran.add(2));
  assert.equal(ran.all, []);
  await ran.first(2);
  await turns();
  assert.equal(ran.all, [1, 2]);
});

standard("ids are unique, and random numbers are in [0, 1)", () => {
  const ids = Array.from({ length: 1_000 }, () => standardRandom.id());
  assert.is(new Set(ids).size, 1_000);
  assert.ok(ids.every((id) => /^[\w-]{21}$/.test(id)));
  const numbers = Array.from({ length: 1_000 }, () => standardRandom.next());
  assert.ok(numbers.every((number) => number >= 0 && number < 1));
});

standard.run();

const urls = suite("os: URLs");

urls("a ws:// URL keeps its port when it is dialed with TLS, also the default port 80", () => {
  assert.is(toTlsUrl("ws://host/conclave"), "wss://host:80/conclave");
  assert.is(toTlsUrl("ws://[::1]:80"), "wss://[::1]:80/");
  assert.is(toTlsUrl("ws://host:7101/conclave"), "wss://host:7101/conclave");
  assert.is(toTlsUrl("wss://host/conclave"), "wss://host/conclave");
});

urls.run();
