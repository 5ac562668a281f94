/** All pages of a measurement, spread evenly over the servers: `node pages-process.ts JSON`. */

import { once } from "node:events";
import * as net from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { io } from "socket.io-client";
import { connect } from "../../../src/browser.ts";
import type { Actor } from "../../../src/index.ts";
import { TIMEOUT_MS } from "../comparison.ts";
import { SMALL_ROOM_SIZE, type System } from "./results.ts";
import { serve } from "./serve.ts";

export interface PagesOptions {
  readonly system: System;
  readonly ports: readonly number[];
}

interface Page {
  hello(): Promise<unknown>;
  /** Joins a room, also again after each loss of the connection. */
  enter(room: string): Promise<unknown>;
  say(room: string): Promise<unknown>;
  /** Sends a volatile message to the other pages of a room. */
  move(room: string): unknown;
  close(): unknown;
}

type Room = Actor<
  object,
  { hello(): void; say(context: unknown, text: string): void },
  unknown,
  unknown,
  "room",
  never
>;
const TEXT = "x".repeat(100);
const CURSOR = { x: 120, y: 345 };
const FRAME_MS = 1_000 / 60;
const LARGE_ROOM = "all";
const ROUND_TRIP_MS = 400;
const WARM_UP_PAGES = 30;
/** The number of pages that connect or call at the same time. */
const CONCURRENCY = 20;

const { system, ports }: PagesOptions = JSON.parse(process.argv[2] ?? "");
const pages: Page[] = [];
let tokens: readonly string[] = [];
let [deliveries, logins] = [0, 0];
/** The users whose pages have lost a room, and have entered it again. */
const returned = new Set<number>();
let onChange = (): void => {};

function countDelivery(): void {
  deliveries++;
  onChange();
}

function countReturn(user: number): void {
  returned.add(user);
  onChange();
}

/** Resolves when the condition holds, or after a timeout. The caller reports what is missing. */
async function waitUntil(isDone: () => boolean, timeoutMs: number): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = setTimeout(resolve, timeoutMs);
  onChange = () => void (isDone() && resolve());
  onChange();
  await promise;
  clearTimeout(timer);
}

async function openConclavePage(port: number, user: number): Promise<Page> {
  // A page comes with its first token, so that the cost of a connection includes no HTTP request.
  let first = tokens[user];
  const accessToken = async (): Promise<string> => {
    const token = first;
    first = undefined;
    if (token !== undefined) return token;
    logins++;
    return (await fetch(`http://127.0.0.1:${port}/login?user${user}`)).text();
  };
  const client = await connect({ nodes: [`ws://127.0.0.1:${port}/conclave`], accessToken, timeoutMs: TIMEOUT_MS });
  const actorOf = (room: string) => client.actor<Room>("room", room);
  return {
    hello: () => actorOf(LARGE_ROOM).hello(),
    enter: (room) =>
      actorOf(room).subscribe(countDelivery, { onGap: () => countReturn(user), onVolatile: countDelivery }),
    say: (room) => actorOf(room).say(TEXT),
    move: (room) => actorOf(room).sendVolatile(CURSOR),
    close: () => client.close(),
  };
}

async function openSocketIoPage(port: number, user: number): Promise<Page> {
  const auth = { token: tokens[user] };
  const socket = io(`ws://127.0.0.1:${port}`, { transports: ["websocket"], forceNew: true, auth });
  socket.on("said", countDelivery).on("moved", countDelivery);
  return {
    hello: () => socket.emitWithAck("hello"),
    enter: async (room) => {
      await socket.emitWithAck("enter", room);
      socket.on("connect", () => socket.emit("enter", room, () => countReturn(user)));
    },
    say: (room) => socket.emitWithAck("say", room, TEXT),
    move: (room) => socket.emit("move", room, CURSOR),
    close: () => socket.close(),
  };
}

const openPage = system === "Conclave" ? openConclavePage : openSocketIoPage;

async function openInLargeRoom(user: number): Promise<Page> {
  const page = await openPage(ports[user % ports.length] ?? 0, user);
  await page.enter(LARGE_ROOM);
  return page;
}

async function forEach(count: number, work: (index: number) => Promise<unknown> | undefined): Promise<void> {
  for (let at = 0; at < count; at += CONCURRENCY) {
    await Promise.all(Array.from({ length: Math.min(CONCURRENCY, count - at) }, (_, i) => work(at + i)));
  }
}

const smallRoomOf = (user: number): string => `room${Math.floor(user / SMALL_ROOM_SIZE)}`;

/** Times a new page through a proxy with a long round trip. TCP, TLS and the request for the token do not count. */
async function countRoundTrips(action: "hello" | "enter", port: number): Promise<number> {
  const proxy = net.createServer({ noDelay: true }, (near) => {
    const far = net.connect({ host: "127.0.0.1", port, noDelay: true });
    const forward = (from: net.Socket, to: net.Socket): void => {
      from.on("data", (bytes) => void sleep(ROUND_TRIP_MS / 2).then(() => to.write(bytes)));
      from.on("error", () => {}).on("close", () => to.destroy());
    };
    forward(near, far);
    forward(far, near);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const startMs = performance.now();
  const page = await openPage((proxy.address() as net.AddressInfo).port, 0);
  await page[action]("other");
  const roundTrips = Math.floor((performance.now() - startMs) / ROUND_TRIP_MS);
  await page.close();
  proxy.close();
  return roundTrips;
}

const functions = {
  async warmUp(given: readonly string[]) {
    tokens = given;
    await forEach(WARM_UP_PAGES, async (i) => {
      const page = await openInLargeRoom(i % tokens.length);
      await page.hello();
      await page.close();
    });
  },
  countRoundTrips,
  connect: () =>
    forEach(tokens.length, async (user) => {
      pages[user] = await openInLargeRoom(user);
    }),
  enterSmallRooms: () => forEach(pages.length, (user) => pages[user]?.enter(smallRoomOf(user))),
  /**
   * In each round, one page of each room says something, and all pages receive it before the next round. Returns the
   * number of deliveries.
   */
  async broadcast(rooms: "large" | "small", rounds: number) {
    const before = deliveries;
    const size = rooms === "large" ? pages.length : SMALL_ROOM_SIZE;
    const say = (user: number) => pages[user]?.say(rooms === "large" ? LARGE_ROOM : smallRoomOf(user));
    for (let round = 0; round < rounds; round++) {
      const expected = deliveries + pages.length;
      await forEach(Math.ceil(pages.length / size), (room) => say(room * size));
      await waitUntil(() => deliveries >= expected, 10_000);
    }
    return deliveries - before;
  },
  /** Like `broadcast` in small rooms, but with volatile messages, which their senders do not receive. */
  async moveCursors(rounds: number) {
    const before = deliveries;
    const senders = [...pages.keys()].filter((user) => user % SMALL_ROOM_SIZE === 0);
    for (let round = 0; round < rounds; round++) {
      const expected = deliveries + pages.length - senders.length;
      for (const user of senders) pages[user]?.move(smallRoomOf(user));
      await Promise.all([waitUntil(() => deliveries >= expected, 10_000), sleep(FRAME_MS)]);
    }
    return { deliveries: deliveries - before, expected: rounds * (pages.length - senders.length) };
  },
  waitForReturns: () => waitUntil(() => returned.size === pages.length, TIMEOUT_MS),
  getCounts: () => ({ returned: returned.size, logins }),
};
export type PagesFunctions = typeof functions;
serve(functions);
