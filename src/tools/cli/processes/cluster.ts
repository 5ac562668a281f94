/** Default file names, options and process names for a configuration. */

import { Option } from "commander";
import { readPath, readText } from "../../../base/api/settings.ts";
import type { Config } from "../../../config/index.ts";
import { DEFAULT_DATA_DIR } from "../../../join/data-dir.ts";
import { integerOption } from "./command.ts";

/** Where commands look for the configuration and the data unless options say otherwise. */
export const CONFIG_FILE = "cluster.config.json";

/** The option has no default value, because `connectByOptions` has to know whether the user has named a file. */
export const CONFIG_OPTION = new Option(
  "--config <file>",
  `the cluster's configuration (default: "${CONFIG_FILE}")`,
).argParser(readPath);
export const DATA_DIR_OPTION = new Option("--data-dir <dir>", "a node stores its data in DIR/ID").default(
  DEFAULT_DATA_DIR,
);
export const RESTORE_OPTION = new Option(
  "--restore <file>",
  "a backup with which the cluster starts if none of its nodes has data. If several nodes have this option, only the " +
    "first of them by id reads its file",
)
  .argParser(readPath)
  .env("CONCLAVE_RESTORE");
/** Returns a new option each time, because commands add their own conflicts to it. */
export const forceOption = () =>
  new Option(
    "--force-new-cluster <id>",
    "disaster recovery, after the majority of the nodes is lost for good. Starts a new cluster from the data " +
      "of this node alone; as a confirmation, pass the id of the node. Choose the node with the highest last " +
      'term, and then the longest log ("inspect" shows both), because writes that it does not have are ' +
      "lost. Delete the data of all other nodes, and start them with --join",
  ).argParser(readText);
export const CLOCK_OFFSET_OPTION = new Option(
  "--clock-offset-ms <ms>",
  "a restored or forced cluster takes its revisions and fencing tokens from the clock. If the clocks of the old " +
    "cluster were ahead of this host's clock, pass the difference",
).argParser(integerOption(0, Number.MAX_SAFE_INTEGER));

/** The name of a directory's process: `directory` for the first one, `directory2` for the second. */
export function directoryName({ directories }: Config, url: string): string {
  const number = directories.findIndex((directory) => directory.url === url) + 1;
  return number === 1 ? "directory" : `directory${number}`;
}
