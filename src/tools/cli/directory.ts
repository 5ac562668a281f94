/** `conclave directory`: starts one directory of a cluster. */

import { hostOf, portOf, readConfig } from "../../platform/config/index.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { startDirectory } from "../../server/directory/index.ts";
import { invalidArgument } from "./console/index.ts";
import { CONFIG_FILE, directoryName } from "./processes/cluster.ts";
import { type CommandCall, helpFor, parseOptions } from "./processes/command.ts";
import { LOG_HELP, LOG_OPTIONS, logger, logOptions, serve } from "./processes/server.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["[--url URL] [--config FILE]"],
    `Starts a directory, where nodes and clients find each other. A cluster also works without one.

  --url URL            which directory of the configuration to start; by default the first that no node runs
  --config FILE        the cluster's configuration; by default ${CONFIG_FILE}
${LOG_HELP}`,
  );

const OPTIONS = { url: { type: "string" }, config: { type: "string", default: CONFIG_FILE }, ...LOG_OPTIONS } as const;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values } = parseOptions(help(command), args, OPTIONS);
  const log = logOptions(values);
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
  const { url } = directory;
  const onEvent = logger(directoryName(config, url), log);
  await serve(onEvent, () =>
    startDirectory({
      environment: realEnvironment,
      cluster: config.cluster,
      url,
      host: hostOf(directory),
      port: portOf(url),
      members: config.nodes,
      allowedOrigins: config.allowedOrigins,
      limits: config.limits,
      onEvent,
    }),
  );
}
