/** The sockets of the package `ws` as `Socket`. */

import { type RawData, WebSocket } from "#ws";
import { standardClock } from "../../base/async/clock.ts";
import type { Socket, SocketHandlers, Timer } from "../../base/environment.ts";

export const SOCKET_OPTIONS = {
  // Compression costs more than it gains for Conclave's messages, and binary frames hold no text to validate.
  perMessageDeflate: false,
  skipUTF8Validation: true,
  // Each fragment is kept as an object, even if it has one byte. Browsers send fragments of about 128 KiB.
  maxFragments: 256,
  // See `respondToPings`.
  autoPong: false,
} as const;

/** The WebSocket subprotocol of links. On the server of a program, it tells them from browsers, which state none. */
export const LINK_PROTOCOL = "conclave";

/** The time limit for the other side to complete a WebSocket closing handshake. After it, the connection is broken. */
const CLOSE_TIMEOUT_MS = 1_000;

/**
 * A connection can send this many pings, pongs and text messages in each period. Conclave sends none of them, and proxies
 * send a ping every few seconds. No other limit counts these frames, because they deliver no message to a link.
 */
const MAX_UNDELIVERED_FRAMES = 100;
const FRAME_PERIOD_MS = 10_000;

/** RFC 6455, section 7.4.1. */
export const TOO_BIG = 1009;

/**
 * Returns a plain Uint8Array instead of a Buffer. `Buffer.slice` does not copy, so code that changes a supposed copy
 * would change the message.
 */
function bytesOf(data: RawData): Uint8Array {
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  const { buffer, byteOffset, byteLength } = Array.isArray(data) ? Buffer.concat(data) : data;
  return new Uint8Array(buffer, byteOffset, byteLength);
}

/** The parser of `ws`, which has no documented API. Tests of `acceptor.test.ts` fail if these fields change. */
const parserOf = (socket: WebSocket): { _loop: boolean; readonly _bufferedBytes: number } | null =>
  Reflect.get(socket, "_receiver") ?? null;

/** Returns the size of the input that follows the frame whose event is being emitted. */
export const unparsedBytesOf = (socket: WebSocket): number => parserOf(socket)?._bufferedBytes ?? 0;

/** Breaks the connection, and stops the parser, because the rest of its chunk can have 100,000 frames. */
export function terminate(socket: WebSocket): void {
  const parser = parserOf(socket);
  if (parser !== null) parser._loop = false;
  socket.terminate();
}

/** The longest reason of a closing frame (RFC 6455, section 5.5). */
const MAX_REASON_BYTES = 123;

/**
 * Truncates a close reason to its limit. It leaves three bytes free, because a character that is cut in two becomes
 * a replacement character of that size.
 */
function shortened(reason: string): string {
  const bytes = new TextEncoder().encode(reason);
  return bytes.length <= MAX_REASON_BYTES ? reason : new TextDecoder().decode(bytes.subarray(0, MAX_REASON_BYTES - 3));
}

export function wrapWebSocket(socket: WebSocket): Socket {
  socket.on("error", () => {}); // `close` follows. Without a listener, an error would end the process.
  let closing: Timer | undefined;
  socket.once("close", () => closing?.cancel());
  return {
    isTrusted: false,
    certificate: undefined,
    send: (message) => {
      if (socket.readyState === WebSocket.OPEN) socket.send(message, { binary: true });
    },
    get bufferedBytes() {
      return socket.bufferedAmount;
    },
    close: (code, reason) => {
      if (socket.readyState === WebSocket.CLOSED || closing !== undefined) return;
      closing = standardClock.setTimer(CLOSE_TIMEOUT_MS, () => socket.terminate());
      socket.close(code, shortened(reason));
    },
    terminate: () => terminate(socket),
  };
}

export function attach(
  socket: WebSocket,
  handlers: Omit<SocketHandlers, "onOpen">,
  explain = (error: Error): string => error.message,
): void {
  let isTooBig = false;
  let failure = "";
  let period = { endMs: Number.NEGATIVE_INFINITY, frames: 0 };
  const countUndelivered = (): void => {
    const nowMs = standardClock.nowMs();
    if (nowMs >= period.endMs) period = { endMs: nowMs + FRAME_PERIOD_MS, frames: 0 };
    if (++period.frames <= MAX_UNDELIVERED_FRAMES) return;
    failure = "too many pings, pongs or text messages";
    terminate(socket);
  };
  socket.on("ping", countUndelivered).on("pong", countUndelivered);
  respondToPings(socket);
  socket.on("message", (data, isBinary) => {
    if (isBinary) return handlers.onMessage(bytesOf(data));
    handlers.onText();
    countUndelivered();
  });
  socket.on("error", (error) => {
    failure = explain(error);
    if ("code" in error && error.code === "WS_ERR_UNSUPPORTED_MESSAGE_LENGTH") isTooBig = true;
  });
  socket.once("close", (code, reason) => handlers.onClose(isTooBig ? TOO_BIG : code, String(reason) || failure));
}

/**
 * Responds to pings, with one pong at a time. While a pong waits for a peer that does not read, only the most recent
 * ping is kept (RFC 6455, section 5.5.3). `ws` would keep 60 pongs, each with the whole chunk in which its ping has
 * arrived.
 */
function respondToPings(socket: WebSocket): void {
  /** The data of the ping whose pong is being sent, and of the most recent ping after it. */
  const pings: Uint8Array[] = [];
  const sendNext = (): void => {
    if (pings.length === 0 || socket.readyState !== WebSocket.OPEN) return;
    socket.pong(pings[0], undefined, () => {
      pings.shift();
      sendNext();
    });
  };
  socket.on("ping", (data) => {
    pings.length = Math.min(pings.length, 1);
    if (pings.push(new Uint8Array(data)) === 1) sendNext();
  });
}
