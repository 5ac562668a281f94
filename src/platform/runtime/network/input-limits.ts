/** Bounds the memory that `ws` keeps for the incomplete message of an accepted connection. */

import type { Duplex } from "node:stream";
import type { WebSocket } from "#ws";
import type { AcceptedSocket, ListenOptions } from "../environment.ts";
import { TOO_BIG } from "./web-socket.ts";

/** A chunk costs about this much memory besides its bytes. A full TCP segment has more bytes than this. */
const CHUNK_COST_BYTES = 512;
const MAX_SMALL_CHUNKS = 64;
/** Room for the headers of a message's fragments, and for pings between them. */
const FRAMING_BYTES = 64 * 1024;

/**
 * Closes a connection that sends too many bytes without completing its handshake or a message, or that sends them in
 * tiny chunks. Pings count too, because a fragment keeps its whole chunk in memory.
 *
 * @returns the function to call at the end of the handshake
 */
export function limitInput(
  stream: Duplex,
  socket: WebSocket,
  { maxMessageBytes, maxHandshakeBytes }: ListenOptions,
): AcceptedSocket["endHandshake"] {
  let handshakeBytesLeft = maxHandshakeBytes ?? Number.POSITIVE_INFINITY;
  let addIncomplete = (_bytes: number): boolean => true;
  /** The input since the last complete message. */
  let bytes = 0;
  let chunks = 0;
  const reset = (): void => {
    addIncomplete(-bytes);
    bytes = 0;
    chunks = 0;
  };
  /** Does not wait for the peer's answer, because the input until then would pile up as garbage. */
  const reject = (reason: string): void => {
    socket.close(TOO_BIG, reason);
    socket.terminate();
  };
  // Prepend the listener, so that it counts a chunk before `ws` completes a message with it.
  stream.prependListener("data", ({ byteLength }: Uint8Array) => {
    // The new chunk does not count here, because it might contain many complete messages.
    const isTooBig = bytes > maxMessageBytes + FRAMING_BYTES;
    bytes += byteLength;
    chunks++;
    handshakeBytesLeft -= byteLength;
    if (!addIncomplete(byteLength) || chunks > MAX_SMALL_CHUNKS + bytes / CHUNK_COST_BYTES) socket.terminate();
    else if (handshakeBytesLeft < 0) reject("too much was sent before the end of the handshake");
    else if (isTooBig) reject("too much was sent before the end of a message");
  });
  socket.on("message", reset).once("close", reset);
  return (add = addIncomplete) => {
    reset();
    handshakeBytesLeft = Number.POSITIVE_INFINITY;
    addIncomplete = add;
  };
}
