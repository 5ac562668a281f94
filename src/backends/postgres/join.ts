/** `join` with PostgreSQL, and the client with which scripts reach its node. */

import { fromSentError } from "../../base/async/thread-bridge.ts";
import { untilAborted } from "../../base/async/wait.ts";
import type { Environment } from "../../base/environment.ts";
import { type ConclaveError, hasCode } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { type Config, portOf } from "../../config/index.ts";
import { Client } from "../../features/client.ts";
import type { ClusterNode } from "../../join/cluster-node.ts";
import { DEFAULT_DATA_DIR, NODE_ID } from "../../join/data-dir.ts";
import { startEmbeddedNode } from "../../join/embedded-node.ts";
import { environmentOf } from "../../join/environment.ts";
import { gatewaySecurityOf, withoutGateway } from "../../join/gateway.ts";
import { checkNewCluster } from "../../join/left-behind.ts";
import type { EmbeddedNodeOptions } from "../../join/node-interface.ts";
import { checkNodePort } from "../../join/node-port.ts";
import type { FixedHostsOptions, FollowOptions } from "../../join/options.ts";
import type { StorageOptions } from "../../join/storage.ts";
import { followNode } from "../../join/takeover/client.ts";
import {
  type CliJoinOptions,
  describeSharedNode,
  noDataError,
  sharedClientOptionsOf,
  sharedConfigOf,
  withRemedy,
} from "../../join/takeover/node.ts";
import { Participant } from "../../join/takeover/participant.ts";
import type { StartNode } from "../../join/takeover/takeover.ts";
import { requireThread } from "../../join/thread/start.ts";
import { listenerOf } from "../../join/warnings.ts";
import { resolver as realResolver } from "../../os/network/resolver.ts";
import { findHostId } from "../../os/process/host-clock.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { loadSecurityFiles } from "../../security/create-security.ts";
import { isWildcard, withHost } from "../../server/discovery/search.ts";
import type { NodeEvent } from "../../server/index.ts";
import { otherNameError, peekClusterName } from "../../storage/index.ts";
import { chooseSchema } from "./choose-schema.ts";
import { MAX_START_MS } from "./connection.ts";
import { openDriver } from "./driver.ts";
import { type HolderOptions, shapeOf } from "./holder.ts";
import { DatabaseLock, type HeldDatabaseLock } from "./lock.ts";
import { OutboxTable } from "./outbox.ts";
import { PostgresTables } from "./tables.ts";

/** The longest delay between attempts to reach the node. It is not shorter, because each attempt crosses a network. */
const MAX_REDIAL_MS = 100;

/** @throws ConclaveError as `join` */
export async function joinPostgres(
  database: unknown,
  schema: string | undefined,
  given: StorageOptions & CliJoinOptions,
): Promise<ClusterNode> {
  const options = given.server === undefined ? given : withoutGateway(given);
  // Checks the options now, so that a mistake fails at the start, and not at a later takeover.
  const config = sharedConfigOf(options);
  const readSecret = await loadSecurityFiles(options);
  const security = given.server ? gatewaySecurityOf(given, readSecret) : undefined;
  const environment = environmentOf(options, readSecret);
  const direct = findDirectPort(options, environment);
  if (direct !== null) checkNodePort(given, direct.port, direct.url);
  const tables = await openTables(database, schema, options.environment);
  if (options.thread) await requireThread(shapeOf(tables), options);
  const cluster = await closeIfFails(tables, async () => {
    await tables.checkConnection();
    if (!(await tables.exist())) {
      if (options.command !== undefined) throw noDataError(`schema ${tables.schema}`);
      await tables.create();
    }
    await tables.checkRights();
    await tables.warnIfNotDurable();
    const stored = await peekClusterName((file) => tables.peekFile(file));
    if (stored === null && options.command === undefined && options.environment === undefined)
      await checkNewCluster({ dataDir: DEFAULT_DATA_DIR, restore: options.restore });
    return chooseClusterName(tables, stored ?? config.cluster, config.cluster, options);
  });
  const { resolver = realResolver } = environment;
  const lock = new DatabaseLock(tables, environment, resolver.getHostName() ?? "a replica");
  const participant = new Participant<StorageOptions, HeldDatabaseLock>({
    lock,
    environment: { ...environment, network: lock.network },
    clientOptions: { ...sharedClientOptionsOf(options, config, environment), maxRedialMs: MAX_REDIAL_MS },
    outbox: new OutboxTable(tables),
    maxUnreachableMs: MAX_START_MS,
    starterOf: (_, isTakeover) =>
      nodeStarter({ tables, options, config: { ...config, cluster }, environment, readSecret, direct, isTakeover }),
  });
  lock.getSeenIndex = () => Client.getLastSeenIndex(participant.client);
  return participant.join({ ...given, port: direct?.port }, security);
}

/**
 * Returns the name with which this process runs the node. A `conclave` command has no name of its own, so it takes the
 * name in the data. A program with another name fails now, because it could never take over the node.
 *
 * @throws ConclaveError `DATA_FOREIGN`
 */
function chooseClusterName(tables: PostgresTables, stored: string, given: string, { command }: CliJoinOptions): string {
  if (stored === given || command !== undefined) return stored;
  throw otherNameError(`The schema ${tables.schema}`, "schema", stored, given);
}

