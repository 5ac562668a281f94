/** Runs a node within a program, and gives the program a client of the cluster. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { Server } from "node:http";
import { type Client, type ConnectOptions, connect, type NodeStatus } from "../client.ts";
import { ACTOR_OPTIONS } from "../features/actors/definition.ts";
import { machineOf } from "../features/machines.ts";
import type { AnyMachine, StateMachine } from "../machine/index.ts";
import { MACHINE_OPTIONS } from "../machine/typed/definition.ts";
import { type Config, parseConfig, readConfig } from "../platform/config/index.ts";
import { type ConclaveError, invalidArgument, QUOTA_REMEDY } from "../platform/errors.ts";
import type { Limits } from "../platform/limits.ts";
import { checkOptions, type OptionTypes } from "../platform/options.ts";
import type { Environment } from "../platform/runtime/environment.ts";
import { Loopback } from "../platform/runtime/loopback.ts";
import { networkOn } from "../platform/runtime/network.ts";
import { warnOnce } from "../platform/runtime/warning.ts";
import type { SecurityOptions } from "../platform/security/create-security.ts";
import { TLS_OPTIONS } from "../platform/security/encryption.ts";
import type { NodeEvent, NodeOptions } from "../server/index.ts";
import { isUrl } from "../transport/mailbox/index.ts";
import { environmentOf } from "./environment.ts";
import { startConfiguredNode } from "./start.ts";

/** The options of `join`. */
export interface JoinOptions extends SecurityOptions, Pick<ConnectOptions, "actors" | "zone"> {
  /** The id of this node. */
  readonly id: string;
  /** The configuration of the cluster: the path of a file such as `cluster.config.json`, or its content as an object. */
  readonly config?: string | object;
  /**
   * In place of `config`: the ids and URLs of the nodes with which the cluster starts. If the URLs of all nodes change at the same
   * time, start every node with the new ones.
   */
  readonly peers?: Readonly<Record<string, string>>;
  /** The name of the cluster, together with `peers`. Default: "conclave". */
  readonly cluster?: string;
  /**
   * Together with `peers`: the leader removes members that it has not reached for this time, for example replicas that were scaled
   * away. Choose a time longer than any outage, such as a day. Default: members are never removed.
   */
  readonly removeAbsentMs?: number;
  /**
   * Together with `peers`: the most memory for the replicated state, in bytes, from 4 MiB on. The lowest value of all
   * members applies. Default: about a quarter of this process's heap limit, or of its container's memory if that is less.
   */
  readonly quotaBytes?: number;
  /** The URL of this node, if it is not the configured one. A node that is not configured needs it at its first start. */
  readonly url?: string;
  /** The host name or IP address on which to listen. Default: the host of the URL. */
  readonly host?: string;
  /** URLs of running members through which a new node joins the cluster. Later starts need none. */
  readonly joinUrls?: readonly string[];
  /**
   * After the majority is lost for good: starts a new cluster from the data of this node alone, as `--force-new-cluster`
   * does. Writes that this node did not have are lost. The value is the id of the node. Remove the option afterwards.
   */
  readonly forceNewCluster?: string | undefined;
  /**
   * The path of a backup. If none of the configured nodes has data, the cluster starts with the state of this backup,
   * as soon as all of them run. Otherwise nothing is restored, and the node warns. If several nodes have this option,
   * only the first of them by id reads its file.
   */
  readonly restore?: string | undefined;
  /**
   * `restore` and `forceNewCluster` take their revisions and fencing tokens from the clock. If the clocks of the old
   * cluster were ahead of this one, pass by how many milliseconds. Default 0.
   */
  readonly clockOffsetMs?: number | undefined;
  /** The data directory. Each node keeps its data in a folder of its own in it, named after its id. */
  readonly dataDir: string;
  /** The state machines that the cluster replicates in addition to the key-value store. */
  readonly machines?: readonly AnyMachine[] | undefined;
  /** Replaces the key-value store by a state machine of bytes, for `client.command` and `client.query`. */
  readonly machine?: StateMachine | undefined;
  /**
   * An HTTP server of the program, of `node:http`, Express or Fastify (`app.server`). Others reach this node at the path of its
   * URL, such as `/conclave`, through the server's port and its TLS. All other requests and WebSockets remain the program's. The
   * program closes the server, before or after the node. A URL with wss:// needs this option.
   *
   * No other process may share the port: `join` rejects with `ADDRESS_IN_USE` in workers of a cluster (`node:cluster`, pm2
   * in cluster mode), but does not notice a server that listens with `reusePort`.
   */
  readonly server?: Server;
  /** Receives the events of the node, for a log. By default, failures and a nearly used quota become process warnings. */
  readonly onEvent?: (event: NodeEvent) => void;
  /** Commands that read the clock or draw random numbers throw. Default: true unless NODE_ENV is "production". */
  readonly checkDeterminism?: boolean | undefined;
  /** Clock, random numbers, network and disk. Default: the real ones. */
  readonly environment?: Environment;
}

