/** TLS for an HTTP server, on a port that recognizes plain text. */

import type { Server as HttpServer } from "node:http";
import type { Socket } from "node:net";
import { createServer as createTlsServer, type SecureContextOptions } from "node:tls";
import { TLS_DEFAULTS } from "../../base/own-fields.ts";
import type { Encryption } from "../../security/encryption.ts";
import { checkClientHello, getTlsGroups, HANDSHAKE_FAILURE, TLS_HANDSHAKE } from "./client-hello.ts";

const TLS_REQUIRED =
  "This port requires TLS. Conclave's own programs use it if they have the secret of the cluster: CONCLAVE_SECRET.\n";
const UPGRADE_REQUIRED = [
  "HTTP/1.1 426 Upgrade Required",
  "Upgrade: TLS/1.3",
  "Connection: close",
  "Content-Type: text/plain",
  `Content-Length: ${TLS_REQUIRED.length}`,
  "",
  TLS_REQUIRED,
].join("\r\n");

/**
 * Returns a function that decrypts a connection and passes it to `http`. Plain text is passed on if `encryption` allows
 * it, and otherwise rejected with HTTP 426.
 */
export function withTls(http: HttpServer, encryption: Encryption): (socket: Socket) => void {
  const { requestsCertificates, allowsPlainText } = encryption;
  const contextOf = (): SecureContextOptions => ({
    ...TLS_DEFAULTS,
    ...encryption.certificate,
    ...(requestsCertificates ? { ca: [...encryption.authorities] } : {}),
    minVersion: "TLSv1.3",
    ecdhCurve: getTlsGroups(),
  });
  let context = contextOf();
  const tls = createTlsServer({ ...context, requestCert: requestsCertificates });
  const renew = (): void => {
    const next = contextOf();
    if (JSON.stringify(next) === JSON.stringify(context)) return;
    context = next;
    tls.setSecureContext(context);
  };
  tls.on("tlsClientError", (_error, socket) => socket.destroy());
  tls.on("secureConnection", (socket) => {
    socket.on("error", () => {}); // `close` follows.
    http.emit("connection", socket);
  });
  return (socket) => {
    let input = Buffer.alloc(0);
    const onReadable = (): void => {
      // Takes all input as one chunk, because TLS on Deno ends the process if a second chunk follows an invalid one.
      input = Buffer.concat([input, socket.read(socket.readableLength) ?? new Uint8Array(0)]);
      const start = input.length > 0 && input[0] !== TLS_HANDSHAKE ? "plain-text" : checkClientHello(input);
      if (start === "incomplete") return;
      socket.off("readable", onReadable).unshift(input);
      if (start === "accepted") {
        renew();
        tls.emit("connection", socket);
      } else if (start === "plain-text" && allowsPlainText) http.emit("connection", socket);
      else socket.end(start === "rejected" ? HANDSHAKE_FAILURE : UPGRADE_REQUIRED, () => socket.destroy());
    };
    socket.on("readable", onReadable);
  };
}
