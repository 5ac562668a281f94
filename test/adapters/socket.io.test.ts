/** The adapter for Socket.IO, with real servers and clients. */

// @other-packages

import { hash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { setImmediate } from "node:timers/promises";
import { Server, type ServerOptions } from "socket.io";
import { io as connectTo, type Socket } from "socket.io-client";
import * as assert from "uvu/assert";
import { WebSocket } from "ws";
import { type AdapterOptions, createAdapter } from "../../src/adapters/socket.io.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import { type Client, hasCode } from "../../src/client.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { command, Running } from "../end-to-end/cluster.ts";
import { Events } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("adapters: socket.io");

interface Site {
  readonly io: Server;
  readonly client: Client;
  readonly url: string;
  /** Connects another client to this server. */
  connect(namespace?: string): Promise<Socket>;
}

let cluster: Promise<TestCluster> | null = null;
let groups = 0;
test.after(async () => (await cluster)?.close());

/** Starts Socket.IO servers that share their clients. */
async function withServers(
  count: number,
  body: (...sites: Site[]) => Promise<void>,
  { adapter, server }: { readonly adapter?: AdapterOptions; readonly server?: Partial<ServerOptions> } = {},
): Promise<void> {
  cluster ??= testCluster({ nodes: 1 });
  const running = await cluster;
  const name = `servers of test ${++groups}`;
  const sockets: Socket[] = [];
  const servers: Server[] = [];
  const start = async (): Promise<Site> => {
    const http = createServer();
    const client = await running.connect();
    const io = new Server(http, { ...server, adapter: createAdapter(client, { name, ...adapter }) });
    servers.push(io);
    await once(http.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`;
    const connect = async (namespace = "/"): Promise<Socket> => {
      const socket = connectTo(`${url}${namespace}`, {
        transports: ["websocket"],
        forceNew: true,
        reconnectionDelay: 10,
      });
      sockets.push(socket);
      await eventOf(socket, "connect");
      return socket;
    };
    return { io, client, url, connect };
  };
  try {
    const sites = await Promise.all(Array.from({ length: count }, start));
    for (const { io } of sites) while ((await io.of("/").adapter.serverCount()) < count) await setImmediate();
    await body(...sites);
  } finally {
    for (const socket of sockets) socket.disconnect();
    await Promise.all(servers.map((io) => io.close()));
  }
}

const eventOf = (socket: Socket, name: string): Promise<unknown[]> =>
  new Promise((resolve) => void socket.once(name, (...args: unknown[]) => resolve(args)));

/** Returns the error of a request, which has the responses that arrived in time. */
const errorOf = (request: Promise<unknown>): Promise<Error & { readonly responses?: unknown[] }> =>
  request.then(
    () => assert.unreachable("the request succeeds"),
    (error) => error,
  );

/** Gives a call the clock of the test for the timeouts that it starts, so that a stall does not make them expire. */
function withSteadyTimers<T>(call: () => T): T {
  const { setTimeout } = globalThis;
  Object.assign(globalThis, { setTimeout: (fire: () => void, ms: number) => standardClock.setTimer(ms, fire) });
  try {
    return call();
  } finally {
    Object.assign(globalThis, { setTimeout });
  }
}

/** Returns the events that a client receives before the event "end". */
async function eventsOf(socket: Socket): Promise<unknown[][]> {
  const events: unknown[][] = [];
  socket.onAny((...event) => void events.push(event));
  await eventOf(socket, "end");
  socket.offAny();
  return events.slice(0, -1);
}

test("a server ignores messages and members of its topic that are not from a server", () =>
  withServers(
    1,
    async ({ io, client }) => {
      const next = new Promise((resolve) => io.on("valid", resolve));
      io.on("connection", () => assert.unreachable("another client has forged a connection"));
      await using _member = await client.presence("forged", { value: { toString: 1 } });
      const envelopeOf = (fields: object) => ({
        from: "other",
        content: [JSON.stringify({ namespace: "/", id: "", ...fields })],
      });
      const invalid = [
        { type: "broadcast" },
        { type: "emit", args: ["error"] },
        { type: "emit", args: ["connection"] },
      ];
      for (const message of [null, { from: "other", content: ["{"] }, ...invalid.map(envelopeOf)]) {
        await client.publish("forged", message);
      }
      await client.publish("forged", envelopeOf({ type: "emit", args: ["valid", 1] }));
      assert.is(await next, 1);
      assert.is(await io.of("/").adapter.serverCount(), 1);
    },
    { adapter: { name: "forged" } },
  ));

test("broadcasts reach the clients of all servers once, with the same values", () =>
  withServers(3, async (a, b, c) => {
    const sockets = await Promise.all([a, b, c].map(({ connect }) => connect()));
    const received = sockets.map(eventsOf);
    const date = new Date(0);
    a.io.emit("values", 1, "2", {
      list: [null, undefined, Number.NaN, date],
      none: undefined,
      bytes: Buffer.from([3, 4]),
    });
    a.io.emit("end");
    for (const events of await Promise.all(received)) {
      const expected = { list: [null, null, null, date.toJSON()], bytes: Buffer.from([3, 4]) };
      assert.equal(events, [["values", 1, "2", expected]]);
    }
  }));

test("rooms span all servers, and `except`, `local` and broadcasts of sockets leave out the others", () =>
  withServers(3, async (a, b, c) => {
    const sockets = await Promise.all([a, b, c].map(({ connect }) => connect()));
    const [ownSocket, socketOfB, socketOfC] = [a, b, c].map(({ io }) => [...io.sockets.sockets.values()][0]);
    socketOfB?.join(["red", "green"]);
    socketOfC?.join("green");
    const received = sockets.map(eventsOf);
    a.io.volatile.emit("volatile"); // Socket.IO drops it if the last event is still being sent.
    a.io.to("red").to("green").emit("to red or green");
    a.io.to("green").except("red").emit("to green, but not to red");
    a.io.to(socketOfC?.id ?? "").emit("to one socket");
    a.io.local.emit("to clients of this server");
    ownSocket?.broadcast.emit("from a socket");
    a.io.emit("end");
    assert.equal(
      (await Promise.all(received)).map((events) => events.flat()),
      [
        ["volatile", "to clients of this server"],
        ["volatile", "to red or green", "from a socket"],
        ["volatile", "to red or green", "to green, but not to red", "to one socket", "from a socket"],
      ],
    );
  }));

test("broadcasts stay in their namespace, also in dynamic ones and in those that other servers do not have yet", () =>
  withServers(2, async (a, b) => {
    for (const { io } of [a, b]) io.of(/^\/tenant-\d+$/);
    const [own, other, tenant] = await Promise.all([a.connect(), b.connect(), b.connect("/tenant-1")]);
    const received = [own, other, tenant].map(eventsOf);
    assert.is((await a.io.of("/tenant-1").fetchSockets()).length, 1);
    assert.equal(await a.io.of("/only-here").fetchSockets(), []);
    a.io.of("/tenant-1").emit("to tenant 1");
    for (const name of ["/", "/tenant-1"]) a.io.of(name).emit("end");
    assert.equal(await Promise.all(received), [[], [], [["to tenant 1"]]]);
    const unknown = other?.io.socket("/unknown");
    assert.ok(unknown);
    assert.match(String(await eventOf(unknown, "connect_error")), /Invalid namespace/);
  }));

test("clients of all servers acknowledge a broadcast, also with binary data", () =>
  withServers(3, async (a, b, c) => {
    const sockets = await Promise.all([a, b, c, c].map(({ connect }) => connect()));
    for (const [i, socket] of sockets.entries()) socket.on("number", (callback) => callback(Buffer.from([i])));
    const acks: Buffer[] = await a.io.timeout(60_000).emitWithAck("number");
    assert.ok(acks.every((ack) => Buffer.isBuffer(ack)));
    assert.equal(acks.map(([i]) => i).sort(), [0, 1, 2, 3]);
    assert.equal(await a.io.to("an empty room").timeout(60_000).emitWithAck("number"), []);
    const [remote] = await a.io.in([...b.io.sockets.sockets.keys()]).fetchSockets();
    assert.equal(await remote?.timeout(60_000).emitWithAck("number"), Buffer.from([1]));

    sockets[2]?.off("number");
    const { responses } = await errorOf(withSteadyTimers(() => a.io.timeout(1_000).emitWithAck("number")));
    assert.is(responses?.length, 3, "the responses that arrived in time");
  }));

test("events that ask for an acknowledgement keep their order among other calls", () =>
  withServers(2, async (a, b) => {
    const socket = await b.connect();
    const events: unknown[] = [];
    socket.onAny((event, ack) => {
      events.push(event);
      ack?.();
    });
    b.io.on("server", (text, ack) => {
      b.io.emit(text);
      ack?.();
    });
    b.io.socketsJoin("room");
    const disconnected = eventOf(socket, "disconnect");
    const acks = [a.io.to("room").timeout(60_000).emitWithAck("first"), a.io.serverSideEmitWithAck("server", "second")];
    const fetched = a.io.in("room").fetchSockets();
    a.io.socketsLeave("room");
    a.io.emit("third");
    assert.equal([(await Promise.all(acks)).flat().length, (await fetched).length], [2, 1]);
    a.io.timeout(1).emit("goodbye", () => {});
    a.io.disconnectSockets();
    await disconnected;
    assert.equal(events, ["first", "second", "third", "goodbye"]);
  }));

test("a server that has just started sends its events in their order, also if it closes immediately", () =>
  withServers(
    1,
    async ({ client, connect }) => {
      const socket = await connect();
      socket.on("first", (ack) => ack("yes"));
      for (const closesEarly of [false, true]) {
        const received = eventsOf(socket);
        const io = new Server(createServer(), { adapter: createAdapter(client, { name: "starting" }) });
        const acks = io
          .timeout(closesEarly ? 1 : 60_000)
          .emitWithAck("first")
          .catch(() => []);
        io.emit("second");
        io.emit("end");
        if (!closesEarly) assert.equal(await acks, ["yes"]);
        await io.close();
        assert.equal(
          (await received).map(([event]) => event),
          ["first", "second"],
        );
      }
    },
    { adapter: { name: "starting" } },
  ));

test("`connectionStateRecovery: false` adds no argument to events, and timeouts can be strings", () =>
  withServers(
    2,
    async (a, b) => {
      const sockets = await Promise.all([a.connect(), b.connect()]);
      const received = sockets.map(eventsOf);
      a.io.emit("plain", 1);
      a.io.timeout("60000" as never).emit("end");
      assert.equal(await Promise.all(received), [[["plain", 1]], [["plain", 1]]]);
      assert.is((await a.io.timeout("60000" as never).fetchSockets()).length, 2);
    },
    { server: { connectionStateRecovery: false as never }, adapter: { timeoutMs: "60000" as never } },
  ));

test("`allRooms` returns the rooms of all servers, also of a server of release 0.1.0", () =>
  withServers(
    2,
    async (a, b) => {
      const ids = (await Promise.all([a.connect(), b.connect()])).map(({ id }) => id);
      a.io.local.socketsJoin(["red", "green"]);
      b.io.local.socketsJoin(["green", "blue"]);
      const respond = ({ from, content }: { from: string; content: [string] }): void => {
        const values = [{ id: "old", handshake: {}, rooms: ["old", "gray"], data: {} }];
        const response = { ...JSON.parse(content[0]), type: "response", values, isLast: true };
        void b.client.publish(`rooms#${from}`, { from: "old", content: [JSON.stringify(response)] });
      };
      await using _requests = await b.client.subscribe("rooms", respond);
      await using _member = await b.client.presence("rooms", { value: "old" });
      const adapter = a.io.of("/").adapter as Server["sockets"]["adapter"] & { allRooms(): Promise<Set<string>> };
      while ((await adapter.serverCount()) < 3) await setImmediate();
      assert.equal(await adapter.allRooms(), new Set([...ids, "red", "green", "blue", "old", "gray"]));
    },
    { adapter: { name: "rooms" } },
  ));

