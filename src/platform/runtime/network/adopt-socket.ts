/** The WebSockets that a program's own server has upgraded, as `AcceptedSocket`. */

import { invalidArgument } from "../../errors.ts";
import { IN_PROCESS } from "../../security/admission.ts";
import { ownField } from "../../security/own-fields.ts";
import { standardClock } from "../clock.ts";
import type { AcceptedSocket, SocketHandlers, Timer } from "../environment.ts";
import { shortened } from "./close-reason.ts";

/** A WebSocket of the package `ws`, of `Deno.upgradeWebSocket`, of `Bun.serve`, or of Hono's `upgradeWebSocket`. */
export interface PageSocket {
  send(message: Uint8Array<ArrayBuffer>): unknown;
  close(code?: number, reason?: string): unknown;
}

/** Receives the events of a socket that has no `addEventListener`. */
export interface PageSocketEvents {
  onMessage(data: string | ArrayBuffer | ArrayBufferView): void;
  onClose(): void;
}

/** The members that only some kinds of sockets have. */
interface AnySocket extends PageSocket {
  /** The socket that Hono wraps. */
  readonly raw?: unknown;
  binaryType?: string;
  readonly bufferedAmount?: number;
  getBufferedAmount?(): number;
  terminate?(): void;
  on?(type: "ping" | "pong", listener: () => void): unknown;
  addEventListener?(type: string, listener: (event: { readonly data: string | ArrayBuffer }) => void): void;
}

/** Deno allows only this code, and those from 3000 on. */
const NORMAL_CLOSURE = 1000;
/** The time limit for the other side to acknowledge a close. `ws` would wait for 30 s. */
const CLOSE_TIMEOUT_MS = 1_000;
/** Stands for a frame without binary data, so that the limits of the gateway count that frame too. */
const EMPTY = new Uint8Array();
/** The program's server is responsible for TLS, and knows the address. */
const CHANNEL = { ...IN_PROCESS, isLoopback: false, tls: "none" } as const;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function adoptSocket(given: AnySocket, accept: (socket: AcceptedSocket) => void): PageSocketEvents {
  const socket = (given && (ownField(given, "raw") ?? given)) as AnySocket;
  // Without the size of its buffer, a page that does not read could fill the memory.
  if (typeof socket?.send !== "function" || (socket.bufferedAmount ?? socket.getBufferedAmount) === undefined) {
    throw invalidArgument("accept needs a WebSocket of `ws`, Deno, Bun or Hono.");
  }
  let handlers: Omit<SocketHandlers, "onOpen"> | undefined;
  let closing: Timer | undefined;
  const countFrame = (): void => handlers?.onMessage(EMPTY);
  const events: PageSocketEvents = {
    onMessage: (data) => {
      if (typeof data === "string") {
        handlers?.onText();
        countFrame();
      } else if (ArrayBuffer.isView(data))
        handlers?.onMessage(new Uint8Array(data.buffer, data.byteOffset, data.byteLength));
      else handlers?.onMessage(new Uint8Array(data));
    },
    onClose: () => {
      closing?.cancel();
      handlers?.onClose(NORMAL_CLOSURE, "");
    },
  };
  /** Some sockets throw after they have closed. */
  const attempt = (use: () => unknown): void => {
    try {
      use();
    } catch {
      events.onClose();
    }
  };
  if (socket.addEventListener !== undefined) {
    if (socket.binaryType !== "nodebuffer") socket.binaryType = "arraybuffer";
    socket.addEventListener("message", ({ data }) => events.onMessage(data));
    socket.addEventListener("close", events.onClose);
    socket.addEventListener("error", events.onClose); // Without a listener, an error of `ws` would end the process.
  }
  for (const type of ["ping", "pong"] as const) socket.on?.(type, countFrame);
  const terminate = (): void => attempt(() => (socket.terminate ? socket.terminate() : socket.close(NORMAL_CLOSURE)));
  accept({
    channel: CHANNEL,
    certificate: undefined,
    isTrusted: false,
    get bufferedBytes() {
      return socket.bufferedAmount ?? socket.getBufferedAmount?.() ?? 0;
    },
    send: (message) => attempt(() => socket.send(message as Uint8Array<ArrayBuffer>)),
    close: (code, reason) => {
      closing ??= standardClock.setTimer(CLOSE_TIMEOUT_MS, terminate);
      attempt(() => socket.close(code, shortened(reason)));
    },
    terminate,
    handle: (all) => {
      handlers = all;
    },
    endHandshake: () => {},
  });
  return events;
}
