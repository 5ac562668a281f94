/**
 * Bootstraps a cluster on one of its configured nodes, so that a majority of the nodes is enough for the first start.
 * Without a bootstrap, the first start needs all nodes, because a node that has lost its data looks like a new node,
 * and could vote twice.
 *
 * The bootstrapped node creates the cluster id at once, and the other nodes adopt that id in their first start.
 *
 * While all disks are intact, at most one cluster starts, even if several nodes are bootstrapped, because each node
 * joins only one cluster. After a disk was lost, a second bootstrap can start a second cluster: it may find a majority
 * of nodes that have never joined the first cluster, or have lost their data.
 */

import { ConclaveError, invalidArgument } from "../../base/errors.ts";
import { IdentityFile, inspect } from "../../storage/index.ts";
import { createClusterId } from "../../transport/protocol/cluster-id.ts";
import { isFounder } from "../context.ts";
import type { NewClusterEvent } from "../events.ts";
import { getInitialMembers, type NodeOptions } from "../options.ts";
import { createAndLockFolder } from "../start.ts";
import { checkForceNewCluster, type ForceOptions, forceNewCluster } from "./force-new-cluster.ts";
import type { GenerationOptions } from "./generation.ts";
import { removedError } from "./membership.ts";
import { restoreBackup } from "./restore.ts";

export type BootstrapNodeOptions = GenerationOptions &
  Pick<NodeOptions, "cluster" | "id" | "machine" | "restore"> &
  Partial<Pick<NodeOptions, "onEvent">>;

/**
 * Prepares the data directory of a node that is not running, and has never been a member. Its next start then leads a
 * new cluster as soon as a majority of the configured nodes has started. With `restore`, that cluster has the state of
 * a backup.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if there is data already, `CONFIG_INVALID`, `DATA_LOCKED`, `DATA_FOREIGN`,
 * `DATA_CORRUPT`, `DISK_FULL`, `DISK_FAILED`; and as `restoreBackup`
 */
export async function bootstrapNode(options: BootstrapNodeOptions): Promise<void> {
  const { environment, cluster, id, members, restore, dataDir: folder } = options;
  const { disk, random } = environment;
  const own = getInitialMembers({ members }).find((member) => member.id === id);
  if (own === undefined) {
    const known = members.map((member) => member.id).join(", ");
    throw new ConclaveError("CONFIG_INVALID", `No node "${id}" is configured, only ${known}. Bootstrap one of these.`);
  }
  const lock = await createAndLockFolder(disk, folder);
  try {
    const identity = await IdentityFile.open(environment, folder, cluster, id, getInitialMembers(options));
    const { state } = await inspect(disk, folder);
    if (identity.failure !== null) throw identity.failure;
    if (!isFounder(identity) || (state !== null && state.term > 0)) {
      throw invalidArgument(
        `${folder} has data of a cluster already. Start ${id} with it, and do not bootstrap again.`,
      );
    }
    if (restore === undefined) await identity.bootstrap(createClusterId(random, []));
    else await restoreBackup(options, identity, own, restore);
  } finally {
    await lock.release();
  }
}

/**
 * Forces a new cluster in the data directory of a node that is not running. Its next start needs no option.
 *
 * @throws ConclaveError `DATA_LOCKED`, `DATA_FOREIGN`, `REMOVED`; and as `checkForceNewCluster` and `forceNewCluster`
 */
export async function forceStoppedNode(
  options: ForceOptions & { readonly cluster: string; readonly url: string },
  confirmation: string,
): Promise<NewClusterEvent> {
  const { environment, cluster, id, url, dataDir: folder } = options;
  const lock = await createAndLockFolder(environment.disk, folder);
  try {
    await checkForceNewCluster(environment.disk, folder, id, confirmation);
    const identity = await IdentityFile.open(environment, folder, cluster, id, getInitialMembers(options), url);
    if (identity.isRemoved) throw removedError(id);
    return await forceNewCluster(options, identity, url);
  } finally {
    await lock.release();
  }
}