test("sockets of all servers can be listed, moved between rooms, and disconnected", () =>
  withServers(2, async (a, b) => {
    const [own, other] = await Promise.all([a.connect(), b.connect()]);
    const [socket] = b.io.sockets.sockets.values();
    assert.ok(socket);
    socket.data = { name: "ann" };
    Object.assign(socket.handshake, { sessionStore: { socket } }); // As some session middleware does.
    a.io.in(socket.id).socketsJoin(["red", "green"]);
    a.io.in("red").socketsLeave("green");
    const [remote] = await a.io.in("red").fetchSockets();
    assert.equal([remote?.id, remote?.data, [...(remote?.rooms ?? [])]], [socket.id, socket.data, [socket.id, "red"]]);
    assert.equal(remote?.handshake.headers, socket.handshake.headers);
    assert.is((await a.io.fetchSockets()).length, 2);
    assert.equal(
      (await a.io.local.fetchSockets()).map(({ id }) => id),
      [own?.id],
    );
    assert.equal(await a.io.allSockets(), new Set([own?.id, other?.id]));

    const left = [own, other].map((client) => eventOf(client as Socket, "disconnect"));
    remote?.disconnect();
    await left[1];
    a.io.disconnectSockets(true);
    await left[0];
    assert.equal(await b.io.fetchSockets(), []);
  }));

