/** Default file names, process names and clients for a configuration. */

import { existsSync } from "node:fs";
import { type Client, type ConnectOptions, connect } from "../../../client.ts";
import { type Config, configOfInvitation, readConfig } from "../../../platform/config/index.ts";
import { invalidArgument } from "../console/index.ts";

/** Where commands look for the configuration and the data unless options say otherwise. */
export const CONFIG_FILE = "cluster.config.json";
export const DATA_DIR = ".conclave";

/**
 * Reads the configuration of the cluster: from the given file, from the default one if it exists, or from the invitation in
 * CONCLAVE_KEY.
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
    keyBytesMax: limits.keyBytesMax,
    valueBytesMax: limits.valueBytesMax,
    messageBytesMax: limits.messageBytesMax,
  });

/** The options with which a command names a running cluster. */
export const CLUSTER_OPTIONS = {
  url: { type: "string", short: "u", multiple: true },
  config: { type: "string" },
} as const;

export const CLUSTER_HELP = `  -u, --url URL  a node of the cluster, such as ws://10.0.0.1:7101; can be repeated
  --config FILE  the cluster's configuration; by default ${CONFIG_FILE}`;

interface ClusterValues {
  readonly url?: readonly string[] | undefined;
  readonly config?: string | undefined;
}

/**
 * Connects to the cluster that the options name. The configuration is null if `--url` names it.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, `CONFIG_INVALID`
 */
export async function connectByOptions(values: ClusterValues): Promise<{ client: Client; config: Config | null }> {
  const config = await chooseConfig(values);
  return { client: await (config === null ? connect({ nodes: values.url ?? [] }) : connectToCluster(config)), config };
}

/**
 * Returns the configuration that the options name, or null if `--url` names the cluster.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, `CONFIG_INVALID`
 */
export async function chooseConfig({ url = [], config }: ClusterValues): Promise<Config | null> {
  if (url.length > 0 && config !== undefined) throw invalidArgument("Use either --url or --config, not both.");
  const invalid = url.find((text) => !/^wss?:\/\/./.test(text) || !URL.canParse(text));
  if (invalid !== undefined) throw invalidArgument(`--url has to look like ws://10.0.0.1:7101, not "${invalid}".`);
  if (url.length > 0) return null;
  if (config === undefined && !existsSync(CONFIG_FILE) && configOfInvitation() === null) {
    throw invalidArgument(
      `No ${CONFIG_FILE} in this folder. Name a node with --url, such as --url ws://10.0.0.1:7101.`,
    );
  }
  return configOf(config);
}

/** The name of a directory's process: `directory` for the first one, `directory2` for the second. */
export function directoryName({ directories }: Config, url: string): string {
  const number = directories.findIndex((directory) => directory.url === url) + 1;
  return number === 1 ? "directory" : `directory${number}`;
}
