/** Explains to a program that its node can't have the port of `server`. */

import { type EventEmitter, errorMonitor } from "node:events";
import type { Server } from "node:net";
import { gatewayPathOf } from "../pages/gateway/server-options.ts";
import { invalidArgument } from "../platform/errors.ts";
import type { Resolver } from "../platform/runtime/environment.ts";
import { addressOf } from "../platform/runtime/network/network.ts";
import { resolver as realResolver } from "../platform/runtime/network/resolver.ts";
import { withoutSlash } from "../platform/runtime/network/router.ts";
import { warn } from "../platform/runtime/process/warning.ts";
import { normalAddress } from "../platform/security/admission.ts";
import { ownFields } from "../platform/security/own-fields.ts";
import { isWildcard } from "../server/discovery/search.ts";
import type { ClusterNode } from "./cluster-node.ts";
import type { JoinOptions } from "./options.ts";

/** The address on which a node listens. */
export interface NodePort {
  readonly host: string;
  readonly port: number;
  /** The URL at which other processes reach this port; null if it is unknown. */
  readonly url: string | null;
}

const LEADS_TO_SERVER =
  'The URL of this node leads to "server", which is only a gateway. Give the node a second port without a path, as in ' +
  "ws://10.0.0.5:7101. If your hosts have only one port, keep the data in PostgreSQL, with `storage` and without `port`.";

/**
 * Joins, unless the node would have the gateway's path, or the server's address. If the server gets that address only
 * after `join` has resolved, the program gets a warning instead.
 *
 * @param join has to call `onClosed` when its node is closed
 * @throws ConclaveError `INVALID_ARGUMENT`, and as `join`
 */
export async function joinBesideServer(
  options: Pick<JoinOptions, "server" | "path" | "environment">,
  own: NodePort | null,
  join: (onClosed: () => void) => Promise<ClusterNode>,
): Promise<ClusterNode> {
  const { server: given, environment } = ownFields(options);
  if (!given || own === null) return join(() => {});
  const server = given as Server;
  const events: EventEmitter = server;
  const hasPath = own.url !== null && withoutSlash(new URL(own.url).pathname) === gatewayPathOf(options);
  if (hasPath) throw invalidArgument(LEADS_TO_SERVER);
  const isOwn = await matchAddress(own, environment?.resolver ?? realResolver);
  if (isOwn(server)) throw invalidArgument(LEADS_TO_SERVER);

  const conflict = invalidArgument(LEADS_TO_SERVER);
  let hasConflict = false;
  let hasJoined = false;
  const report = (): void => {
    hasConflict = true;
    if (hasJoined) warn("node-on-server", LEADS_TO_SERVER);
  };
  const onListening = (): void => void (isOwn(server) && report());
  const onError = (error: Error & { readonly code?: string }): void => {
    // On Bun, only the message has the port.
    if (error.code !== "EADDRINUSE" || !error.message.split(/\D/).includes(`${own.port}`)) return;
    // An error that the program does not handle ends the process before a warning is printed.
    error.cause ??= conflict;
    report();
  };
  const stopWatching = (): void => void events.off("listening", onListening).off(errorMonitor, onError);
  events.on("listening", onListening).on(errorMonitor, onError);
  try {
    const node = await join(stopWatching);
    hasJoined = !hasConflict;
    if (hasJoined) return node;
    await node.close();
    throw conflict;
  } catch (error) {
    stopWatching();
    throw hasConflict ? conflict : error;
  }
}

/** Returns a test whether a server listens on the address of the node. Two different IP addresses can use one port. */
async function matchAddress({ host, port }: NodePort, resolver: Resolver): Promise<(server: Server) => boolean> {
  const addresses = (await resolver.lookup(host).catch(() => [])).map(normalAddress);
  return (server) => {
    const { address = "", port: serverPort } = addressOf(server);
    return serverPort === port && ([host, address].some(isWildcard) || addresses.includes(normalAddress(address)));
  };
}
