/** Input that would take far more memory than it has bytes, on a port of its own and on the server of a program. */

import { once } from "node:events";
import { createServer } from "node:http";
import * as net from "node:net";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { WebSocket, WebSocketServer } from "#ws";
import { standardClock } from "../../src/base/async/clock.ts";
import type { AcceptedSocket, ListenOptions } from "../../src/base/environment.ts";
import { network } from "../../src/os/network/network.ts";
import { admitRequest, createHttpServer } from "../../src/os/network/requests.ts";
import { acceptOn } from "../../src/os/network/shared-server.ts";
import { UnauthenticatedConnections } from "../../src/os/network/unauthenticated.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import {
  type AcceptedEnd,
  closed,
  connect,
  Events,
  handlersFor,
  LISTEN,
  message,
  NO_BROWSERS,
  RawSocket,
  type SocketEvent,
  serve,
  typesOf,
} from "../support/network.ts";
import { SECRET } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("os: acceptor");

const security = createSecurity({ secret: SECRET }, standardClock);

async function share(path: string, server = createServer(), browsers = NO_BROWSERS) {
  afterTest(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const shared = acceptOn(server, path, browsers);
  server.on("request", shared.handleRequest);
  return shared;
}

/** Returns frames with a mask of zeros. @param first the flag for the last fragment (0x80), and the opcode */
const frames = (first: number, bytes: number, count = 1): Buffer =>
  Buffer.alloc((6 + bytes) * count, Buffer.from([first, 0x80 | bytes, ...new Uint8Array(4 + bytes)]));

/** Each is sent between the first and the last fragment of a message. */
const FLOODS: Readonly<Record<string, (raw: RawSocket) => unknown>> = {
  "fragments of one byte": (raw) => raw.write(frames(0, 1, 1_000)),
  "empty fragments": (raw) => raw.write(frames(0, 0, 1_000)),
  "a burst of pings": (raw) => raw.write(frames(0x89, 0, 1_000)),
  "megabytes of pongs": (raw) => raw.write(frames(0x8a, 125, 20_000)),
  // Waits for a pong after each segment, so that the system can't join the segments.
  "tiny TCP segments": async (raw) => {
    const ended = raw.ended.when("the end");
    for (let count = 1; count <= 100; count++) {
      raw.write(frames(0x89, 0));
      await Promise.race([raw.received.first(count), ended]);
    }
  },
};

/** Each is sent before each of `ROUNDS` small messages, which reset the limits of an incomplete message. */
const BURSTS: Readonly<Record<string, Buffer>> = {
  pongs: frames(0x8a, 0, 50),
  pings: frames(0x89, 0, 50),
  "text messages": frames(0x81, 0, 50),
  "messages in empty fragments": Buffer.concat([frames(2, 0), frames(0, 0, 200), frames(0x80, 1)]),
};
const ROUNDS = 1_000;

const get = (path: string, headers = ""): string => `GET ${path}/page HTTP/1.1\r\nHost: localhost\r\n${headers}\r\n`;

const upgradeTo = (protocol: string, path: string): string =>
  `GET ${path}/ HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n` +
  "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";

/** Resolves when the listener has closed the connection. */
function sendOn(socket: net.Socket, text: string): Promise<unknown> {
  socket.resume().write(text);
  return new Promise((resolve) => socket.on("error", () => {}).once("close", resolve));
}

const send = (port: number, text: string): Promise<unknown> => sendOn(net.connect(port, "127.0.0.1"), text);

for (const place of ["its own port", "a shared server"]) {
  const isShared = place === "a shared server";
  const path = isShared ? "/node" : "";

  const listen = async (at: string, options: Partial<ListenOptions>, accept = (_: AcceptedSocket) => {}) => {
    // The sockets of these tests name no subprotocol, so a shared server takes them for browsers.
    const shared = isShared ? await share(at, createServer(), { ...LISTEN, ...options, accept }) : null;
    const listener = await (shared ?? network).listen({ ...LISTEN, ...options }, accept);
    afterTest(() => void listener.close());
    return listener.port;
  };

  const sendAround = async (isAuthenticated: boolean, sendMiddle: (raw: RawSocket) => unknown) => {
    const accepted = new Events<AcceptedEnd>();
    const port = await listen("/", { maxMessageBytes: 100_000, maxHandshakeBytes: 32_000 }, (socket) => {
      const events = new Events<SocketEvent>();
      socket.handle(handlersFor(events));
      if (isAuthenticated) socket.endHandshake();
      accepted.add({ socket, events });
    });
    const raw = await RawSocket.upgrade(port);
    raw.write(frames(2, 1));
    await sendMiddle(raw);
    raw.write(frames(0x80, 1));
    return accepted.when("the connection");
  };

  test(`a listener on ${place} accepts a message in 100 fragments with a ping between them`, async () => {
    const end = await sendAround(false, (raw) => raw.write(Buffer.concat([frames(0, 100, 98), frames(0x89, 0)])));
    assert.is((await message(end)).byteLength, 9_802);
  });

  for (const [name, flood] of Object.entries(FLOODS)) {
    test(`a listener on ${place} closes a connection that sends ${name}, authenticated or not`, async () => {
      for (const isAuthenticated of [false, true]) {
        const end = await sendAround(isAuthenticated, flood);
        await end.events.when("the message or the close");
        assert.equal(typesOf(end), ["close"]);
        await closed(end);
      }
    });
  }

  for (const [name, burst] of Object.entries(BURSTS)) {
    test(`a listener on ${place} closes an authenticated connection that sends ${name} between its messages`, async () => {
      const end = await sendAround(true, (raw) => {
        raw.write(frames(0x80, 1));
        for (let i = 0; i < ROUNDS; i++) raw.write(Buffer.concat([burst, frames(0x82, 1)]));
        raw.write(frames(2, 2));
      });
      const isLast = (event?: SocketEvent): boolean => event?.type === "message" && event.bytes.byteLength === 3;
      const { all } = end.events;
      await end.events.until("the last message or the close", () => isLast(all.at(-1)) || all.at(-1)?.type === "close");
      assert.not(all.some(isLast));
    });
  }

  const countResponses = async (text: string): Promise<number> => {
    let count = 0;
    const port = await listen(path, {
      handlers: { "/page": { right: "none", respond: () => ({ body: `${count++}` }) } },
    });
    await send(port, text);
    return count;
  };

  test(`a listener on ${place} handles only the first of many pipelined requests`, async () => {
    assert.is(await countResponses(get(path).repeat(1_000)), 1);
  });

  test(`a listener on ${place} handles requests after it has broken a connection, whose parser is reused`, async () => {
    for (let i = 0; i < 3; i++) {
      assert.is(await countResponses(get(path, "Content-Length: 9\r\n")), 0);
      assert.is(await countResponses(get(path)), 1);
    }
  });

  test(`a listener on ${place} closes a connection whose GET request has a body, or costly headers`, async () => {
    const long = ["Host", "Origin", "Sec-WebSocket-Protocol"].map((name) => `${name}: xn--${"a".repeat(600)}\r\n`);
    const bodies = ["Transfer-Encoding: chunked\r\n", "Content-Length: 9\r\n"];
    for (const headers of [...bodies, ...long, "X: y\r\n".repeat(150)]) {
      assert.is(await countResponses(get(path, headers)), 0, headers);
    }
  });

  test(`a listener on ${place} does not upgrade a connection that sends more before the response`, async () => {
    let count = 0;
    const port = await listen(path, {}, (socket) => {
      count++;
      socket.terminate();
    });
    await send(port, upgradeTo("websocket", path));
    await send(port, `${upgradeTo("websocket", path)}early`);
    assert.is(count, 1);
  });

  test(`a listener on ${place} closes a connection whose response does not end`, async () => {
    const handlers = { "/page": { right: "none", respond: () => new Promise<never>(() => {}) } } as const;
    await send(await listen(path, { handlers, upgradeTimeoutMs: 50 }), get(path));
  });
}

/**
 * Returns both ends of an authenticated connection. The client is that of `ws`, which responds to pings and reports
 * them.
 */
async function openWebSocket() {
  const { listener, url, accepted } = await serve({ maxMessageBytes: 100_000 });
  afterTest(() => void listener.close());
  const client = new WebSocket(url);
  await once(client, "open");
  return { client, ...(await accepted.when("the connection")) };
}

test("a listener accepts any number of messages in fragments of 4 KiB with an empty last fragment", async () => {
  const { client, events } = await openWebSocket();
  for (let i = 0; i < 5_000; i++) {
    for (const bytes of i % 100 === 0 ? [4_096, 4_096, 7] : [10]) client.send(new Uint8Array(bytes), { fin: false });
    client.send(new Uint8Array(0));
  }
  await events.until("the last message or the close", () => events.all.length === 5_000 || client.readyState > 1);
  assert.is(events.all.at(-1)?.type, "message");
});

test("a listener keeps only the first and the most recent ping of a peer that does not read", async () => {
  const { client, socket, events } = await openWebSocket();
  const pongs = new Events<string>();
  client.on("pong", (data) => pongs.add(String(data))).pause();
  socket.send(new Uint8Array(32 * 1024 * 1024));
  for (let i = 1; i <= 50; i++) client.ping(`${i}`);
  client.send(new Uint8Array(1));
  await events.when("the message after the pings");
  client.resume();
  await pongs.when("the last pong", (data) => data === "50");
  assert.equal(pongs.all, ["1", "50"]);
});

test("a client closes its connection to a server that floods it with pings", async () => {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  afterTest(() => server.close());
  server.on("connection", (socket) => {
    for (let i = 0; i < 1_000; i++) socket.ping();
  });
  await once(server, "listening");
  const end = connect(network, `ws://127.0.0.1:${(server.address() as net.AddressInfo).port}`);
  assert.match((await closed(end)).reason, /too many pings/);
});

test("a listener closes a connection that sends more bytes than a request can have", async () => {
  const listener = await network.listen({ ...LISTEN, security, upgradeTimeoutMs: 600_000 }, () => {});
  afterTest(() => void listener.close());
  const socket = tls.connect({ port: listener.port, host: "127.0.0.1", rejectUnauthorized: false });
  await once(socket, "secureConnect");
  // An HTTP parser skips any number of empty lines.
  await sendOn(socket, "\r\n".repeat(100_000));
});

test("invalid input that follows a request for TLS at once only closes its connection", async () => {
  const server = createServer({ maxHeaderSize: 100_000 });
  const listener = await (await share("/node", server)).listen({ ...LISTEN, security }, () => {});
  afterTest(() => void listener.close());
  // The request fills one read of 64 KiB, so that the invalid input arrives with the next read.
  const request = upgradeTo("tls/1.3", "/node").padStart(64 * 1024, "\n");
  for (let i = 0; i < 20; i++) await send(listener.port, request + "x".repeat(100_000));
});

const withLength = (bytes: number, ...parts: Uint8Array[]): Buffer => {
  const length = Buffer.alloc(bytes);
  length.writeUIntBE(Buffer.concat(parts).length, 0, bytes);
  return Buffer.concat([length, ...parts]);
};
const hex = (text: string): Buffer => Buffer.from(text, "hex");

/** Returns a ClientHello of TLS 1.3 (RFC 8446, section 4.1.2), in records of at most `recordBytes`. */
function clientHello({ authorities = 0, hasKeyShare = true, recordBytes = 16_000 }): Buffer {
  const extension = (type: string, ...content: Uint8Array[]) => Buffer.concat([hex(type), withLength(2, ...content)]);
  const extensions = [
    extension("002b", hex("020304")), // supported_versions
    extension("000a", hex("0002001d")), // supported_groups: X25519
    extension("000d", hex("00020403")), // signature_algorithms
    extension("0033", withLength(2, ...(hasKeyShare ? [extension("001d", Buffer.alloc(32, 9))] : []))),
    ...(authorities > 0 ? [extension("002f", withLength(2, hex("00023000".repeat(authorities))))] : []),
  ];
  const body = [hex("0303"), Buffer.alloc(32), hex("00000213010100"), withLength(2, ...extensions)];
  const message = Buffer.concat([hex("01"), withLength(3, ...body)]);
  const starts = Array.from({ length: Math.ceil(message.length / recordBytes) }, (_, i) => i * recordBytes);
  return Buffer.concat(starts.flatMap((at) => [hex("160301"), withLength(2, message.subarray(at, at + recordBytes))]));
}

for (const isUpgrade of [false, true]) {
  test(`TLS ${isUpgrade ? "after an upgrade" : "on a port of its own"} accepts only a short ClientHello that needs no second one`, async () => {
    const listener = await (isUpgrade ? await share("/node") : network).listen({ ...LISTEN, security }, () => {});
    afterTest(() => void listener.close());
    const hasResponse = async (...segments: Uint8Array[]): Promise<boolean> => {
      const socket = net.connect({ port: listener.port, host: "127.0.0.1", noDelay: true }).on("error", () => {});
      if (isUpgrade) {
        socket.write(upgradeTo("tls/1.3", "/node"));
        await once(socket, "data");
      }
      const response = new Promise<boolean>((resolve) => {
        socket.once("data", (chunk) => resolve(chunk[0] === 0x16)).once("close", () => resolve(false));
      });
      for (const segment of segments)
        await new Promise((resolve) => socket.write(segment, () => setImmediate(resolve)));
      return response.finally(() => socket.destroy());
    };
    const ordinary = clientHello({ authorities: 10 });
    assert.ok(await hasResponse(ordinary.subarray(0, 3), ordinary.subarray(3, 50), ordinary.subarray(50)));
    const costly = [{ authorities: 2_000 }, { authorities: 16_000, recordBytes: 999 }, { hasKeyShare: false }];
    for (const options of costly) assert.not(await hasResponse(clientHello(options)), JSON.stringify(options));
    // Two chunks of invalid input have ended a process of Deno.
    for (let i = 0; i < 20; i++) assert.not(await hasResponse(Buffer.concat([hex("16"), Buffer.alloc(150_000)])));
    for (let at = 5; at < ordinary.length; at += 3) await hasResponse(ordinary.with(at, 0xff));
    assert.ok(await hasResponse(ordinary));
  });
}

test("TLS accepts a client whose only key share is of X25519, P-256 or P-384", async () => {
  const { port, close } = await network.listen({ ...LISTEN, security }, () => {});
  afterTest(() => void close());
  for (const ecdhCurve of ["X25519", "P-256:X25519", "P-384:X25519"]) {
    const socket = tls.connect({ port, host: "127.0.0.1", rejectUnauthorized: false, ecdhCurve });
    await once(socket, "secureConnect");
    socket.destroy();
  }
});

test("a server of Conclave does not parse the requests that follow a pipelined request", async () => {
  let count = 0;
  const server = createHttpServer((request) => {
    count++;
    admitRequest(request);
  });
  // As on the port of a node. On Bun, only such connections have a parser that can be stopped.
  const front = net.createServer((socket) => server.emit("connection", socket));
  afterTest(() => void front.close());
  await once(front.listen(0, "127.0.0.1"), "listening");
  await send((front.address() as net.AddressInfo).port, get("").repeat(1_000));
  assert.ok(count > 0 && count < 5, `${count} requests`);
});

test("the limit for unauthenticated connections also counts connections without an address, as on a Unix socket", () => {
  const unauthenticated = new UnauthenticatedConnections(60_000);
  afterTest(() => unauthenticated.breakAll());
  const connections = Array.from({ length: 1_002 }, () => new net.Socket());
  for (const connection of connections) unauthenticated.add(connection);
  assert.is(
    connections.findLastIndex(({ destroyed }) => destroyed),
    1,
  );
});

test.run();
