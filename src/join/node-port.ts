/** Explains to a program that its node can't have the port of `server`. */

import { errorMonitor } from "node:events";
import type { Server } from "node:net";
import { invalidArgument } from "../base/errors.ts";
import { ownField } from "../base/own-fields.ts";
import { warn } from "../base/warning.ts";
import { gatewayPathOf } from "../gateway/server-options.ts";
import { addressOf } from "../os/network/network.ts";
import { withoutSlash } from "../os/network/router.ts";
import type { FixedHostsOptions } from "./options.ts";

const LEADS_TO_SERVER =
  'The URL of this node leads to "server", which is only a gateway. Give the node a second port without a path, as in ' +
  "ws://10.0.0.5:7101. If your hosts have only one port, keep the data in PostgreSQL, with `storage` and without `port`.";

/** @throws ConclaveError `INVALID_ARGUMENT` if the node would have the port of the server, or the path of the gateway */
export function checkNodePort(
  options: Pick<FixedHostsOptions, "server" | "path">,
  port: number,
  url: string | null,
): void {
  const server = ownField(options, "server");
  if (!server) return;
  const hasPath = url !== null && withoutSlash(new URL(url).pathname) === gatewayPathOf(options);
  if (hasPath || addressOf(server as Server).port === port) throw invalidArgument(LEADS_TO_SERVER);
}

/** Warns if the server has the port of the node, or tries that port later. Returns a function that stops this. */
export function watchNodePort(server: NodeJS.EventEmitter, port: number): () => void {
  const report = (): void => warn("node-on-server", `${LEADS_TO_SERVER} Both have the port ${port}.`);
  const onListening = (): void => void (addressOf(server as Server).port === port && report());
  const onError = (error: NodeJS.ErrnoException & { readonly port?: number }): void => {
    if (error.code !== "EADDRINUSE" || error.port !== port) return;
    // An error that the program does not handle ends the process before a warning is printed.
    error.cause ??= invalidArgument(LEADS_TO_SERVER);
    report();
  };
  onListening();
  server.on("listening", onListening).on(errorMonitor, onError);
  return () => void server.off("listening", onListening).off(errorMonitor, onError);
}
