/** Connects a gateway to the HTTP server of a program. */

import { acceptOn, type SharedNetwork } from "../../platform/runtime/network/shared-server.ts";
import { MAX_CHUNK_BYTES, MAX_OPENING_BYTES } from "../protocol.ts";
import type { PageGateway } from "./gateway.ts";
import type { HttpServer } from "./server-options.ts";

/** Extra space for the headers of WebSocket frames, and for control frames. */
const FRAMING_BYTES = 8 * 1024;

/** Returns a network whose listener passes the WebSockets of pages to the gateway. */
export const servePages = (server: HttpServer, path: string, gateway: PageGateway): SharedNetwork =>
  acceptOn(server as Parameters<typeof acceptOn>[0], path, {
    maxMessageBytes: MAX_CHUNK_BYTES,
    maxHandshakeBytes: MAX_OPENING_BYTES + FRAMING_BYTES,
    accept: (socket) => gateway.acceptSocket(socket),
  });
