/** `conclave directory`: starts one directory of a cluster, a service that tells clients who leads. */

import type { Command } from "commander";
import { readUrl } from "../../base/api/settings.ts";
import { invalidArgument } from "../../base/errors.ts";
import { readConfig } from "../../config/index.ts";
import { startConfiguredDirectory } from "../../join/directories.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { CONFIG_FILE, CONFIG_OPTION, directoryName } from "./processes/cluster.ts";
import { LOG_FORMAT_OPTION, LOG_LEVEL_OPTION, logger, serve } from "./processes/server.ts";

export const define = (command: Command) =>
  command
    .description("Starts a directory, where nodes and clients find each other. A cluster also works without one.")
    .option(
      "--url <url>",
      "which directory of the configuration to start; by default the first that no node runs",
      readUrl,
    )
    .addOption(CONFIG_OPTION)
    .addOption(LOG_FORMAT_OPTION)
    .addOption(LOG_LEVEL_OPTION);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = { config: CONFIG_FILE, ...command.opts() };
  const config = await readConfig(values.config);
  const directory = config.directories.find(({ url, node }) =>
    values.url === undefined ? node === undefined : url === values.url,
  );
  if (directory === undefined) {
    const known = config.directories.map(({ url }) => url).join(", ");
    if (known === "") throw invalidArgument(`${values.config} has no directories. A cluster works without one.`);
    throw invalidArgument(
      values.url === undefined
        ? `Nodes run all directories of ${values.config}. To start one alone, name it with --url: ${known}.`
        : `${values.config} has no directory ${values.url}, only ${known}.`,
    );
  }
  const onEvent = logger(directoryName(config, directory.url), values);
  await serve(onEvent, () => startConfiguredDirectory(config, directory, realEnvironment, onEvent));
}
