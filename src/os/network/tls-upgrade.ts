/**
 * TLS to a gateway whose HTTP server has no TLS. The dialer asks for an upgrade to TLS at the gateway's path, much as in
 * RFC 2817. It then checks the cluster's certificate, and opens its WebSocket within TLS.
 */

import type { ClientRequest } from "node:http";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { type ConnectionOptions, connect, type SecureContext, TLSSocket } from "node:tls";
import { standardClock } from "../../base/async/clock.ts";
import { checkClientHello } from "./client-hello.ts";
import { http } from "./node-http.ts";

/** The value of the header `Upgrade`. */
export const TLS_PROTOCOL = "tls/1.3";
/** The HTTP status with which a process without a secret rejects the upgrade. */
export const NO_CERTIFICATE = 501;

/** Sends the request for the upgrade. Destroying that request ends the attempt. */
export function requestTls(
  url: string,
  options: ConnectionOptions,
  done: (error: Error | null, socket?: TLSSocket) => void,
): ClientRequest {
  const headers = { connection: "Upgrade", upgrade: TLS_PROTOCOL };
  const request = http.request(url.replace(/^ws:/, "http:"), { method: "GET", headers, agent: false });
  return request
    .on("error", done)
    .once("response", ({ statusCode }) => done(new Error(`Unexpected server response: ${statusCode}`)))
    .once("upgrade", (_response, socket) => {
      socket.setNoDelay().on("error", () => {}); // `close` follows.
      done(null, connect({ ...options, host: request.host, socket }));
    })
    .end();
}

/** Grants the upgrade. Returns the decrypted connection. */
export function acceptTls(socket: Socket, secureContext: SecureContext): TLSSocket {
  socket.setNoDelay();
  socket.setTimeout(0);
  // TLS must not take over the socket's handle, because the program might still respond to an earlier request on it.
  const stream = new Duplex({
    read: () => void socket.resume(),
    write: (chunk, _encoding, done) => void socket.write(chunk, done),
    final: (done) => void socket.end(done),
  });
  const secure = new TLSSocket(stream, { isServer: true, requestCert: false, secureContext });
  const close = (): void => {
    for (const layer of [secure, stream, socket]) layer.destroy();
  };
  for (const layer of [secure, stream, socket]) layer.on("error", close).once("close", close);
  /** The input so far; null once its ClientHello was accepted. */
  let start: Buffer | null = Buffer.alloc(0);
  const onData = (chunk: Buffer): void => {
    const input = start === null ? chunk : Buffer.concat([start, chunk]);
    const verdict = start === null ? "accepted" : checkClientHello(input);
    start = verdict === "accepted" ? null : input;
    if (verdict === "rejected") close();
    else if (verdict === "accepted" && !stream.push(input)) socket.pause();
  };
  // Let TLS start before it gets any input. Otherwise invalid input would end a process of Deno.
  socket.on("data", close).once("end", () => stream.push(null));
  standardClock.defer(() => {
    socket.on("data", onData).off("data", close);
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${TLS_PROTOCOL}\r\n\r\n`);
  });
  return secure;
}
