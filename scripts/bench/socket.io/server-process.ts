/**
 * A web server with chat rooms and a slow login route: `node server-process.ts JSON`. It uses the built package, because
 * loading TypeScript would make a restart seconds longer.
 */

import { createHmac } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { Session } from "node:inspector/promises";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import type { ClusterNode, FixedHostsOptions, OneHostOptions } from "../../../src/index.ts";
import type { System } from "./results.ts";
import { serve } from "./serve.ts";

const LOGIN_MS = 3_000;

const load = (file: string) => import(new URL(`../../../dist/${file}`, import.meta.url).href);
const loadConclave = (): Promise<typeof import("../../../src/index.ts")> => load("index.js");
const loadAdapter = (): Promise<typeof import("../../../src/adapters/socket.io.ts")> => load("adapters/socket.io.js");

export interface ServerOptions {
  readonly system: System;
  readonly port: number;
  readonly joinOptions: FixedHostsOptions | OneHostOptions;
}

interface Rooms {
  /** Null for Socket.IO on one server, which needs no adapter. */
  readonly node: ClusterNode | null;
  createToken(user: string): string;
}

const { system, port, joinOptions }: ServerOptions = JSON.parse(process.argv[2] ?? "");
const server = createServer((request, response) => {
  const [path, user = ""] = (request.url ?? "").split("?");
  if (path === "/login") setTimeout(() => response.end(createToken(user)), LOGIN_MS);
  else response.end();
});

async function startConclave(): Promise<Rooms> {
  const { defineActor, join } = await loadConclave();
  const room = defineActor({
    name: "room",
    state: () => ({}),
    volatile: true,
    args: { hello: v.tuple([]), say: v.tuple([v.string()]) },
    methods: { hello: () => "hello", say: ({ broadcast }, text: string) => void broadcast(text) },
  });
  const node = await join({ ...joinOptions, server, actors: [room] });
  const grant = { allow: { actors: ["room/"] }, expiresInMs: 3_600_000 };
  return { node, createToken: (subject) => node.client.accessToken({ ...grant, subject }) };
}

async function startSocketIo(): Promise<Rooms> {
  const { Server } = await import("socket.io");
  const io = new Server(server, { transports: ["websocket"] });
  const node = "peers" in joinOptions ? await (await loadConclave()).join(joinOptions) : null;
  if (node !== null) io.adapter((await loadAdapter()).createAdapter(node.client));
  const secret = process.env["CONCLAVE_SECRET"] ?? "";
  const sign = (user: string): string => `${user}.${createHmac("sha256", secret).update(user).digest("hex")}`;
  io.use(({ handshake }, next) => {
    const token = String(handshake.auth["token"]);
    next(token === sign(token.split(".")[0] ?? "") ? undefined : new Error("wrong token"));
  });
  io.on("connection", (socket) => {
    socket.on("hello", (response) => response("hello"));
    socket.on("enter", (room, response) => {
      void socket.join(room);
      response();
    });
    socket.on("move", (room, cursor) => socket.volatile.to(room).emit("moved", cursor, socket.id));
    socket.on("say", (room, text, response) => {
      io.to(room).emit("said", text);
      response();
    });
  });
  return { node, createToken: sign };
}

/** Collects in all threads, because the node has a thread of its own. */
async function collectGarbage(): Promise<void> {
  const session = new Session();
  session.connect();
  const message = JSON.stringify({ id: 1, method: "HeapProfiler.collectGarbage" });
  session.on("NodeWorker.attachedToWorker", ({ params: { sessionId } }) => {
    void session.post("NodeWorker.sendMessageToWorker", { sessionId, message });
  });
  await session.post("NodeWorker.enable", { waitForDebuggerOnStart: false });
  await session.post("HeapProfiler.collectGarbage");
  await sleep(1_500);
  session.disconnect();
}

const { node, createToken } = await (system === "Conclave" ? startConclave() : startSocketIo());
await node?.client.put("ready", "yes", { timeoutMs: 60_000 });
await once(server.listen(port, "127.0.0.1"), "listening");

const functions = {
  isLeader: () => node?.isLeader === true,
  createTokens: (count: number) => Array.from({ length: count }, (_, user) => createToken(`user${user}`)),
  collectGarbage,
};
export type ServerFunctions = typeof functions;
serve(functions);
