/** For tests that involve a network: recorded events, a clock and a network that the test controls, and raw sockets. */

import * as net from "node:net";
import { standardClock } from "../../src/base/async/clock.ts";
import type {
  AcceptedSocket,
  Clock,
  Listener,
  ListenOptions,
  Network,
  Socket,
  SocketHandlers,
  Timer,
} from "../../src/base/environment.ts";
import { ConclaveError, type ErrorCode, messageOf } from "../../src/base/errors.ts";
import { network } from "../../src/os/network/network.ts";
import { afterTest } from "./suite.ts";
import { sleep } from "./virtual-time.ts";

export const runtime = "Deno" in globalThis ? "deno" : "Bun" in globalThis ? "bun" : "node";

/** Enough to start processes on a busy host, and less than the time limit of a test. */
const EVENT_LIMIT_MS = 60_000;

/** Records events, and waits for them. */
export class Events<E> {
  readonly all: E[] = [];
  #check: () => void = () => {};

  add(event: E): void {
    this.all.push(event);
    this.#check();
  }

  /** Waits for the first event that matches. It may have happened already. */
  async when(what: string, matches: (event: E) => boolean = () => true): Promise<E> {
    await this.until(what, () => this.all.some(matches));
    const found = this.all.find(matches);
    if (found === undefined) throw new Error(`no event for ${what}`);
    return found;
  }

  /** Waits for the first `count` events. */
  async first(count: number): Promise<E[]> {
    await this.until(`${count} events`, () => this.all.length >= count);
    return this.all.slice(0, count);
  }

  /** Waits for a condition, which is checked after each event. */
  until(what: string, isMet: () => boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const before = this.#check;
      const limit = setTimeout(() => {
        const last = JSON.stringify(this.all.slice(-10), (_key, value) => (value instanceof Uint8Array ? "…" : value));
        reject(new Error(`timed out waiting for ${what} after ${this.all.length} events; the last ones: ${last}`));
      }, EVENT_LIMIT_MS);
      afterTest(() => clearTimeout(limit)); // The test may have stopped waiting.
      this.#check = () => {
        before();
        if (!isMet()) return;
        clearTimeout(limit);
        resolve();
      };
      this.#check();
    });
  }
}

/** Waits for several turns of the event loop. */
export async function turns(count = 5): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise<void>((resolve) => standardClock.defer(resolve));
}

/** Waits for a condition. Checks it in each turn of the event loop at first, and then at pauses that grow to 20 ms. */
export async function eventually(what: string, isMet: () => boolean | Promise<boolean>): Promise<void> {
  const startMs = performance.now();
  while (!(await isMet())) {
    const waitedMs = performance.now() - startMs;
    if (waitedMs > EVENT_LIMIT_MS) throw new Error(`timed out waiting for ${what}`);
    await (waitedMs < 5 ? turns(1) : sleep(Math.min(20, Math.ceil(waitedMs / 20))));
  }
}

/** Runs a function, and returns the errors that would have ended the process. */
export async function uncaught(run: () => Promise<void>): Promise<string[]> {
  const errors: string[] = [];
  const note = (error: unknown): void => {
    errors.push(messageOf(error));
  };
  process.on("uncaughtException", note);
  process.on("unhandledRejection", note);
  try {
    await run();
    await turns();
  } finally {
    process.off("uncaughtException", note);
    process.off("unhandledRejection", note);
  }
  return errors;
}

/** The code of the error with which a promise rejects. */
export async function codeOf(promise: Promise<unknown>): Promise<ErrorCode> {
  const error = await promise.then(
    (value) => new Error(`resolved with ${JSON.stringify(value)}`),
    (reason: unknown) => reason,
  );
  if (error instanceof ConclaveError) return error.code;
  throw error;
}

/** A clock that the test advances. */
export class ManualClock implements Clock {
  #nowMs = 0;
  #timers: { readonly dueMs: number; readonly fire: () => void }[] = [];
  readonly #deferred: (() => void)[] = [];

  nowMs(): number {
    return this.#nowMs;
  }

