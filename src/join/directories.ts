/** Starts the directories that a node runs in its own process, as the configuration says. */

import { type Config, hostOf, portOf } from "../platform/config/index.ts";
import type { Environment } from "../platform/runtime/environment.ts";
import { type DirectoryOptions, type RunningDirectory, startDirectory } from "../server/directory/index.ts";

/**
 * Starts all of them. If one fails, closes the others.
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
  const starting = own.map((directory) =>
    startDirectory({
      environment,
      cluster: config.cluster,
      url: directory.url,
      host: hostOf(directory),
      port: portOf(directory.url),
      members: config.nodes,
      allowedOrigins: config.allowedOrigins,
      limits: config.limits,
      onEvent: listenerOf(directory.url),
    }),
  );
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