test("a subclass of the server can set the adapter in its constructor, which may have other parameters", () =>
  withServers(1, async ({ io, client }) => {
    class ChatServer extends Server {
      constructor(chat: { readonly name: string }) {
        super(createServer());
        this.adapter(createAdapter(client, chat));
      }
    }
    const chats = [new ChatServer({ name: "chat" }), new ChatServer({ name: "chat" })];
    for (const chat of chats) while ((await chat.of("/").adapter.serverCount()) < 2) await setImmediate();
    assert.is(await io.of("/").adapter.serverCount(), 1);
    await Promise.all(chats.map((chat) => chat.close()));
  }));

test("servers send events to each other, and respond to them", () =>
  withServers(3, async (a, b, c) => {
    a.io.on("sum", () => assert.unreachable("the sender does not get its own event"));
    b.io.on("sum", (x, y, callback) => callback(x + y));
    c.io.on("sum", (x, y, callback) => callback(Buffer.from([x, y])));
    assert.equal(new Set(await a.io.serverSideEmitWithAck("sum", 1, 2)), new Set([3, Buffer.from([1, 2])]));
    const received = Promise.all([b, c].map(({ io }) => new Promise((resolve) => io.once("news", resolve))));
    a.io.serverSideEmit("news", { text: "hello" });
    assert.equal(await received, [{ text: "hello" }, { text: "hello" }]);
  }));

