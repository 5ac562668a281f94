/**
 * Replaces the data of one node by that of a new cluster with this node as its only member.
 *
 * 1. `writeNewClusterSnapshot` writes the state of the new cluster to `new-cluster-ID.snap`, which has no effect yet.
 * 2. `IdentityFile.forceNewCluster` stores its id. From here on the data directory belongs to the new cluster.
 * 3. `installNewClusterSnapshot` deletes the old log and snapshots, and gives the new snapshot its final name. Every start
 *    calls it, so that it is completed after a crash.
 */

import { type DataFolder, toDiskError } from "./files.ts";
import type { PayloadStore } from "./payload-store.ts";
import {
  type Pieces,
  readSnapshotInfo,
  type VerifiedSnapshot,
  verifySnapshot,
  writeSnapshot,
} from "./snapshot-file.ts";
import type { SnapshotHeader } from "./snapshot-format.ts";
import { isSnapshotFile, snapshotName } from "./snapshot-store.ts";
import { segmentName, segmentNumbers } from "./wal-format.ts";

const DRAFT = /^new-cluster-.+\.snap$/;
/** Returns the name that the first snapshot of a new cluster has until it is installed. */
export const draftName = (clusterId: string): string => `new-cluster-${clusterId}.snap`;

/**
 * Writes the first snapshot of a new cluster durably, and reads it back. It lists the payload files of the old data.
 *
 * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`, `DATA_CORRUPT` if it can't be read back; and what `pieces` throws
 */
export async function writeNewClusterSnapshot(
  { disk, folder, salt }: DataFolder,
  clusterId: string,
  header: SnapshotHeader,
  pieces: Pieces,
  payloads: PayloadStore,
): Promise<VerifiedSnapshot> {
  const path = `${folder}/${draftName(clusterId)}`;
  try {
    for (const name of await disk.list(folder)) if (DRAFT.test(name)) await disk.remove(`${folder}/${name}`);
    const file = await disk.open(path, "create");
    try {
      await payloads.write(header.index, (writer) => writeSnapshot(file, salt, header, pieces, undefined, writer));
    } finally {
      await file.close();
    }
    await disk.syncFolder(folder);
    return await verifySnapshot(disk, path, salt);
  } catch (error) {
    await disk.remove(path).catch(() => {}); // Frees the space on a full disk.
    throw toDiskError(error, `${path} can't be written`);
  }
}

/**
 * Installs the first snapshot of a new cluster, if that has not been done yet. Deletes the snapshot of an attempt that
 * has ended before it changed the identity.
 *
 * @param clusterId the cluster id in the node's identity file
 * @throws ConclaveError `DATA_CORRUPT`, `DISK_FAILED`
 */
export async function installNewClusterSnapshot({ disk, folder, salt }: DataFolder, clusterId: string): Promise<void> {
  const draft = `${folder}/${draftName(clusterId)}`;
  try {
    const names = await disk.list(folder);
    const drafts = names.filter((name) => DRAFT.test(name));
    // Makes the identity durable before it causes deletions, because a killed process might not have flushed it.
    if (drafts.length > 0) await disk.syncFolder(folder);
    for (const name of drafts) if (name !== draftName(clusterId)) await disk.remove(`${folder}/${name}`);
    if (!drafts.includes(draftName(clusterId))) return;
    const { index } = await readSnapshotInfo(disk, draft, salt);
    const old = [...segmentNumbers(names).map(segmentName), ...names.filter(isSnapshotFile)];
    for (const name of old) await disk.remove(`${folder}/${name}`);
    // Makes the deletions durable first, so that a crash can't leave the new snapshot beside the old files.
    await disk.syncFolder(folder);
    await disk.rename(draft, `${folder}/${snapshotName(index)}`);
    await disk.syncFolder(folder);
  } catch (error) {
    throw toDiskError(error, `The new cluster in ${folder} can't be completed`);
  }
}
