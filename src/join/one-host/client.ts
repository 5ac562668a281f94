/** The client with which commands reach the node of one host. */

import type { Client } from "../../features/client.ts";
import { ConclaveError, invalidArgument } from "../../platform/errors.ts";
import { type FollowOptions, followNode } from "../takeover/client.ts";
import { HostFolder } from "./folder.ts";

/** @throws ConclaveError `INVALID_ARGUMENT`, `NO_LEADER`, `DATA_LOCKED`, `DISK_FAILED` */
export async function connectToOneHost(dataDir: string, options: FollowOptions = {}): Promise<Client> {
  const folder = await HostFolder.find(dataDir);
  if (folder === null) throw invalidArgument(`No program has called join on one host with the dataDir ${dataDir}.`);
  if ((await folder.findHolder()) === null) {
    const remedy = "Start your program first. For another cluster, pass --url or --postgres.";
    throw new ConclaveError("NO_LEADER", `The node in ${folder.path} does not run. ${remedy}`);
  }
  return followNode(folder, folder.environment, options);
}
