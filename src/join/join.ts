/** Runs a node within a program, and gives the program a client of the cluster. */

/// <reference lib="esnext.disposable" preserve="true" />

import { addAsyncStacks, withAsyncStack } from "../base/api/async-stacks.ts";
import { rejectCloseOptions } from "../base/api/options.ts";
import { readSettings } from "../base/api/settings.ts";
import { bindCallbacks, withoutContext } from "../base/async/async-context.ts";
import type { Environment } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import { warn } from "../base/warning.ts";
import { type Client, connect, type NodeStatus } from "../client.ts";
import { type Config, portOf } from "../config/index.ts";
import { requireFlushes } from "../os/process/permissions.ts";
import { loadSecurityFiles } from "../security/create-security.ts";
import type { ClusterNode } from "./cluster-node.ts";
import { readDataDir } from "./data-dir.ts";
import { startEmbeddedNode, startOnThisThread } from "./embedded-node.ts";
import { environmentOf } from "./environment.ts";
import { gatewaySecurityOf, type NodeGateway, startGateway, withoutGateway } from "./gateway.ts";
import { checkNodeStart, checkReplicaStart } from "./left-behind.ts";
import { isNextBuild, joinNothing } from "./next-build.ts";
import type { EmbeddedNode } from "./node-interface.ts";
import { checkNodePort } from "./node-port.ts";
import { joinOneHost } from "./one-host/join.ts";
import { isOneHost, type OneHostOptions } from "./one-host/options.ts";
import {
  checkFixedHostsOptions,
  clientOptionsOf,
  configOf,
  type FixedHostsOptions,
  type JoinHooks,
} from "./options.ts";
import { isReplica, prepareReplica, type ReplicaOptions } from "./replica.ts";
import { leaveAtStop } from "./stop.ts";
import { hasStorage, joinStorage, type StorageOptions } from "./storage.ts";
import { throwIfUnhandled, withLogEvents } from "./warnings.ts";

/** The options of `join`. Each deployment has its own form. */
export type JoinOptions = OneHostOptions | ReplicaOptions | StorageOptions | FixedHostsOptions;

/**
 * Runs a node of a cluster in this process, together with any directory (name server) that the configuration assigns to
 * the node. A process can run only one node with the same data directory or port: `join` rejects a second one with
 * `DATA_LOCKED` or `ADDRESS_IN_USE`. Likewise, only one process can join with an `id`. Other processes call `connect`.
 *
 * Without `peers`, `config`, `discover` or `storage`, all processes of this host with the same data directory share one
 * node. One process runs the node, and another process takes over when the first one ends.
 *
 * With `discover`, the node is one of several identical replicas. `join` resolves once the replica has the data, or has
 * warned that it finds no leader. The replica hands its vote to another replica at `close()`, SIGTERM and SIGINT. If
 * the node runs in a worker thread, it also does so when the process exits.
 *
 * With `storage`, all processes with the same database share one node, as on one host, and need no disks.
 *
 * In each of these deployments, the option `server` lets browsers connect to the HTTP server of any process.
 *
 * @example
 * ```ts
 * import { join } from "conclave";
 *
 * // In a cluster of three, each node gets the same peers: { a: "ws://10.0.0.1:7101", b: "ws://10.0.0.2:7101", c: "ws://10.0.0.3:7101" }
 * await using node = await join({ id: "a", peers: { a: url }, dataDir: folder });
 * await node.client.put("greeting", "hello");
 * console.log(node.isLeader, (await node.client.get("greeting"))?.value); // true hello
 * ```
 *
 * @example
 * ```ts
 * import { join } from "conclave";
 *
 * await using node = await join({ dataDir: folder }); // In any number of processes of one host.
 * console.log(await node.client.counter("starts").add()); // 1
 * ```
 *
 * @throws ConclaveError `CONFIG_INVALID`, `INVALID_ARGUMENT`; `ADDRESS_IN_USE`, `LISTEN_FAILED`; `DISK_FAILED`,
 * `DISK_FULL`, `DATA_LOCKED`, `DATA_FOREIGN`, `DATA_CORRUPT`, `DATA_TOO_NEW`, `DATA_ROLLED_BACK`, `DATA_COPIED`;
 * `REMOVED`, `WRONG_CLUSTER`, `ENTRIES_LOST`, `DIVERGED`; with `storage` also `DATABASE_UNREACHABLE` and
 * `DATABASE_REJECTED`
 */
export function join(options: JoinOptions = {}): Promise<ClusterNode> {
  if (isNextBuild()) return Promise.resolve(joinNothing());
  const bound = withLogEvents(readSettings(bindCallbacks(options)));
  const joining = withoutContext(async () => {
    if (hasStorage(bound)) return joinStorage(bound);
    requireFlushes();
    return isOneHost(bound) ? joinOneHost(bound) : joinWithHooks(bound, {});
  });
  return withAsyncStack(joining);
}