test("a request fails if a server does not respond in time", () =>
  withServers(
    3,
    async (a, b) => {
      b.io.on("request", (callback) => callback("response"));
      const { message, responses } = await errorOf(a.io.serverSideEmitWithAck("request"));
      assert.is(message, "timeout reached: missing 1 responses");
      assert.equal(responses, ["response"]);
    },
    { adapter: { timeoutMs: 3_000 } },
  ));

test("a request does not wait for servers that are closed or have lost their connection", () =>
  withServers(4, async (a, b, c, d) => {
    await Promise.all([a, b, c, d].map(({ connect }) => connect()));
    b.io.on("request", (callback) => callback("response"));
    c.io.on("request", () => void c.io.close());
    d.io.on("request", () => void d.client.close());
    assert.equal(await a.io.serverSideEmitWithAck("request"), ["response"]);
    assert.is((await a.io.fetchSockets()).length, 2);
  }));

test.slow("a request does not wait for a process that is killed", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const url = cluster.members.map((member) => member.url);
    const [runtime, args] = command(path.join(import.meta.dirname, "socket.io-server.ts"), ...url);
    const other = new Running(runtime, args);
    try {
      await other.text(/ready/);
      const io = new Server(createServer(), { adapter: createAdapter(await cluster.connect()) });
      const responses = io.serverSideEmitWithAck("request");
      await other.text(/received/);
      await other.kill("SIGKILL");
      assert.equal(await responses, []);
      await io.close();
    } finally {
      await other.kill("SIGKILL");
    }
  }),
);