export const JOIN_OPTIONS: OptionTypes<JoinOptions> = {
  id: "string",
  dataDir: "string",
  config: "string or object?",
  peers: "object?",
  cluster: "string?",
  removeAbsentMs: "number?",
  quotaBytes: "number?",
  url: "string?",
  host: "string?",
  joinUrls: "string[]?",
  forceNewCluster: "string?",
  restore: "string?",
  clockOffsetMs: "number?",
  machines: { "[]": MACHINE_OPTIONS },
  machine: "object?",
  actors: { "[]": ACTOR_OPTIONS },
  zone: "string?",
  server: "object?",
  keys: "string[]?",
  tls: TLS_OPTIONS,
  proxies: "string[]?",
  insecure: "boolean?",
  authenticate: "function?",
  onEvent: "function?",
  checkDeterminism: "boolean?",
  environment: "object?",
};

/** A node that runs in this process. */
export interface ClusterNode {
  readonly id: string;
  /** A client of the cluster, which is closed with the node. It reaches this node without a socket. */
  readonly client: Client;
  /** True if this node is the leader, as far as it knows. */
  readonly isLeader: boolean;
  /** Resolves when the node has stopped: with the error if it stopped by itself, and with null if it was closed. */
  readonly stopped: Promise<ConclaveError | null>;
  status(): NodeStatus;
  /** Transfers leadership to another node if this one is the leader, and stops. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * Runs a node of a cluster in this process, with the directories that the configuration assigns to it.
 *
 * A process can run only one node with the same data directory or port: `join` rejects a second one with `DATA_LOCKED` or
 * `ADDRESS_IN_USE`. That also concerns programs that reload their modules, such as dev servers; see the second example.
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
 * import { type ClusterNode, join } from "conclave";
 *
 * // A global variable outlives a reload of the module. The node of the last load is closed first.
 * const global = globalThis as { node?: Promise<ClusterNode> };
 * async function start(): Promise<ClusterNode> {
 *   await (await global.node)?.close();
 *   global.node = join({ id: "a", peers: { a: url }, dataDir: folder });
 *   return global.node;
 * }
 * await start();
 * const node = await start(); // After a reload.
 * await node.close();
 * ```
 *
 * @throws ConclaveError `CONFIG_INVALID`, `INVALID_ARGUMENT`; `ADDRESS_IN_USE`, `LISTEN_FAILED`; `DISK_FAILED`,
 * `DISK_FULL`, `DATA_LOCKED`, `DATA_FOREIGN`, `DATA_CORRUPT`, `DATA_TOO_NEW`, `DATA_ROLLED_BACK`, `DATA_COPIED`;
 * `REMOVED`, `WRONG_CLUSTER`, `ENTRIES_LOST`
 */
export function join(options: JoinOptions): Promise<ClusterNode> {
  return joinWithHooks(options, {});
}

/** @internal Lets the simulator observe a node, and gives tests settings that programs cannot choose. */
export interface JoinHooks extends Pick<NodeOptions, "onStart" | "recorder" | "hasGracePeriod"> {
  /** Replaces all state machines. */
  readonly machine?: StateMachine;
  /** Replaces the configured limits. They may be lower than a configuration allows. */
  readonly limits?: Limits;
  /** Replaces the configured quota, in the same way. */
  readonly quotaBytes?: number | undefined;
}

/** @internal */
export async function joinWithHooks(options: JoinOptions, hooks: JoinHooks): Promise<ClusterNode> {
  checkJoinOptions(options);
  const { id, server, onEvent = warnOfFailures } = options;
  const config = await configOf(options);
  const environment = environmentOf(options, config);
  let onServerClose = async (): Promise<void> => {};
  const loopback = new Loopback(environment.clock);
  const machine = hooks.machine ?? machineOf(options);
  let isStopped = false;
  let stop: (reason: ConclaveError | null) => void = () => {};
  const stopped = new Promise<ConclaveError | null>((resolve) => {
    stop = (reason) => {
      isStopped = true;
      resolve(reason);
    };
  });
  const node = await startConfiguredNode({
    ...hooks,
    config: { ...config, limits: hooks.limits ?? config.limits, quotaBytes: hooks.quotaBytes ?? config.quotaBytes },
    id,
    url: options.url,
    host: options.host,
    joinUrls: options.joinUrls,
    forceNewCluster: options.forceNewCluster,
    restore: options.restore,
    clockOffsetMs: options.clockOffsetMs,
    dataDir: options.dataDir,
    environment,
    createNetwork: (url) =>
      loopback.forNode(
        server === undefined ? environment.network : networkOn(server, new URL(url).pathname, () => onServerClose()),
        url,
      ),
    machine,
    onEvent,
    getDirectoryListener: () => () => {},
    onFatal: (error) => {
      // The program runs on, with one node less in the cluster.
      if (options.onEvent === undefined) warnOnce(`Node ${id} has stopped: ${error.message}`);
      stop(error);
    },
  });
  const { url } = node;
  const client = await connect({
    directories: config.directories.map((directory) => directory.url),
    nodes: [url, ...config.nodes.map((member) => member.url)],
    ownNode: url,
    cluster: config.cluster,
    keyBytesMax: config.limits.keyBytesMax,
    valueBytesMax: config.limits.valueBytesMax,
    messageBytesMax: config.limits.messageBytesMax,
    environment: { ...environment, network: loopback.forClient(environment.network) },
    actors: options.actors,
    zone: options.zone,
  });
  // Clients in other processes can no longer connect, so this node must not lead.
  onServerClose = () => node.transferLeadership();
  let closing: Promise<void> | null = null;
  const close = async (): Promise<void> => {
    await client.close();
    await node.close();
    stop(null);
  };
  const closeOnce = (): Promise<void> => {
    isStopped = true;
    closing ??= close();
    return closing;
  };
  /** While a node closes it may still lead, but its program should no longer act as the leader. */
  const status = (): NodeStatus => {
    const last = node.status();
    return isStopped ? { ...last, role: "stopped", leader: null } : last;
  };
  return {
    id,
    client,
    get isLeader() {
      return status().role === "leader";
    },
    stopped,
    status,
    close: closeOnce,
    [Symbol.asyncDispose]: closeOnce,
  };
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
function checkJoinOptions(options: JoinOptions): void {
  checkOptions("join", options, JOIN_OPTIONS);
  const { url, joinUrls = [], server } = options;
  for (const [name, urls] of Object.entries({ url: url === undefined ? [] : [url], joinUrls })) {
    const invalid = urls.find((one) => !isUrl(one));
    if (invalid === undefined) continue;
    throw invalidArgument(`"${invalid}" in the option "${name}" of join is not a URL such as ws://10.0.0.5:7101.`);
  }
  if (server !== undefined && options.host !== undefined) {
    throw invalidArgument('The option "host" of join has no effect beside "server". Pass it to `server.listen`.');
  }
  if (server !== undefined && typeof server.on !== "function") {
    throw invalidArgument(
      'The option "server" of join must be a server of node:http. With Fastify, pass `app.server`.',
    );
  }
}

/** @throws ConclaveError `CONFIG_INVALID`, `INVALID_ARGUMENT` */
export async function configOf({
  config,
  peers,
  cluster,
  removeAbsentMs,
  quotaBytes,
}: Pick<JoinOptions, "config" | "peers" | "cluster" | "removeAbsentMs" | "quotaBytes">): Promise<Config> {
  if ((config === undefined) === (peers === undefined)) {
    throw invalidArgument("Pass either `config` or `peers`.");
  }
  const [name] = Object.entries({ cluster, removeAbsentMs, quotaBytes }).find(([, value]) => value !== undefined) ?? [];
  if (config !== undefined && name !== undefined) {
    throw invalidArgument(`The option "${name}" has no effect beside "config". Set it in the configuration.`);
  }
  if (typeof config === "string") return readConfig(config);
  if (config !== undefined) return parseConfig(config, "the configuration");
  const nodes = Object.entries(peers ?? {}).map(([id, url]) => ({ id, url }));
  return parseConfig({ cluster: cluster ?? "conclave", nodes, removeAbsentMs, quotaBytes }, "peers");
}

/**
 * Reports failures of state machines, a nearly used quota, a rejected join and a skipped restore as warnings, each text
 * once. Clients do not get the errors of machines, because they may differ between replicas.
 */
export function warnOfFailures(event: NodeEvent): void {
  if (event.type === "machine-failed") warnOnce(`A state machine has failed: ${event.error}`);
  else if (event.type === "quota-nearly-used") warnOnce(`The state of the cluster nears its quota. ${QUOTA_REMEDY}`);
  else if (event.type === "activation-failed") {
    warnOnce(`Version ${event.version} of machine ${event.name} can't be activated: ${event.reason}`);
  } else if (event.type === "join-rejected") warnOnce(`${event.by} does not let this node join: ${event.reason}`);
  else if (event.type === "restore-skipped") warnOnce(`${event.file} is not restored: ${event.reason}`);
}