/**
 * Returns a client that never runs the node, and creates no tables.
 *
 * @throws ConclaveError as `connect`
 */
export async function connectToPostgres(
  database: unknown,
  schema: string | undefined,
  options: FollowOptions = {},
): Promise<Client> {
  const tables = await openTables(database, schema, options.environment);
  return closeIfFails(tables, async () => {
    await tables.checkConnection();
    await tables.exist(); // Tables of a later release must fail now.
    const readSecret = await loadSecurityFiles(options);
    const environment = environmentOf(options, readSecret);
    const lock = new DatabaseLock(tables, environment, "a script");
    const followed = {
      lock,
      exists: () => tables.exist(),
      outbox: new OutboxTable(tables),
      environment: { ...environment, network: lock.network },
    };
    const client = await followNode(followed, { maxRedialMs: MAX_REDIAL_MS, ...options });
    lock.getSeenIndex = () => Client.getLastSeenIndex(client);
    return client;
  });
}

async function openTables(database: unknown, schema?: string, environment = realEnvironment): Promise<PostgresTables> {
  const driver = await openDriver(database);
  return new PostgresTables(driver, chooseSchema(schema, driver.data), environment);
}

const closeIfFails = <T>(tables: PostgresTables, use: () => Promise<T>): Promise<T> =>
  use().catch(async (error: unknown) => {
    await tables.connection.close();
    throw error;
  });

/** The port on which the node of this process also listens. */
interface DirectPort {
  readonly host: string;
  readonly port: number;
  /** The URL at which other replicas reach this port; null if it is unknown. */
  readonly url: string | null;
}

function findDirectPort({ host, port, url }: StorageOptions, { security }: Environment): DirectPort | null {
  if (host === undefined && port === undefined && url === undefined) return null;
  const number = port ?? (url === undefined ? 0 : portOf(url));
  if (number === 0 || security === undefined) {
    const remedy =
      "For direct links, pass a `port` and set CONCLAVE_SECRET. Otherwise leave out `host`, `port` and `url`.";
    warn("no-direct-port", `This process listens on no port: its links go through the database. ${remedy}`);
    return null;
  }
  const ofHost =
    host === undefined || isWildcard(host) ? null : withHost(`ws://host:${number}`, host.replace(/^\[|\]$/g, ""));
  return { host: host ?? "0.0.0.0", port: number, url: url ?? ofHost };
}

interface NodeParts {
  readonly tables: PostgresTables;
  readonly options: StorageOptions;
  readonly config: Config;
  readonly environment: Environment;
  readonly readSecret: NonNullable<EmbeddedNodeOptions["readSecret"]>;
  readonly direct: DirectPort | null;
  readonly isTakeover: boolean;
}

const nodeStarter =
  ({
    tables,
    options: given,
    config,
    environment,
    readSecret,
    direct,
    isTakeover,
  }: NodeParts): StartNode<HeldDatabaseLock> =>
  async (report, held) => {
    const { schema } = tables;
    const { epoch } = held;
    const { storage: _storage, url: _url, port: _port, ...rest } = given;
    const log = listenerOf(given);
    const remedy = `Stop all replicas, rename the schema ${schema}, and pass a backup as the option \`restore\` of join.`;
    const onEvent = (event: NodeEvent): void => {
      if (event.type === "listening") log({ ...event, url: direct?.url ?? `ws://${direct?.host}:${direct?.port}` });
      else if (event.type === "restore-skipped") {
        log({ ...event, reason: `the schema ${schema} has data. Remove the option, or choose another schema.` });
      } else log(event);
    };
    const ofHolder: HolderOptions = {
      driver: tables.driver.data,
      schema: schema.slice(1, -1),
      isRecovery: held.isRecovery,
      graceMs: held.graceMs,
      direct,
      takeEpoch: () => epoch.handOver(),
      untilClosing: () => untilAborted(held.closing),
      onSettled: held.endStart,
      onLost: (startSilenceMs) => void epoch.lose(startSilenceMs),
      onDatabaseFailure: (failure) => held.setNodeFailure(failure && (fromSentError(failure) as ConclaveError)),
    };
    const ofNode = {
      ...rest,
      id: NODE_ID,
      dataDir: `${schema}.files`,
      host: direct?.host,
      onEvent,
    } as FixedHostsOptions;
    const downtime = { hostId: await findHostId(environment.resolver ?? realResolver), idleMs: held.idleMs };
    const sharedNode = describeSharedNode(`${tables.driver.data.name}, schema ${schema}`, environment);
    const node = await startEmbeddedNode(shapeOf(tables), {
      options: { ...ofNode, ...ofHolder },
      hooks: { port: direct?.port ?? 0, downtime, sharedNode, isTakeover },
      config,
      environment,
      readSecret,
      onFatal: (error) => report(withRemedy(error, remedy)),
    }).catch((error: unknown) => Promise.reject(hasCode(error, "DATA_CORRUPT") ? withRemedy(error, remedy) : error));
    const close = (): Promise<void> => node.close().finally(() => held.addCommitted(node.status().commitIndex));
    return { node: { ...node, close }, address: "" }; // The node has published its address itself.
  };
