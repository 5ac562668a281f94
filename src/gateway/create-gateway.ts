/** The gateway of a program that runs no node. */

/// <reference lib="esnext.disposable" preserve="true" />

import { withAsyncStack } from "../base/api/async-stacks.ts";
import { checkOptions, type OptionTypes } from "../base/api/options.ts";
import { readSettings } from "../base/api/settings.ts";
import { onAbort } from "../base/async/abort.ts";
import { bindCallbacks, withoutContext } from "../base/async/async-context.ts";
import { invalidArgument } from "../base/errors.ts";
import { DEFAULT_LIMITS } from "../base/limits.ts";
import { ownFields } from "../base/own-fields.ts";
import { findInvalidOrigin, nameOfField } from "../config/schema.ts";
import type { Client } from "../features/client.ts";
import { acceptOn } from "../os/network/shared-server.ts";
import { WITHOUT_SECRETS } from "../security/authenticator.ts";
import type { SecurityOptions } from "../security/create-security.ts";
import { parseProxies } from "../security/proxies.ts";
import type { Grant } from "../security/rights.ts";
import { SECURITY_DEFAULTS } from "../security/security.ts";
import { BrowserGateway } from "./gateway.ts";
import { checkServer, gatewayPathOf, type HttpServer } from "./server-options.ts";

/** The options of `createGateway`. */
export interface GatewayOptions extends Pick<SecurityOptions, "proxies"> {
  /**
   * The HTTP server of the program, from `node:http`, Express, Fastify (`app.server`) or `@hono/node-server`. Conclave
   * listens for its event "upgrade". The program closes the server, before or after the gateway. Null, which Vite has in
   * its middleware mode, is rejected.
   */
  readonly server: HttpServer | null;
  /** The path at which `server` accepts WebSockets. Default: "/conclave". */
  readonly path?: string | undefined;
  /** Accepts unencrypted connections from all hosts. Use it only in a network that is secure by other means. */
  readonly insecure?: boolean | undefined;
  /**
   * The origins of other sites whose web pages can connect, such as `http://localhost:5173`. A web page from the host
   * that it connects to needs no entry here. With `join`, these origins add to the setting in `config`.
   */
  readonly allowedOrigins?: readonly string[] | undefined;
  /**
   * Checks a token that Conclave has not issued, for example a session token of your users. Returns what the user is
   * allowed to do, with a `subject` or an `id`, or null if the token is not valid.
   */
  readonly authenticate?: ((token: string) => Promise<Grant | null>) | undefined;
}

const GATEWAY_OPTIONS: OptionTypes<Partial<GatewayOptions>> = {
  server: "object?", // `checkServer` names the remedy if it is missing.
  path: "string?",
  proxies: "string[]?",
  insecure: "boolean?",
  allowedOrigins: "string[]?",
  authenticate: "function?",
};

/** Serves the browsers that connect to one server, as returned by `createGateway`. */
export interface Gateway {
  /**
   * Whether the gateway reaches the cluster. Use it for the health check of your server. After five seconds without
   * the cluster, the gateway closes its browsers and rejects new ones, so that they connect to another server. On one
   * host and with PostgreSQL, it keeps its connected browsers for 20 seconds.
   */
  readonly isReady: boolean;
  /** Closes the connections of all browsers, and stops listening to the server. Closing the client does that too. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Creates a gateway, which lets browsers connect to an HTTP server: it checks their tokens, and acts for them with this
 * client. A program that calls `join` can pass its server to `join` instead, whose gateway also relays other programs.
 *
 * @example
 * ```ts
 * import { createServer } from "node:http";
 * import { type Client, createGateway } from "conclave";
 *
 * const servePages = async (client: Client) => {
 *   const server = createServer();
 *   await createGateway(client, { server });
 *   server.listen(3000);
 * };
 * ```
 *
 * @param client has the secret of the cluster, or the derived secret from which the tokens were created
 * @throws ConclaveError `SECRET_REQUIRED` if the client has no secret; `ADDRESS_IN_USE` if the path has a gateway
 * already; `INVALID_ARGUMENT`
 */
export async function createGateway(client: Client, options: GatewayOptions): Promise<Gateway> {
  if (typeof client?.["gatewayContext"] !== "object") {
    throw invalidArgument("createGateway needs a client of Conclave: `node.client`, or the result of `connect`.");
  }
  checkOptions<Partial<GatewayOptions>>("createGateway", options ?? {}, GATEWAY_OPTIONS);
  checkServer("createGateway", options ?? {});
  const bound = readSettings(bindCallbacks(options));
  return withAsyncStack(withoutContext(() => startGateway(client, ownFields(bound))));
}

async function startGateway(client: Client, options: GatewayOptions): Promise<Gateway> {
  const { server, proxies = [], insecure = false, allowedOrigins = [], authenticate } = options;
  const problem = findInvalidOrigin({ allowedOrigins });
  if (problem !== null)
    throw invalidArgument(`The option "${nameOfField(problem.field)}" of createGateway ${problem.message}.`);
  // Only says which connections need TLS. The secret of the client checks the tokens.
  const security = {
    ...SECURITY_DEFAULTS,
    authenticator: WITHOUT_SECRETS,
    isInsecure: insecure,
    isProxy: parseProxies(proxies),
  };
  const browsers = new BrowserGateway(client, { authenticate });
  const { maxConnections, maxMessageBytes } = DEFAULT_LIMITS;
  const listener = await acceptOn(server as Parameters<typeof acceptOn>[0], gatewayPathOf(options), browsers.receiver)
    .listen({ host: "", port: 0, security, allowedOrigins, maxConnections, maxMessageBytes }, null)
    .catch((error: unknown) => {
      browsers.close();
      throw error;
    });
  const { closed } = browsers.context;
  const stopped = new Promise<void>((resolve) => {
    const stop = (): void => resolve(listener.close());
    if (closed.aborted) stop();
    else onAbort(closed, stop);
  });
  const close = (): Promise<void> => {
    browsers.close();
    return stopped;
  };
  return {
    get isReady() {
      return browsers.isReady;
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}
