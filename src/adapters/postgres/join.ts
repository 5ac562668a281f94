/** `join` with PostgreSQL, and the client with which commands reach its node. */

import { Client } from "../../features/client.ts";
import { machineOf } from "../../features/machines.ts";
import type { ClusterNode } from "../../join/cluster-node.ts";
import { startOnThisThread } from "../../join/embedded-node.ts";
import { environmentOf } from "../../join/environment.ts";
import type { JoinOptions } from "../../join/options.ts";
import type { StorageOptions } from "../../join/storage.ts";
import { type FollowOptions, followNode } from "../../join/takeover/client.ts";
import { NODE_ID, sharedConfigOf, withRemedy } from "../../join/takeover/node.ts";
import { Participant } from "../../join/takeover/participant.ts";
import type { StartNode } from "../../join/takeover/takeover.ts";
import { warnOfFailures } from "../../join/warnings.ts";
import { type Config, portOf } from "../../platform/config/index.ts";
import { ConclaveError, hasCode, invalidArgument } from "../../platform/errors.ts";
import type { Environment } from "../../platform/runtime/environment.ts";
import { Loopback } from "../../platform/runtime/loopback.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { resolver as realResolver } from "../../platform/runtime/resolver.ts";
import { loadSecurityFiles } from "../../platform/security/create-security.ts";
import { createSecret } from "../../platform/security/secret.ts";
import { readSecretVariables } from "../../platform/security/secret-variables.ts";
import type { NodeEvent } from "../../server/index.ts";
import { findAddress } from "./address.ts";
import { TableDisk } from "./disk.ts";
import { DatabaseLock, type HeldDatabaseLock } from "./lock.ts";
import { Mover, withMover } from "./mover.ts";
import { OutboxTable } from "./outbox.ts";
import { openPool } from "./pool.ts";
import { DEFAULT_SCHEMA, Tables } from "./tables.ts";

/** Attempts to connect cross a network here. */
const MAX_REDIAL_MS = 100;

/** @throws ConclaveError as `join` */
export async function joinPostgres(
  database: unknown,
  schema: string | undefined,
  options: StorageOptions,
): Promise<ClusterNode> {
  const tables = await openTables(database, schema, options.environment);
  const { config, environment } = await closeIfFails(tables, async () => {
    // These must fail now, and not at a takeover.
    machineOf(options);
    const config = sharedConfigOf(options);
    const secret = (await tables.readSecret()) ?? (await tables.create(createSecret()));
    await tables.checkRights();
    return { config, environment: await withSecret(options, config, secret) };
  });
  const { resolver = realResolver } = environment;
  const lock = new DatabaseLock(tables, environment, resolver.getHostName() ?? "a replica");
  const { maxKeyBytes, maxValueBytes, maxMessageBytes } = config.limits;
  const { ttlMs, zone } = options;
  const outbox = new OutboxTable(tables);
  const participant: Participant<StorageOptions, HeldDatabaseLock> = new Participant({
    lock,
    environment: { ...environment, network: lock.observe(environment.network) },
    clientOptions: { ttlMs, zone, maxKeyBytes, maxValueBytes, maxMessageBytes, maxRedialMs: MAX_REDIAL_MS },
    starterOf: () => withMover(mover, nodeStarter({ tables, options, config, environment })),
  });
  const mover = new Mover(outbox, Client.useOutbox(participant.client, outbox), environment.clock);
  lock.getSeenIndex = () => Client.getLastSeenIndex(participant.client);
  return participant.join(options);
}

/**
 * Returns a client that never runs the node, and creates no tables.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, `NO_LEADER`, and as `join`
 */
