/** The public gateway, for the sockets of any server. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { Client } from "../../features/client.ts";
import { invalidArgument } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import { bindCallbacks, withoutContext } from "../../platform/runtime/async/async-context.ts";
import { adoptSocket, type PageSocket, type PageSocketEvents } from "../../platform/runtime/network/adopt-socket.ts";
import { ownFields } from "../../platform/security/own-fields.ts";
import type { Grant } from "../../platform/security/rights.ts";
import { PageGateway } from "./gateway.ts";

/** The options of `createGateway`. */
export interface GatewayOptions {
  /**
   * Checks a token that Conclave has not issued, for example a session token of your users. Returns what the user is
   * allowed to do, with a `subject` or an `id`, or null if the token is not valid.
   */
  readonly authenticate?: ((token: string) => Promise<Grant | null>) | undefined;
}

/** Serves the pages that connect to one process, as returned by `createGateway`. */
export interface Gateway {
  /**
   * Serves the page at the other end of a WebSocket, which your server has upgraded. With the sockets of `ws` and of
   * `Deno.upgradeWebSocket`, there is nothing else to do. The sockets of `Bun.serve` have no events, so pass each message
   * and the close on to the result. Hono's socket behaves like the socket of its runtime.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the argument is not such a socket
   */
  accept(socket: PageSocket): PageSocketEvents;
  /**
   * Whether the gateway reaches the cluster. Use it for the health check of your server. After five seconds without
   * the cluster, the gateway closes its pages and rejects new ones, so that they connect to another server.
   */
  readonly isReady: boolean;
  /** Closes the connections of all pages. Closing the client does that too. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Creates a gateway, which lets pages connect to any web server: it checks their tokens, and acts for them with this
 * client. With a server of `node:http`, you can pass that server to `join` instead.
 *
 * @example
 * ```ts
 * import { type Client, createGateway } from "conclave";
 *
 * const servePages = async (client: Client, server: { on(event: "connection", listener: (socket: WebSocket) => void): void }) => {
 *   const gateway = await createGateway(client);
 *   server.on("connection", (socket) => gateway.accept(socket));
 * };
 * ```
 *
 * @param client has the secret of the cluster, or the derived secret from which the tokens were created
 * @throws ConclaveError `SECRET_REQUIRED` if the client has no secret; `INVALID_ARGUMENT`
 */
export async function createGateway(client: Client, options: GatewayOptions = {}): Promise<Gateway> {
  checkOptions("createGateway", options, { authenticate: "function?" });
  if (typeof client?.["gatewayContext"] !== "object") {
    throw invalidArgument("createGateway needs a client of Conclave: `node.client`, or the result of `connect`.");
  }
  const { authenticate } = ownFields(bindCallbacks(options));
  const gateway = withoutContext(() => new PageGateway(client, { authenticate }));
  const close = async (): Promise<void> => gateway.close();
  return {
    accept: (socket) => withoutContext(() => adoptSocket(socket, (accepted) => gateway.acceptSocket(accepted))),
    get isReady() {
      return gateway.isReady;
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}
