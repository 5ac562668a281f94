/** Default file names, process names and clients for a configuration. */

import { existsSync } from "node:fs";
import { type Command, Option } from "commander";
import { postgres } from "../../../adapters/postgres/index.ts";
import { DEFAULT_SCHEMA } from "../../../adapters/postgres/tables.ts";
import { type Client, type ConnectOptions, connect } from "../../../client.ts";
import { joinAsCommand } from "../../../join/one-host/client.ts";
import { DEFAULT_DATA_DIR, HostFolder } from "../../../join/one-host/folder.ts";
import type { CommandOptions } from "../../../join/takeover/data.ts";
import { isMachineLacking, sharedConfigOf } from "../../../join/takeover/node.ts";
import { type Config, configOfInvitation, readConfig } from "../../../platform/config/index.ts";
import { ConclaveError, invalidArgument } from "../../../platform/errors.ts";
import { redact } from "../../../platform/security/redact.ts";
import { isUrl } from "../../../transport/mailbox/index.ts";
import { integer, repeated } from "./command.ts";

/** Where commands look for the configuration and the data unless options say otherwise. */
export const CONFIG_FILE = "cluster.config.json";

/** It has no default value, because an invitation replaces only the default file. */
export const CONFIG_OPTION = new Option("--config <file>", `the cluster's configuration (default: "${CONFIG_FILE}")`);
export const DATA_DIR_OPTION = new Option("--data-dir <dir>", "a node stores its data in DIR/ID").default(
  DEFAULT_DATA_DIR,
);
export const RESTORE_OPTION = new Option(
  "--restore <file>",
  "a backup with which the cluster starts if none of its nodes has data. If several nodes have this option, only the " +
    "first of them by id reads its file",
).env("CONCLAVE_RESTORE");
/** Returns a new option each time, because commands add their own conflicts to it. */
export const forceOption = () =>
  new Option(
    "--force-new-cluster <id>",
    "disaster recovery, after the majority of the nodes is lost for good. Starts a new cluster from the data " +
      "of this node alone; ID is its id again, as a confirmation. Choose the survivor with the highest last " +
      'term, and of these the one with the longest log ("inspect" shows both): writes that it does not have are ' +
      "lost. Delete the data of all other nodes, and start them with --join",
  );
export const CLOCK_OFFSET_OPTION = new Option(
  "--clock-offset-ms <ms>",
  "a restored or forced cluster takes its revisions and fencing tokens from the clock. If the clocks of the old " +
    "cluster were ahead of this one, say by how much",
).argParser(integer(0, Number.MAX_SAFE_INTEGER));

/**
 * Reads the configuration of the cluster: from the given file, from the default one if it exists, or from the invitation in
 * CONCLAVE_SECRET.
 *
 * @throws ConclaveError `CONFIG_INVALID`
 */
export async function configOf(file: string | undefined): Promise<Config> {
  const invitation = file === undefined && !existsSync(CONFIG_FILE) ? configOfInvitation() : null;
  return invitation ?? readConfig(file ?? CONFIG_FILE);
}

/** Connects to the cluster of a configuration. */
export const connectToCluster = (
  { cluster, directories, nodes, limits }: Config,
  options: Pick<ConnectOptions, "timeoutMs"> = {},
): Promise<Client> =>
  connect({
    ...options,
    cluster,
    directories: directories.map(({ url }) => url),
    nodes: nodes.map(({ url }) => url),
    maxKeyBytes: limits.maxKeyBytes,
    maxValueBytes: limits.maxValueBytes,
    maxMessageBytes: limits.maxMessageBytes,
  });

/** Names a running cluster, instead of `CONFIG_OPTION`. */
export const URL_OPTION = new Option("-u, --url <url>", "a node, such as ws://10.0.0.1:7101; can be repeated")
  .argParser(repeated)
  .conflicts("config");

/** Names the node of a program that calls `join` on one host, instead of `CONFIG_OPTION`. */
const ONE_HOST_OPTION = new Option(
  "--data-dir <dir>",
  `the dataDir of a program on one host (default without a configuration: "${DEFAULT_DATA_DIR}")`,
).conflicts(["config", "url"]);

