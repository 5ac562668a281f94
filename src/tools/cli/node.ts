/** `conclave node`: starts one node of a cluster, and the directories that the configuration assigns to it. */

import { KeyValueMachine } from "../../features/key-value/machine.ts";
import { RECIPES } from "../../features/machines.ts";
import { startConfiguredNode } from "../../join/start.ts";
import { Machines } from "../../machine/index.ts";
import { configOfInvitation } from "../../platform/config/index.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { isUrl } from "../../transport/mailbox/index.ts";
import { invalidArgument } from "./console/index.ts";
import { withPartition } from "./partition.ts";
import { SUPERVISED } from "./processes/child.ts";
import { CONFIG_FILE, configOf, DATA_DIR, directoryName } from "./processes/cluster.ts";
import { type CommandCall, fail, helpFor, parseOptions } from "./processes/command.ts";
import { LOG_HELP, LOG_OPTIONS, logger, logOptions, serve } from "./processes/server.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["--id ID [--config FILE] [--data-dir DIR]", "[--url URL] [--host HOST] [--join URL] [--force-new-cluster ID]"],
    `  --id ID              the node's id in the configuration, or the id of a new node
  --config FILE        the cluster's configuration; by default ${CONFIG_FILE}
  --data-dir DIR       the node stores its data in DIR/ID; by default ${DATA_DIR}
  --url URL            the address where others reach this node, such as ws://10.0.0.5:7101; needed for the first start
                       of a new node, or if the address has changed
  --host HOST          the address to listen on, if it is not the URL's
  --join URL           any member of a running cluster that this new node joins; needed for its first start, unless
                       CONCLAVE_KEY is an invitation ("conclave invite")
${LOG_HELP}

  --force-new-cluster ID
    Disaster recovery, after the majority of the nodes is lost for good. Starts a new cluster from the data of this node
    alone; ID is its id again, as a confirmation. Choose the survivor with the highest last term, and of these the one
    with the longest log ("inspect" shows both): writes that it does not have are lost. Delete the data of all other
    nodes, and start them with --join.`,
  );

const OPTIONS = {
  id: { type: "string" },
  config: { type: "string" },
  "data-dir": { type: "string", default: DATA_DIR },
  url: { type: "string" },
  host: { type: "string" },
  join: { type: "string", multiple: true },
  "force-new-cluster": { type: "string" },
  ...LOG_OPTIONS,
} as const;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values } = parseOptions(help(command), args, OPTIONS);
  const log = logOptions(values);
  const config = await configOf(values.config);
  const invited = configOfInvitation()?.nodes.map(({ url }) => url) ?? [];
  const { id, join = invited, "force-new-cluster": forceNewCluster } = values;
  if (id === undefined) {
    throw invalidArgument(
      `Missing --id. The nodes of ${values.config ?? CONFIG_FILE} are ${config.nodes.map(({ id }) => id).join(", ")}.`,
    );
  }
  const invalidUrl = [...(values.url === undefined ? [] : [values.url]), ...join].find((url) => !isUrl(url));
  if (invalidUrl !== undefined) throw invalidArgument(`"${invalidUrl}" is not a URL such as ws://10.0.0.5:7101.`);
  if (forceNewCluster !== undefined && values.join !== undefined) {
    throw invalidArgument("Use either --force-new-cluster or --join, not both.");
  }
  const onEvent = logger(id, log);
  const { network } = realEnvironment;
  await serve(onEvent, () =>
    startConfiguredNode({
      config,
      id,
      url: values.url,
      host: values.host,
      joinUrls: join,
      forceNewCluster,
      dataDir: values["data-dir"],
      environment: realEnvironment,
      createNetwork: () =>
        process.env[SUPERVISED] === undefined ? network : withPartition(network, config.nodes, process.stdin),
      machine: new Machines(new KeyValueMachine(), RECIPES, { checkDeterminism: false }),
      onEvent,
      getDirectoryListener: (url) => logger(directoryName(config, url), log),
      onFatal: (error) => {
        onEvent({ type: "failed", code: error.code, error: error.message });
        fail(error);
      },
    }),
  );
}