export async function connectToPostgres(
  database: unknown,
  schema: string | undefined,
  options: FollowOptions = {},
): Promise<Client> {
  const tables = await openTables(database, schema, options.environment);
  return closeIfFails(tables, async () => {
    const secret = await tables.readSecret();
    if (secret === null) throw invalidArgument(`No program has called join with the schema ${tables.schema} there.`);
    const environment = await withSecret(options, sharedConfigOf({}), secret);
    const lock = new DatabaseLock(tables, environment, "a command");
    if ((await lock.findHolder(new AbortController().signal)) === null) {
      throw new ConclaveError("NO_LEADER", `The node in ${lock.place} does not run. Start your program first.`);
    }
    const network = lock.observe(environment.network);
    const client = await followNode(lock, { ...environment, network }, { maxRedialMs: MAX_REDIAL_MS, ...options });
    return Client.useOutbox(client, new OutboxTable(tables));
  });
}

async function openTables(database: unknown, schema?: string, environment = realEnvironment): Promise<Tables> {
  // Prisma's URLs have this parameter. Deployments that differ only in it must not share a cluster unawares.
  const [, ofUrl = "public"] = (typeof database === "string" && /[?&]schema=([^&]*)/.exec(database)) || [];
  if (schema === undefined && ofUrl !== "public") {
    const remedy = `Name the schema for Conclave with the option \`schema\`, such as "conclave_${ofUrl}".`;
    throw invalidArgument(`The parameter "schema" in the URL has no effect on Conclave. ${remedy}`);
  }
  return new Tables(await openPool(database), schema ?? DEFAULT_SCHEMA, environment);
}

const closeIfFails = <T>(tables: Tables, use: () => Promise<T>): Promise<T> =>
  use().catch(async (error: unknown) => {
    await tables.connection.close();
    throw error;
  });

/** Returns the environment with the secret of the program, or else with the stored one. */
async function withSecret(
  given: Omit<StorageOptions, "storage">,
  config: Config,
  stored: string,
): Promise<Environment> {
  const hasSecret = given.secret !== undefined || readSecretVariables().some((value) => value !== undefined);
  const options = { ...given, id: NODE_ID, secret: hasSecret ? given.secret : stored };
  return environmentOf(options, config, await loadSecurityFiles(options));
}

interface NodeParts {
  readonly tables: Tables;
  readonly options: StorageOptions;
  readonly config: Config;
  readonly environment: Environment;
}

const nodeStarter =
  ({ tables, options: given, config, environment }: NodeParts): StartNode<HeldDatabaseLock> =>
  async (report, { epoch, isRecovery, idleMs, addCommitted }) => {
    const { schema, connection } = tables;
    const { storage: _, onEvent: log = warnOfFailures, url, port: fixedPort, ...rest } = given;
    const remedy = `Stop all replicas, rename the schema ${schema}, and pass a backup as the option \`restore\` of join.`;
    const { host, urlAt } = findAddress(
      given,
      await connection.getLocalAddress(),
      environment.resolver ?? realResolver,
    );
    let port = fixedPort ?? (url === undefined ? 0 : portOf(url));
    const onEvent = (event: NodeEvent): void => {
      if (event.type === "recovered") epoch.write({ type: "begin", lastIndex: event.lastIndex }).catch(() => {});
      if (event.type === "listening") {
        port ||= Number(/\d+$/.exec(event.url));
        log({ ...event, url: urlAt(port) });
      } else if (event.type === "restore-skipped") {
        log({ ...event, reason: `the schema ${schema} has data. Remove the option, or choose another schema.` });
      } else log(event);
    };
    const disk = await TableDisk.open(epoch);
    const shared = { disk, folder: `${schema}.files`, needsNewGeneration: isRecovery, confirm: epoch.confirm };
    const downtime = { hostId: await (environment.resolver ?? realResolver).getHostId(), idleMs };
    const options = { ...rest, id: NODE_ID, dataDir: shared.folder, host, onEvent } as JoinOptions;
    const onFatal = (error: ConclaveError): void => report(withRemedy(error, remedy));
    const node = await startOnThisThread(
      { options, hooks: { shared, port, downtime }, config, environment, onFatal },
      new Loopback(environment.clock),
    ).catch((error: unknown) => Promise.reject(hasCode(error, "DATA_CORRUPT") ? withRemedy(error, remedy) : error));
    const close = (): Promise<void> => node.close().finally(() => addCommitted(node.status().commitIndex));
    return { node: { ...node, close }, address: urlAt(port) };
  };
