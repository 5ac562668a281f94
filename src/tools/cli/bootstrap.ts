/** `conclave bootstrap`: prepares the data directory of one node, so that a new cluster starts without all of its nodes. */

import * as path from "node:path";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { bootstrapNode } from "../../server/index.ts";
import { invalidArgument } from "./console/index.ts";
import { CONFIG_FILE, configOf, DATA_DIR } from "./processes/cluster.ts";
import { type CommandCall, helpFor, parseOptions } from "./processes/command.ts";

const help = (command: string): string =>
  helpFor(
    command,
    ["--id ID [--config FILE] [--data-dir DIR]"],
    `Lets a new cluster start as soon as a majority of its nodes runs. Otherwise the first start needs all of them.

Run this once in the life of a cluster, on one node that is stopped. Then start all nodes as usual: the others join it.
Do not repeat this after a disk was lost, and keep it out of start scripts.

  --id ID         the node's id in the configuration
  --config FILE   the cluster's configuration; by default ${CONFIG_FILE}
  --data-dir DIR  the node stores its data in DIR/ID; by default ${DATA_DIR}`,
  );

const OPTIONS = {
  id: { type: "string" },
  config: { type: "string" },
  "data-dir": { type: "string", default: DATA_DIR },
} as const;

export async function run({ command, args }: CommandCall): Promise<void> {
  const { values } = parseOptions(help(command), args, OPTIONS);
  const { id } = values;
  const { cluster, nodes } = await configOf(values.config);
  if (id === undefined)
    throw invalidArgument(`Missing --id. Choose one of ${nodes.map((node) => node.id).join(", ")}.`);
  const dataDir = path.join(values["data-dir"], id);
  await bootstrapNode({ environment: realEnvironment, cluster, id, members: nodes, dataDir });
  console.log(`${id} is the first node of a new cluster "${cluster}". Start all nodes now.`);
}