const MiB = 1024 * 1024;

/** Shortens a large value, because a failure would otherwise print it. */
const digestOf = (value: unknown): string => hash("sha256", Buffer.isBuffer(value) ? value : JSON.stringify(value));

test.slow("a server that is blocked for a moment gets a large event and a burst", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const url = cluster.members.map((member) => member.url);
    const other = new Running(...command(path.join(import.meta.dirname, "socket.io-server.ts"), ...url));
    try {
      await other.text(/ready/);
      const io = new Server(createServer(), { adapter: createAdapter(await cluster.connect()) });
      await io.fetchSockets();
      for (const [i, count] of [1, 320].entries()) {
        io.serverSideEmit("block", 2_000);
        for (let sent = 0; sent < count; sent++) io.serverSideEmit("text", "x".repeat((40 * MiB) / count));
        assert.equal(await io.serverSideEmitWithAck("length"), [(i + 1) * 40 * MiB]);
      }
      await io.close();
    } finally {
      await other.kill("SIGKILL");
    }
  }),
);

test("large events of two servers reach all clients, in their order among small events", () =>
  withServers(2, async (a, b) => {
    const received = (await Promise.all([a.connect(), b.connect()])).map(eventsOf);
    const values = [1, "ü".repeat(MiB), 2, randomBytes(2 * MiB), 3];
    for (const value of values) for (const [name, { io }] of Object.entries({ a, b })) io.emit(name, value);
    await a.io.fetchSockets();
    a.io.emit("end");
    for (const events of await Promise.all(received)) {
      for (const sender of ["a", "b"]) {
        const own = events.filter(([name]) => name === sender).map(([, value]) => digestOf(value));
        assert.equal(own, values.map(digestOf));
      }
    }
  }));

test("requests, acknowledgements, responses and the details of sockets can be large", () =>
  withServers(
    2,
    async (a, b) => {
      const data = randomBytes(1.5 * MiB);
      const client = await b.connect();
      for (const socket of b.io.sockets.sockets.values()) socket.data = data;
      for (const echo of [client, b.io] as Pick<Socket, "on">[]) echo.on("echo", (value, callback) => callback(value));
      const results = [
        await a.io.timeout(60_000).emitWithAck("echo", data),
        await a.io.serverSideEmitWithAck("echo", data),
        (await a.io.fetchSockets()).map((socket) => socket.data),
      ];
      assert.equal(results.flat().map(digestOf), Array(3).fill(digestOf(data)));
    },
    { server: { maxHttpBufferSize: 2 * MiB } },
  ));