/** @internal */
export async function joinWithHooks(given: FixedHostsOptions | ReplicaOptions, hooks: JoinHooks): Promise<ClusterNode> {
  if (isReplica(given)) {
    const { options, config, discovery } = await prepareReplica(given);
    await checkReplicaStart(options);
    return joinCluster(options, config, { ...hooks, discovery });
  }
  checkFixedHostsOptions(given);
  const config = await configOf(given);
  const options = { ...given, dataDir: await readDataDir(given.dataDir, given.id) };
  await checkNodeStart(options);
  return joinCluster(options, config, hooks);
}

async function joinCluster(given: FixedHostsOptions, config: Config, hooks: JoinHooks): Promise<ClusterNode> {
  const { id, server, url: ownUrl = config.nodes.find((node) => node.id === id)?.url } = ownFields(given);
  const checkPort = (): void => void (ownUrl && checkNodePort(given, portOf(ownUrl), ownUrl));
  checkPort();
  const readSecret = await loadSecurityFiles(given);
  const security = server ? gatewaySecurityOf(given, readSecret) : null;
  const options = server ? withoutGateway(given) : given;
  const environment = environmentOf(options, readSecret);
  let isStopped = false;
  const { promise: stopped, resolve } = Promise.withResolvers<ConclaveError | null>();
  const stop = (reason: ConclaveError | null): void => {
    isStopped = true;
    resolve(reason);
  };
  const starting = startEmbeddedNode(
    { threadFile: "join/thread/conclave-thread.ts", start: startOnThisThread },
    {
      options,
      hooks,
      config,
      environment,
      readSecret,
      onFatal: (error) => {
        // A program that handles `stopped` might keep running without its node.
        if (options.onEvent === undefined) warn("node-stopped", `Node ${id} has stopped: ${error.message}`);
        stop(error);
      },
    },
  );
  let client: Client | undefined;
  let gateway: NodeGateway | undefined;
  let closing: Promise<void> | null = null;
  const close = async (): Promise<void> => {
    try {
      await Promise.all([gateway?.close(), client?.close()]);
      await (await starting).close();
    } finally {
      listeners?.remove();
      stop(null);
    }
  };
  const closeOnce = (): Promise<void> => {
    isStopped = true;
    closing ??= close();
    return closing;
  };
  const listeners = leaveAtStop(starting, closeOnce, options, hooks);
  let node: EmbeddedNode;
  try {
    node = await starting;
    await node.settle();
    // Never resolve if a signal is ending the process: without our listeners, the program would not have continued.
    if (listeners?.isEnding()) await new Promise(() => {});
    client = await connectTo(node, options, config, environment, hooks);
    if (server && security !== null) {
      const findRoute = async () => {
        // A node that has failed, or has left the cluster, knows no leader. The client of this process might know one.
        const url = (node.status().leader === null && client?.leader?.url) || node.url;
        return { url, network: node.network, security: environment.security };
      };
      const parts = { config, environment, security, client, node, port: portOf(node.url), findRoute };
      gateway = await startGateway({ ...given, server, ...parts });
    }
  } catch (error) {
    await closeOnce().catch(() => {});
    checkPort(); // The server might have begun to listen after the first check.
    throw hooks.discovery === undefined ? withConnectRemedy(error, id, ownUrl) : error;
  }
  /**
   * Reports "stopped" as soon as closing begins. The node might still be the leader, but the program must not act as
   * the leader.
   */
  const status = (): NodeStatus => {
    const last = node.status();
    return isStopped ? { ...last, role: "stopped", leader: null } : last;
  };
  let isWatched = false;
  void stopped.then(
    (error) => error && throwIfUnhandled(environment.clock, error, () => isWatched || closing !== null),
  );
  return addAsyncStacks({
    id,
    client,
    get isLeader() {
      return status().role === "leader";
    },
    get stopped() {
      isWatched = true;
      return stopped;
    },
    status,
    handleRequest: gateway?.handleRequest ?? (() => false),
    close: (...rest) => rejectCloseOptions(rest) ?? closeOnce(),
    [Symbol.asyncDispose]: closeOnce,
  });
}

/** Adds the remedy for a second process with the same `id`, such as a worker beside a web server. */
function withConnectRemedy(error: unknown, id: string, url = "ws://…"): unknown {
  if (!hasCode(error, "DATA_LOCKED", "ADDRESS_IN_USE")) return error;
  const call = `connect({ nodes: ["${url}"] })`;
  const remedy = `Only one process can join as "${id}". In other processes of this host, call \`${call}\` instead.`;
  return new ConclaveError(error.code, `${error.message} ${remedy}`, { details: error.details, cause: error.cause });
}

function connectTo(
  { url, network }: EmbeddedNode,
  options: FixedHostsOptions,
  config: Config,
  environment: Environment,
  { limits }: JoinHooks,
): Promise<Client> {
  return connect({
    directories: config.directories.map((directory) => directory.url),
    nodes: [url, ...config.nodes.map((member) => member.url)],
    ownNode: url,
    cluster: config.cluster,
    environment: { ...environment, network },
    actors: options.actors,
    ...clientOptionsOf(options, config),
    ...(limits && { maxMessageBytes: limits.maxMessageBytes }),
  });
}
