/** Starts the directories (the name servers for clients) that a configuration lists. */

import type { Environment } from "../base/environment.ts";
import { deriveLimits } from "../base/limits.ts";
import { type Config, hostOf, portOf } from "../config/index.ts";
import { type DirectoryOptions, type RunningDirectory, startDirectory } from "../directory/start.ts";

/** @throws ConclaveError as `startDirectory` */
export function startConfiguredDirectory(
  { cluster, nodes, allowedOrigins, limits: settings }: Config,
  directory: Config["directories"][number],
  environment: Environment,
  onEvent: DirectoryOptions["onEvent"],
): Promise<RunningDirectory> {
  const { url } = directory;
  const address = { url, host: hostOf(directory), port: portOf(url) };
  const limits = deriveLimits(settings);
  return startDirectory({ ...address, environment, cluster, members: nodes, allowedOrigins, limits, onEvent });
}

/**
 * Starts all directories of a node. If one directory fails to start, closes those that have started.
 *
 * @param listenerOf returns the `onEvent` of the directory at a URL
 * @throws ConclaveError as `startDirectory`
 */
export async function startDirectories(
  config: Config,
  id: string,
  environment: Environment,
  listenerOf: (url: string) => DirectoryOptions["onEvent"],
): Promise<RunningDirectory[]> {
  const own = config.directories.filter(({ node }) => node === id);
  const starting = own.map((one) => startConfiguredDirectory(config, one, environment, listenerOf(one.url)));
  const results = await Promise.allSettled(starting);
  const started = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
  const failed = results.find((result) => result.status === "rejected");
  if (failed === undefined) return started;
  await closeAll(started);
  throw failed.reason;
}

export async function closeAll(directories: readonly RunningDirectory[]): Promise<void> {
  await Promise.all(directories.map((directory) => directory.close()));
}