test("other servers deliver the same values as Socket.IO's own parser", () =>
  withServers(2, async (a, b) => {
    const received = (await Promise.all([a.connect(), b.connect()])).map(eventsOf);
    const itself = { a: 1, toJSON: () => itself };
    const values = [
      JSON.parse(`${"[".repeat(1_500)}${"]".repeat(1_500)}`),
      JSON.parse('{"__proto__":{"a":1},"lone":"\\ud800"}'),
      [new Date(0), Object("text"), Object(1), new Map([[1, 2]]), itself, { toJSON: () => new Date(0) }],
      { named: { toJSON: (key: string) => `key ${key}` } },
      [Float32Array.of(1), new ArrayBuffer(0), new Date(0), Object(1), { toJSON: () => ({ bytes: Buffer.of(1) }) }],
    ];
    for (const value of values) a.io.emit("value", value);
    a.io.emit("end");
    const [own = [], other = []] = await Promise.all(received);
    assert.is(own.length, values.length);
    assert.equal(
      other.map((event) => JSON.stringify(event)),
      own.map((event) => JSON.stringify(event)),
    );
  }));

test.slow("an event that other servers can't get throws, and no client gets it", () =>
  withServers(1, async ({ io, connect }) => {
    const received = eventsOf(await connect());
    const isTooLarge = (error: unknown): boolean => hasCode(error, "TOO_LARGE");
    assert.throws(() => io.emit("file", Buffer.alloc(64 * MiB)), isTooLarge);
    assert.throws(() => io.serverSideEmit("file", Buffer.alloc(64 * MiB)), isTooLarge);
    io.emit("end");
    assert.is((await received).length, 0);
  }),
);

for (const closed of ["io", "client"] as const) {
  test(`\`${closed}.close\` sends the events that still wait, with the bytes that they had at \`emit\``, () =>
    withServers(2, async (a, b) => {
      const received = eventsOf(await b.connect());
      const warnings = collectWarningsStartingWith("Other Socket.IO servers");
      const reused = Buffer.of(1);
      a.io.emit("large", "x".repeat(3 * MiB));
      a.io.emit("small", reused);
      reused.fill(2);
      a.io.emit("end");
      await a[closed].close();
      const [large, small] = await received;
      assert.equal([large?.[0], small, warnings], ["large", ["small", Buffer.of(1)], []]);
    }));
}

test("a server of release 0.1.0 gets no parts for an event that fits, nor for its `fetchSockets`", () =>
  withServers(
    1,
    async ({ io, client, connect }) => {
      collectWarningsStartingWith("`fetchSockets`");
      const messages = new Events<{ readonly type: string; readonly values?: { data: string }[]; isLast?: boolean }>();
      const onMessage = ({ content }: { content?: [string] }) =>
        messages.add(JSON.parse(content?.[0] ?? '{"type":"part"}'));
      await using _requests = await client.subscribe("mixed", onMessage);
      await using _replies = await client.subscribe("mixed#old", onMessage);
      await Promise.all([connect(), connect(), connect()]);
      const lengths = [700_000, 700_000, 2 * MiB];
      for (const [i, socket] of [...io.sockets.sockets.values()].entries()) socket.data = "x".repeat(lengths[i] ?? 0);
      io.to("vacant").emit("fits", "x".repeat(MiB - 180));
      const fetch = { type: "fetch", target: { rooms: [] }, namespace: "/", id: "1" };
      await client.publish("mixed", { from: "old", content: [JSON.stringify(fetch)] });
      await messages.when("the end of the response", ({ type, isLast }) => isLast === true || type === "part");
      assert.equal(new Set(messages.all.map(({ type }) => type)), new Set(["broadcast", "fetch", "response"]));
      assert.equal(
        messages.all.flatMap(({ values = [] }) => values.map(({ data }) => data.length)),
        [700_000, 700_000, undefined],
      );
    },
    { adapter: { name: "mixed" } },
  ));

const RECOVERY = { server: { connectionStateRecovery: {} } };

/** JSON that a client can send, and that no server can pass on. */
const HOSTILE_VALUES = {
  deep: `${"[".repeat(50_000)}${"]".repeat(50_000)}`,
  "barely too deep": `${"[".repeat(2_000)}${"]".repeat(2_000)}`,
};