  timeMs(): number {
    return 1_700_000_000_000 + Math.floor(this.#nowMs);
  }

  setTimer(delayMs: number, fire: () => void): Timer {
    const timer = { dueMs: this.#nowMs + delayMs, fire };
    this.#timers.push(timer);
    return {
      cancel: () => {
        this.#timers = this.#timers.filter((other) => other !== timer);
      },
    };
  }

  defer(run: () => void): void {
    this.#deferred.push(run);
  }

  /** The time until the next timer fires; null if there is none. */
  get nextMs(): number | null {
    return this.#timers.length === 0 ? null : Math.min(...this.#timers.map(({ dueMs }) => dueMs)) - this.#nowMs;
  }

  get timers(): number {
    return this.#timers.length;
  }

  /** Runs one turn of the event loop: all functions that were deferred before it. */
  turn(): void {
    for (const run of this.#deferred.splice(0)) run();
  }

  /** Advances the time without firing timers, as if the event loop were blocked. */
  block(byMs: number): void {
    this.#nowMs += byMs;
  }

  advance(byMs: number): void {
    const untilMs = this.#nowMs + byMs;
    for (;;) {
      const due = this.#timers.filter(({ dueMs }) => dueMs <= untilMs).sort((a, b) => a.dueMs - b.dueMs)[0];
      if (due === undefined) break;
      this.#timers = this.#timers.filter((other) => other !== due);
      this.#nowMs = Math.max(this.#nowMs, due.dueMs);
      due.fire();
      this.turn();
    }
    this.#nowMs = untilMs;
    this.turn();
  }
}

/** A fake network. The test opens and closes its connections, and delivers their messages, by calling the handlers. */
export class ManualNetwork implements Network {
  readonly dialed: { readonly url: string; readonly handlers: SocketHandlers; readonly sent: Uint8Array[] }[] = [];
  /** The `bufferedBytes` of every socket. */
  bufferedBytes = 0;

  connect(url: string, _options: unknown, handlers: SocketHandlers): Socket {
    const sent: Uint8Array[] = [];
    this.dialed.push({ url, handlers, sent });
    const bufferedBytes = (): number => this.bufferedBytes;
    return {
      send: (message) => void sent.push(message),
      isTrusted: false,
      certificate: undefined,
      get bufferedBytes() {
        return bufferedBytes();
      },
      close: (code, reason) => handlers.onClose(code, reason),
      terminate: () => handlers.onClose(1006, ""),
    };
  }

  listen(): Promise<Listener> {
    return Promise.reject(new Error("this network can't listen"));
  }

  /** The newest connection. */
  get last() {
    const last = this.dialed.at(-1);
    if (last === undefined) throw new Error("there is no connection");
    return last;
  }
}

export type SocketEvent =
  | { readonly type: "open" }
  | { readonly type: "message"; readonly bytes: Uint8Array }
  | { readonly type: "text" }
  | { readonly type: "close"; readonly code: number; readonly reason: string };

/** One end of a connection, and its events. */
export interface End {
  readonly socket: Socket;
  readonly events: Events<SocketEvent>;
}

/** An end that was accepted by a listener. */
export interface AcceptedEnd extends End {
  readonly socket: AcceptedSocket;
}

export const message = (end: End): Promise<Uint8Array> =>
  end.events
    .when("a message", ({ type }) => type === "message")
    .then((event) => (event.type === "message" ? event.bytes : new Uint8Array(0)));

export const closed = async (end: End): Promise<{ code: number; reason: string }> => {
  const event = await end.events.when("the close", ({ type }) => type === "close");
  return event.type === "close" ? { code: event.code, reason: event.reason } : { code: 0, reason: "" };
};

export const typesOf = (end: End): string[] => end.events.all.map(({ type }) => type);

export function handlersFor(events: Events<SocketEvent>): SocketHandlers {
  return {
    onOpen: () => events.add({ type: "open" }),
    onMessage: (bytes) => events.add({ type: "message", bytes }),
    onText: () => events.add({ type: "text" }),
    onClose: (code, reason) => events.add({ type: "close", code, reason }),
  };
}

export function connect(over: Network, url: string, maxMessageBytes = 1_000): End {
  const events = new Events<SocketEvent>();
  return { socket: over.connect(url, { maxMessageBytes }, handlersFor(events)), events };
}

export interface TestServer {
  readonly listener: Listener;
  readonly url: string;
  readonly accepted: Events<AcceptedEnd>;
}

export const LISTEN: ListenOptions = {
  host: "127.0.0.1",
  port: 0,
  maxMessageBytes: 1_000,
  allowedOrigins: [],
  maxConnections: 100,
};

/** For a gateway whose tests open only links. */
export const NO_BROWSERS = { maxMessageBytes: 1_000, accept: (socket: AcceptedSocket): void => socket.terminate() };

const openListeners = new Set<Listener>();

/** Closes the servers that failed tests have left open, which would keep the process running. For `test.after`. */
export async function closeServers(): Promise<void> {
  for (const listener of openListeners) await listener.close();
}

/** Listens on the real network. By default the events of every accepted connection are recorded. */
export async function serve(
  options: Partial<ListenOptions> = {},
  accept?: (socket: AcceptedSocket) => void,
): Promise<TestServer> {
  const accepted = new Events<AcceptedEnd>();
  const record = (socket: AcceptedSocket): void => {
    const events = new Events<SocketEvent>();
    socket.handle(handlersFor(events));
    accepted.add({ socket, events });
  };
  const listener = await network.listen({ ...LISTEN, ...options }, accept ?? record);
  openListeners.add(listener);
  return { listener, url: `ws://127.0.0.1:${listener.port}`, accepted };
}

const UPGRADE = { upgrade: "websocket", connection: "Upgrade", "sec-websocket-version": "13" } as const;
const KEY = "dGhlIHNhbXBsZSBub25jZQ==";

/** A WebSocket client on a bare TCP socket: it can send invalid frames, and stop reading. */
export class RawSocket {
  readonly #tcp: net.Socket;
  /** The sizes of the chunks that were received after the HTTP header. */
  readonly received = new Events<number>();
  readonly ended = new Events<"ended">();

  private constructor(tcp: net.Socket) {
    this.#tcp = tcp;
    tcp.on("data", (chunk: Buffer) => this.received.add(chunk.byteLength));
    tcp.on("error", () => {});
    tcp.once("close", () => this.ended.add("ended"));
  }

  /** Sends a request. Returns the HTTP status and the connection. */
  static request(port: number, headers: Record<string, string>): Promise<{ status: number; raw: RawSocket }> {
    return new Promise((resolve, reject) => {
      const tcp = net.connect(port, "127.0.0.1", () => {
        const lines = Object.entries({ host: "localhost", ...headers }).map(([name, value]) => `${name}: ${value}\r\n`);
        tcp.write(`GET / HTTP/1.1\r\n${lines.join("")}\r\n`);
      });
      tcp.once("error", reject);
      tcp.once("data", (chunk) => {
        const status = Number(/^HTTP\/1\.1 (\d+)/.exec(chunk.toString("latin1"))?.[1]);
        resolve({ status, raw: new RawSocket(tcp) });
      });
    });
  }

  static async upgrade(port: number): Promise<RawSocket> {
    const { status, raw } = await RawSocket.request(port, { ...UPGRADE, "sec-websocket-key": KEY });
    if (status !== 101) throw new Error(`HTTP ${status}`);
    return raw;
  }

  /** Sends one WebSocket frame, masked with zeros. Opcode 1 is text, 2 is binary. */
  send(opcode: number, body: Uint8Array): void {
    const header = Buffer.alloc(14);
    header[0] = 0x80 | opcode;
    header[1] = 0x80 | 127;
    header.writeBigUInt64BE(BigInt(body.byteLength), 2);
    this.write(Buffer.concat([header, body]));
  }

  write(bytes: Uint8Array): void {
    this.#tcp.write(bytes);
  }

  pause(): void {
    this.#tcp.pause();
  }

  destroy(): void {
    this.#tcp.destroy();
  }
}

/** The HTTP status with which a server responds. 101 means that it has accepted a WebSocket. */
export async function statusOf(port: number, headers: Record<string, string>): Promise<number> {
  const { status, raw } = await RawSocket.request(port, headers);
  raw.destroy();
  return status;
}

export const upgradeFrom = (origin?: string): Record<string, string> => ({
  ...UPGRADE,
  "sec-websocket-key": KEY,
  ...(origin === undefined ? {} : { origin }),
});
