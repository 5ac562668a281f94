/**
 * An adapter for the package `socket.io`: the servers of several processes share their clients and rooms.
 *
 * @example
 * ```ts
 * import { createServer } from "node:http";
 * import { Server } from "socket.io";
 * import { createAdapter } from "conclave/adapters/socket.io";
 *
 * const io = new Server(createServer(), { adapter: createAdapter(client) });
 * console.log((await io.fetchSockets()).length); // 0
 * await io.close();
 * ```
 */

import { checkOptions } from "../base/api/options.ts";
import { DEFAULT_TIMEOUT_MS } from "../client/call.ts";
import type { Client } from "../client.ts";
import { toNumber, withNumbers } from "./shared/numbers.ts";
import { extendAdapter, findLocalAdapter, type Namespace } from "./socket.io/cluster-adapter.ts";
import { ServerGroup, type ServerGroupOptions } from "./socket.io/server-group.ts";

/** The options of `createAdapter`. */
export interface AdapterOptions {
  /** Servers with the same name share their clients. Default "socket.io". */
  readonly name?: string;
  /** How long to wait for the other servers to respond to `fetchSockets` and `serverSideEmit`. Default 30,000 ms. */
  readonly timeoutMs?: number;
}

/**
 * Returns an adapter for Socket.IO, with which the servers of several processes work as one: broadcasts,
 * `fetchSockets`, `socketsJoin`, `disconnectSockets` and so on reach the clients of all of them.
 *
 * Other servers receive an event at most once. `emit` throws `TOO_LARGE` for more than 64 MiB. Clients of this server
 * receive an event even if the cluster can't be reached. With the option `connectionStateRecovery` of Socket.IO, a
 * client that loses its connection gets the events that it has missed, from whichever server it connects to.
 *
 * @example
 * ```ts
 * import { createServer } from "node:http";
 * import { Server } from "socket.io";
 * import { createAdapter } from "conclave/adapters/socket.io";
 *
 * const io = new Server(createServer(), { adapter: createAdapter(client) });
 * io.to("room 7").emit("hello", "world"); // Also to clients of other processes.
 * await io.close();
 * ```
 *
 * @throws ConclaveError `NOT_SUPPORTED` with a client of `conclave/etcd`
 */
export function createAdapter(client: Client, options: AdapterOptions = {}): (namespace: object) => never {
  const given = withNumbers(options, ["timeoutMs"]);
  checkOptions("createAdapter", given, { name: "string?", timeoutMs: "number?" });
  void client.subscribe; // Makes a client of etcd throw `NOT_SUPPORTED` now, and not when the first socket connects.
  const { name = "socket.io", timeoutMs = DEFAULT_TIMEOUT_MS } = given;
  const groups = new WeakMap<object, ServerGroup>();
  let ClusterAdapter: ReturnType<typeof extendAdapter> | undefined;
  /** Socket.IO calls this with `new`, so it can't be an arrow function. */
  function create(namespace: object): never {
    ClusterAdapter ??= extendAdapter(findLocalAdapter(namespace as Namespace));
    const { server } = namespace as Namespace;
    let group = groups.get(server);
    if (group === undefined || group.isClosed) {
      group = new ServerGroup(client, { name, timeoutMs, history: historyOf(server) });
      groups.set(server, group);
    }
    return new ClusterAdapter(namespace as Namespace, group) as never;
  }
  return create;
}

function historyOf({ opts }: Namespace["server"]): ServerGroupOptions["history"] {
  const { connectionStateRecovery: recovery, pingInterval = 25_000, pingTimeout = 20_000 } = opts;
  if (!recovery) return null;
  const sessionMs = toNumber(recovery.maxDisconnectionDuration ?? 120_000);
  return { sessionMs, eventMs: sessionMs + toNumber(pingInterval) + toNumber(pingTimeout) };
}