/** Connects a client that writes its own packets, and responds to each event with the same value. */
async function connectHostile({ url }: Site, auth: string, value: string): Promise<WebSocket> {
  const socket = new WebSocket(`${url.replace("http", "ws")}/socket.io/?EIO=4&transport=websocket`);
  afterTest(() => socket.terminate());
  await once(socket, "message");
  socket.send(`40${auth}`);
  await once(socket, "message");
  return socket.on("message", (data) => socket.send(`43${/^42(\d+)/.exec(String(data))?.[1] ?? 0}[${value}]`));
}

for (const [kind, value] of Object.entries(HOSTILE_VALUES)) {
  test(`a client with a ${kind} \`auth\` is listed without it, and other sockets are listed in full`, () =>
    withServers(2, async (a, b) => {
      const warnings = collectWarningsStartingWith("`fetchSockets`");
      b.io.on("connection", (socket) => Object.assign(socket.data, { user: socket.handshake.auth["user"] }));
      await connectHostile(b, '{"user":"ann"}', "0");
      await connectHostile(b, `{"user":"eve","padding":${value}}`, "0");
      await connectHostile(b, `{"user":${value}}`, "0");
      assert.equal(
        (await a.io.fetchSockets()).map(({ handshake, data }) => [handshake.auth, data]),
        [
          [{ user: "ann" }, { user: "ann" }],
          [{}, { user: "eve" }],
          [{}, {}],
        ],
      );
      if (kind === "deep") assert.is(warnings.length, 1); // The same warning is not repeated.
    }));

  test(`a client's ${kind} acknowledgement and session neither crash its server nor end the recovery of others`, () =>
    withServers(
      2,
      async (a, b) => {
        collectWarningsStartingWith("Other Socket.IO servers");
        const client = await b.connect();
        const first = eventOf(client, "first");
        a.io.emit("first");
        await first;
        const reconnect = await loseConnection(client, b);
        const hostile = await connectHostile(b, `{"user":${value}}`, value);
        const [socket] = b.io.sockets.sockets.values();
        assert.ok(socket);
        socket.data = socket.handshake.auth;
        a.io.timeout(100).emit("question", () => {});
        await once(hostile, "message");
        hostile.close();
        await once(socket, "disconnect");
        await connectHostile(b, JSON.stringify({ pid: "x".repeat(900_000), offset: "" }), "0");
        await a.io.fetchSockets();
        await reconnect(b);
        assert.ok(client.recovered);
      },
      RECOVERY,
    ));
}

/** Lets a client lose its connection, and returns a function that connects it to another server. */
async function loseConnection(client: Socket, from: Site): Promise<(to: Site) => Promise<void>> {
  const [socket] = from.io.sockets.sockets.values();
  const lost = new Promise((resolve) => socket?.once("disconnect", resolve));
  client.io.reconnection(false);
  client.io.engine.close();
  await lost;
  return async ({ url }) => {
    Object.assign(client.io, { uri: url });
    await eventOf(client.connect(), "connect");
  };
}

test("a client that loses its connection recovers its rooms and missed events at another server", () =>
  withServers(
    3,
    async (a, b, c) => {
      const client = await a.connect();
      const { id } = client;
      const [socket] = a.io.sockets.sockets.values();
      Object.assign(socket?.data, { name: "ann" });
      socket?.join("red");
      const received = eventsOf(client);
      const first = eventOf(client, "first");
      b.io.emit("first");
      await first;
      const reconnect = await loseConnection(client, a);
      for (const [i, { io }] of [a, b, c].entries()) {
        io.to("red").emit(`from server ${i}`, Buffer.from([i]));
        io.to("green").emit("to another room");
        io.except("red").emit("not to this room");
        io.of("/other").emit("in another namespace");
        await io.fetchSockets(); // All servers that have responded have also received the events.
      }
      await a.io.close();
      await reconnect(b);
      c.io.to("red").emit("end");
      // The last argument is the offset.
      assert.equal(
        (await received).map((event) => event.slice(0, -1)),
        [["first"], ...[0, 1, 2].map((i) => [`from server ${i}`, Buffer.from([i])])],
      );
      const [restored] = b.io.sockets.sockets.values();
      assert.equal([client.recovered, client.id, restored?.data], [true, id, { name: "ann" }]);
    },
    RECOVERY,
  ));

