/**
 * The gateway on the HTTP server of a program. It serves browsers with the client of this process. It relays programs
 * to the node of this process, or to the process that runs a shared node.
 */

import type { Server } from "node:http";
import type { Environment } from "../base/environment.ts";
import { ConclaveError } from "../base/errors.ts";
import { deriveLimits } from "../base/limits.ts";
import { ownField, ownFields } from "../base/own-fields.ts";
import type { Client } from "../client.ts";
import type { Config } from "../config/index.ts";
import { BrowserGateway } from "../gateway/gateway.ts";
import { gatewayPathOf } from "../gateway/server-options.ts";
import { acceptOn, type SharedNetwork } from "../os/network/shared-server.ts";
import type { Security } from "../security/security.ts";
import { ActorSystem, ignoreErrors } from "../transport/actor-system/index.ts";
import type { RelayRoute } from "../transport/link/index.ts";
import { securityOf } from "./environment.ts";
import type { EmbeddedNode } from "./node-interface.ts";
import { watchNodePort } from "./node-port.ts";
import type { FixedHostsOptions } from "./options.ts";
import { listenerOf } from "./warnings.ts";

export interface NodeGateway extends Pick<SharedNetwork, "handleRequest"> {
  close(): Promise<void>;
}

interface GatewayOptions extends Pick<FixedHostsOptions, "path" | "onEvent" | "authenticate"> {
  readonly server: NonNullable<FixedHostsOptions["server"]>;
  readonly config: Config;
  readonly environment: Environment;
  /** Checks the clients. On one host, it is not the secret with which the gateway reaches the node. */
  readonly security: Security;
  /** The client of this process. The gateway is ready only while this client knows a leader. */
  readonly client: Client;
  /** The node of this process, unless processes share a node. The gateway is ready only while this node is ready. */
  readonly node?: Pick<EmbeddedNode, "whyNotReady">;
  /** The port on which the node of this process listens, if it has one that the program has chosen. */
  readonly port?: number | undefined;
  /** @param signal aborted when the client has left */
  findRoute(signal: AbortSignal): Promise<Omit<RelayRoute, "target">>;
}

type GatewayOption = "server" | "path" | "proxies" | "insecure" | "authenticate";

/** Returns the options for a node that has a gateway beside it. Plain text at the gateway must not reach its links. */
export function withoutGateway<Options extends Pick<FixedHostsOptions, GatewayOption>>(
  options: Options,
): Omit<Options, GatewayOption> {
  const {
    server: _server,
    path: _path,
    proxies: _proxies,
    insecure: _insecure,
    authenticate: _authenticate,
    ...rest
  } = options;
  return rest;
}

/** @throws ConclaveError `SECRET_REQUIRED`, `SECRET_INVALID`, `INVALID_ARGUMENT` */
export function gatewaySecurityOf(...[options, read]: Parameters<typeof securityOf>): Security {
  const security = securityOf(options, read);
  // A client without a secret would get all rights, and the node would take the gateway's word for them.
  if (security?.verifier !== undefined && !security.allowsNoSecret) return security;
  throw new ConclaveError("SECRET_REQUIRED", NEEDS_SECRET);
}

const NEEDS_SECRET =
  'The option "server" needs the secret of the cluster, with which it checks the tokens of pages. Set CONCLAVE_SECRET ' +
  'in all processes to the output of "npx --no-install conclave secret", and not to "none" or the secret of a client.';

/** @throws ConclaveError `ADDRESS_IN_USE`, `LISTEN_FAILED` */
export async function startGateway(options: GatewayOptions): Promise<NodeGateway> {
  const { server, config, environment, security, client, port, findRoute, authenticate } = ownFields(options);
  const onEvent = ignoreErrors(listenerOf(ownFields(options), () => {}));
  const { maxConnections, maxMessageBytes, maxSendBufferBytes } = deriveLimits(config.limits);
  const browsers = new BrowserGateway(client, { security, authenticate, maxConnections, onEvent });
  const network = acceptOn(server as Server, gatewayPathOf(options), browsers.receiver);
  const system = new ActorSystem({
    // Without the name of the process, because unauthenticated clients get the hello too.
    environment: { clock: environment.clock, random: environment.random, network, security },
    cluster: config.cluster,
    name: "gateway",
    linkLimits: { maxMessageBytes, maxSendBufferBytes },
    findRelay: async (target, signal) => ({ ...(await findRoute(signal)), target }),
    onEvent: (event) => {
      if (event.type === "link-rejected" || event.type === "protocol-error") onEvent(event);
    },
  });
  const findObstacle = (): string | null => {
    if (client.leader === null) return "this process knows no leader";
    return browsers.cluster.isLost ? "this process can't read from the cluster" : null;
  };
  const whyNotReady = async (): Promise<string | null> =>
    (await ownField(options, "node")?.whyNotReady()) ?? findObstacle();
  const { allowedOrigins } = config;
  try {
    await system.listen({ host: "", port: 0, allowedOrigins, maxConnections, whyNotReady, getMetrics: null });
  } catch (error) {
    browsers.close();
    throw error;
  }
  const stopWatching = port === undefined ? null : watchNodePort(server as Server, port);
  const close = (): Promise<void> => {
    stopWatching?.();
    browsers.close();
    return system.close();
  };
  return { handleRequest: network.handleRequest, close };
}

interface Entry extends Pick<GatewayOptions, "server" | "path"> {
  readonly started: Promise<NodeGateway>;
  userCount: number;
}

/** The gateways of a process that shares a node. Calls of `join` with the same server and path share a gateway. */
export class Gateways {
  readonly #entries = new Set<Entry>();

  /**
   * Returns a gateway whose `close` takes effect when all its users have called it.
   *
   * @throws as `startGateway`
   */
  async open(options: GatewayOptions): Promise<NodeGateway> {
    const { server } = options;
    const path = gatewayPathOf(options);
    const existing = [...this.#entries].find((one) => one.server === server && one.path === path);
    const entry = existing ?? { server, path, started: startGateway(options), userCount: 0 };
    this.#entries.add(entry);
    entry.userCount++;
    try {
      const { handleRequest } = await entry.started;
      return { handleRequest, close: async () => (--entry.userCount === 0 ? this.#close(entry) : undefined) };
    } catch (error) {
      this.#entries.delete(entry);
      throw error;
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#entries].map((entry) => this.#close(entry)));
  }

  async #close(entry: Entry): Promise<void> {
    this.#entries.delete(entry);
    await (await entry.started.catch(() => null))?.close();
  }
}
