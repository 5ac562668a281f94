/**
 * Manages the folder of `conclave backup --to`. It accepts only a backup that continues the earlier backups, so the
 * newest backup always has the latest data.
 */

import * as path from "node:path";
import { ConclaveError, hasCode } from "../../base/errors.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { type BackupHead, readBackupHead } from "../../storage/index.ts";
import { originOf } from "../../transport/protocol/cluster-id.ts";

const { disk } = realEnvironment;

/** Matches the file name `CLUSTER-TIME.backup`, and captures the name of the cluster. */
const BACKUP_NAME = /^(.*)-\d{4}-\d\d-\d\dT[\d.-]+Z\.backup$/;

/** Stands in for a damaged header, so that such a backup sorts as the oldest. */
const DAMAGED = { clusterId: null, index: 0, savedAt: 0 };

type StoredBackup = (BackupHead | typeof DAMAGED) & { readonly file: string };

/**
 * Returns the backups in a folder, the oldest first. They are sorted by log index, because clocks can be wrong.
 *
 * @param cluster default: all clusters
 * @throws ConclaveError `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function listBackups(folder: string, cluster?: string): Promise<StoredBackup[]> {
  const backups: StoredBackup[] = [];
  for (const name of await disk.list(folder)) {
    const [, owner] = BACKUP_NAME.exec(name) ?? [];
    if (owner === undefined || owner !== (cluster ?? owner)) continue;
    const file = path.join(folder, name);
    const head = await readBackupHead(disk, file).catch((error: unknown) => {
      if (hasCode(error, "DATA_CORRUPT")) return DAMAGED;
      throw error;
    });
    backups.push({ ...head, file });
  }
  return backups.sort((a, b) => a.index - b.index);
}

/** Checks that a backup continues the history of the earlier ones. @throws ConclaveError `WRONG_CLUSTER` */
export function checkContinues({ clusterId, index }: BackupHead, earlier: readonly StoredBackup[]): void {
  const foreign = earlier.findLast((old) => old.clusterId !== null && originOf(old.clusterId) !== originOf(clusterId));
  const conflict = foreign ?? earlier.findLast((old) => old.index > index);
  if (conflict === undefined) return;
  const problem = foreign === undefined ? "has later data than the cluster" : "is from another cluster with this name";
  throw new ConclaveError(
    "WRONG_CLUSTER",
    `Nothing is saved or removed: ${conflict.file} ${problem}. If the cluster has lost its data, restore that ` +
      "backup. To continue with the current data, move the old backups to another folder.",
  );
}

/**
 * Renames a tested backup to its final name, and removes all but the newest `keep` backups. The final backup before a
 * restore or a forced cluster is never removed, because it might have data that all later backups lack.
 * @returns the path of the new backup
 */
export async function addBackup(
  tested: string,
  backup: BackupHead,
  earlier: readonly StoredBackup[],
  keep = Infinity,
): Promise<string> {
  const folder = path.dirname(tested);
  const file = path.join(folder, `${backup.cluster}-${new Date().toISOString().replaceAll(":", "-")}.backup`);
  await disk.rename(tested, file);
  await disk.syncFolder(folder);
  const all = [...earlier, { ...backup, file }];
  for (const [i, old] of all.slice(0, -keep).entries()) {
    if (old.clusterId === null || old.clusterId === all[i + 1]?.clusterId) await disk.remove(old.file);
  }
  return file;
}
