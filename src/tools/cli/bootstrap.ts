/** `conclave bootstrap`: prepares the data directory of one node, so that a new cluster starts without all of its nodes. */

import * as path from "node:path";
import type { Command } from "commander";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { bootstrapNode } from "../../server/index.ts";
import { invalidArgument } from "./console/index.ts";
import { CONFIG_OPTION, configOf, DATA_DIR_OPTION } from "./processes/cluster.ts";

export const define = (command: Command) =>
  command
    .description(
      "Lets a new cluster start as soon as a majority of its nodes runs. Otherwise the first start needs all of " +
        "them.\n\n" +
        "Run this once in the life of a cluster, on one node that is stopped. Then start all nodes as usual: the " +
        "others join it. Do not repeat this after a disk was lost, and keep it out of start scripts.",
    )
    .option("--id <id>", "the node's id in the configuration")
    .addOption(CONFIG_OPTION)
    .addOption(DATA_DIR_OPTION);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { id } = values;
  const { cluster, nodes } = await configOf(values.config);
  if (id === undefined)
    throw invalidArgument(`Missing --id. Choose one of ${nodes.map((node) => node.id).join(", ")}.`);
  const dataDir = path.join(values.dataDir, id);
  await bootstrapNode({ environment: realEnvironment, cluster, id, members: nodes, dataDir });
  console.log(`${id} is the first node of a new cluster "${cluster}". Start all nodes now.`);
}