test("a client recovers a large event at another server", () =>
  withServers(
    2,
    async (a, b) => {
      const client = await a.connect();
      const first = eventOf(client, "first");
      b.io.emit("first");
      await first;
      const reconnect = await loseConnection(client, a);
      a.io.emit("large", "x".repeat(2 * MiB));
      await a.io.fetchSockets();
      const received = eventsOf(client);
      await reconnect(b);
      b.io.emit("end");
      assert.equal(
        (await received).map(([name, text]) => [name, String(text).length]),
        [["large", 2 * MiB]],
      );
    },
    RECOVERY,
  ));

/** Lets a client recover its session at another server, with this offset. Returns its events; null if it can't recover. */
async function replay(client: Socket, from: Site, to: Site, offset: unknown): Promise<unknown[] | null> {
  const reconnect = await loseConnection(client, from);
  await to.io.fetchSockets();
  const received = eventsOf(Object.assign(client, { _lastOffset: offset }));
  await reconnect(to);
  to.io.local.emit("end"); // Not stored for a recovery.
  const events = await received;
  return client.recovered ? events.map(([name]) => name) : null;
}

test("a client that sends an earlier offset gets no event from before it connected or joined a room", () =>
  withServers(
    2,
    async (a, b) => {
      const emit = async (name: string, room: string[] = []): Promise<void> => {
        for (const { io } of [a, b]) {
          io.to(room).emit(name);
          await io.fetchSockets();
        }
      };
      const other = await b.connect();
      const first = eventOf(other, "first");
      await emit("first");
      const [foreignOffset] = await first;
      await emit("before the connection");
      const client = await a.connect();
      const greeting = eventOf(client, "greeting");
      b.io.emit("greeting");
      const [offset] = await greeting;
      await emit("before the join", ["red"]);
      a.io.local.socketsJoin("red");
      await emit("after the join", ["red"]);
      await a.io.fetchSockets();
      other.disconnect();
      const afterJoin = ["after the join", "after the join"];
      assert.equal(await replay(client, a, b, offset), afterJoin);
      assert.equal(await replay(client, b, a, offset), afterJoin, "the session keeps its joins");
      assert.is(await replay(client, a, b, foreignOffset), null);
      assert.is(await replay(client, b, a, "unknown:0 unknown 0"), null);
    },
    RECOVERY,
  ));

test("a client that has left a room does not recover the events that have excluded this room", () =>
  withServers(
    2,
    async (a, b) => {
      const client = await a.connect();
      const first = eventOf(client, "first");
      b.io.emit("first");
      const [offset] = await first;
      a.io.local.socketsJoin("spies");
      a.io.except("spies").emit("secret");
      a.io.local.socketsLeave("spies");
      assert.is(await replay(client, a, b, offset), null);
    },
    RECOVERY,
  ));

for (const method of ["leave", "leaveAll"] as const) {
  test(`a client does not recover without the events that its room had before \`${method}\` and a new join`, () =>
    withServers(
      2,
      async (a, b) => {
        const client = await a.connect();
        const [socket] = a.io.sockets.sockets.values();
        assert.ok(socket);
        await socket.join("red");
        const first = eventOf(client, "first");
        b.io.emit("first");
        const [offset] = await first;
        a.io.to("red").emit("missed");
        await socket[method as "leave"]("red"); // The types of Socket.IO declare `leaveAll` as private.
        await socket.join("red");
        assert.is(await replay(client, a, b, offset), null);
      },
      RECOVERY,
    ));
}

test.run();
