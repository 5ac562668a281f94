/** Bounds the memory and the time that `ws` needs for the chunks and fragments of an accepted connection. */

import type { Duplex } from "node:stream";
import type { WebSocket } from "#ws";
import type { AcceptedSocket, ListenOptions } from "../../base/environment.ts";
import { TOO_BIG, terminate, unparsedBytesOf } from "./web-socket.ts";

/** A chunk costs about this much memory besides its bytes. A full TCP segment has more bytes than this. */
const CHUNK_COST_BYTES = 512;
const MAX_SMALL_CHUNKS = 64;
/** Extra space for the headers of a message's fragments, and for pings between them. */
const FRAMING_BYTES = 64 * 1024;
/** Returns the most bytes that a message needs with the headers of its fragments: one for each 128 bytes, and four more. */
const framedBytesOf = (bytes: number): number => bytes + bytes / 16 + 32;
/** More than the headers of any single message, so that only a series of messages in tiny fragments is rejected. */
const MAX_SURPLUS_BYTES = 4 * 1024;

/**
 * Closes a connection that sends too many bytes without completing its handshake or a message, or that sends them in
 * tiny chunks. Pings count too, because a fragment keeps its whole chunk in memory. Also closes a connection that keeps
 * splitting its messages into tiny fragments, because the limits of a link count only messages.
 *
 * @returns the function to call at the end of the handshake
 */
export function limitInput(
  stream: Duplex,
  socket: WebSocket,
  { maxMessageBytes, maxHandshakeBytes }: Pick<ListenOptions, "maxMessageBytes" | "maxHandshakeBytes">,
): AcceptedSocket["endHandshake"] {
  let handshakeBytesLeft = maxHandshakeBytes ?? Number.POSITIVE_INFINITY;
  /** The input since the last complete message. */
  let bytes = 0;
  let chunks = 0;
  /** The input beyond what the received messages, pings and pongs need. It includes the unparsed input. */
  let surplusBytes = 0;
  const reset = (): void => {
    bytes = 0;
    chunks = 0;
  };
  /** Does not wait for the peer's response, because the input until then would pile up as garbage. */
  const reject = (reason: string): void => {
    socket.close(TOO_BIG, reason);
    terminate(socket);
  };
  // Prepend the listener, so that it counts a chunk before `ws` completes a message with it.
  stream.prependListener("data", ({ byteLength }: Uint8Array) => {
    // The new chunk does not count here, because it might contain many complete messages.
    const isTooBig = bytes > maxMessageBytes + FRAMING_BYTES;
    bytes += byteLength;
    chunks++;
    surplusBytes += byteLength;
    handshakeBytesLeft -= byteLength;
    if (chunks > MAX_SMALL_CHUNKS + bytes / CHUNK_COST_BYTES) socket.terminate();
    else if (handshakeBytesLeft < 0) reject("too much was sent before the end of the handshake");
    else if (isTooBig) reject("too much was sent before the end of a message");
  });
  const subtract = ({ byteLength }: Uint8Array): void => {
    surplusBytes = Math.max(unparsedBytesOf(socket), surplusBytes - framedBytesOf(byteLength));
  };
  socket.on("ping", subtract).on("pong", subtract);
  socket.on("message", (data: Uint8Array) => {
    reset();
    subtract(data);
    if (handshakeBytesLeft < 0) terminate(socket);
    else if (surplusBytes > unparsedBytesOf(socket) + MAX_SURPLUS_BYTES) reject("the messages have too many fragments");
  });
  return () => {
    reset();
    handshakeBytesLeft = Number.POSITIVE_INFINITY;
  };
}