/** Names the node of a program that calls `join` with PostgreSQL, instead of `CONFIG_OPTION`. */
const POSTGRES_OPTION = new Option(
  "--postgres <url>",
  "the database of a program with the option storage. PGPASSWORD can have the password",
).conflicts(["config", "url", "dataDir"]);
const SCHEMA_OPTION = new Option("--schema <name>", `its schema (default: "${DEFAULT_SCHEMA}")`);

/** Adds the options that `connectByOptions` reads. */
export const withClusterOptions = (command: Command) =>
  command
    .addOption(URL_OPTION)
    .addOption(CONFIG_OPTION)
    .addOption(ONE_HOST_OPTION)
    .addOption(POSTGRES_OPTION)
    .addOption(SCHEMA_OPTION);

export interface ClusterValues {
  readonly postgres?: string | undefined;
  readonly schema?: string | undefined;
  readonly dataDir?: string | undefined;
  readonly url?: readonly string[] | undefined;
  readonly config?: string | undefined;
}

interface Connection {
  readonly client: Client;
  /** Null if `--url` names the cluster. */
  readonly config: Config | null;
  /** The client has the secret from a data directory or a database. */
  readonly hasStoredSecret?: boolean;
}

/**
 * Connects to the cluster that the options name. On one host and with PostgreSQL, this process runs the node while no
 * program does.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, `CONFIG_INVALID`; there also as `join`
 */
export async function connectByOptions(
  values: ClusterValues,
  command: CommandOptions["command"] = {},
): Promise<Connection> {
  const { postgres: url, schema } = values;
  const stored = { config: sharedConfigOf({}), hasStoredSecret: true };
  const options = { command, thread: false };
  if (url !== undefined) {
    const storage = postgres(url, { schema });
    return { client: (await storage.join({ storage, ...options }).catch(explainLack)).client, ...stored };
  }
  if (schema !== undefined) throw invalidArgument("--schema needs --postgres.");
  const folder = await chooseFolder(values);
  if (folder !== null) return { client: await joinAsCommand(folder, options).catch(explainLack), ...stored };
  const config = await chooseConfig(values);
  return { client: await (config === null ? connect({ nodes: values.url ?? [] }) : connectToCluster(config)), config };
}

function explainLack(error: ConclaveError): never {
  if (!isMachineLacking(error)) throw error;
  const { details } = error;
  const machine = details["machine"] === "" ? "a state machine of its own" : `the machine "${details["machine"]}"`;
  const problem = `Your program is stopped, and has ${machine}. Without that code, this command can't read the data.`;
  throw new ConclaveError(error.code, `${problem} Start the program, and run the command again.`, { details });
}

/** Returns null unless the options mean the node of one host. */
async function chooseFolder({ dataDir, url = [], config }: ClusterValues): Promise<HostFolder | null> {
  if (dataDir !== undefined) return HostFolder.find(dataDir);
  if (url.length > 0 || config !== undefined || existsSync(CONFIG_FILE) || configOfInvitation() !== null) return null;
  const folder = await HostFolder.find(DEFAULT_DATA_DIR);
  return (await folder.exists()) ? folder : null;
}

/**
 * Returns the configuration that the options name, or null if `--url` names the cluster.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, `CONFIG_INVALID`
 */
export async function chooseConfig({ url = [], config }: ClusterValues): Promise<Config | null> {
  const invalid = url.find((text) => !/^wss?:\/\/./.test(text) || !isUrl(text));
  if (invalid !== undefined)
    throw invalidArgument(`--url has to look like ws://10.0.0.1:7101, not "${redact(invalid)}".`);
  if (url.length > 0) return null;
  if (config === undefined && !existsSync(CONFIG_FILE) && configOfInvitation() === null) {
    throw invalidArgument(
      `No ${CONFIG_FILE} in this folder. Name a node right after the command, as in "client --url ws://10.0.0.1:7101 status".`,
    );
  }
  return configOf(config);
}

/** The name of a directory's process: `directory` for the first one, `directory2` for the second. */
export function directoryName({ directories }: Config, url: string): string {
  const number = directories.findIndex((directory) => directory.url === url) + 1;
  return number === 1 ? "directory" : `directory${number}`;
}
