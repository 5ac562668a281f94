/**
 * The files in the data directory of a node:
 *
 * | file | content | format |
 * | --- | --- | --- |
 * | `identity.json` | node, cluster, incarnation, known members | `identity.ts` |
 * | `observed-0.json`, `observed-1.json` | watermarks of members, provisional renewals | `observed-members.ts` |
 * | `wal-0000000001.log` … | log entries, term, vote, commit index | `wal-format.ts` |
 * | `snapshot-0000000000000042.snap` | the state of the state machine at entry 42 | `snapshot-format.ts` |
 * | `snapshot-0000000000000042-TAG.part` | a snapshot that is being received | `snapshot-format.ts` |
 * | `payloads-0000000000000042-TAG` | data, results and stacks of jobs, which snapshots refer to. With `.part`: being received | `payload-format.ts` |
 * | `new-cluster-ID.snap` | the first snapshot of a forced new cluster | `force-new-cluster.ts` |
 * | `diverged-0000000000000042` | empty: the state of this node differed from that of the majority at entry 42, so the node does not start | `snapshot-store.ts` |
 * | `written-by` | the release that most recently opened the data | `release-file.ts` |
 * | `handover` | soft state for the next process, between a stop and the next start | `handover-file.ts` |
 * | `lock`, `lock.*` | the process that uses the directory | `os/disk/data-lock.ts` |
 * | `*.new` | a file that is being written, or that a crash has left unfinished | |
 *
 * A backup is a file of its own: `backup-file.ts`.
 *
 * Every format has a version. A release rejects a file of a newer version with `DATA_TOO_NEW`, or `DATA_LOCKED` for the lock.
 * The version in `identity.json` also covers the names in this table, `observed-*.json`, and files without content.
 * To change a format, increment its version, and let the decoder read the previous one, too. Write the new one only
 * when the cluster has activated a cluster version that includes it, so that an upgrade can be rolled back until then.
 */

export {
  type BackupHead,
  copyPayloadFiles,
  encodeBackupHeader,
  readBackup,
  readBackupHead,
  type VerifiedBackup,
  verifyBackup,
} from "./backup-file.ts";
export type { BackupReader } from "./backup-reader.ts";
export { checkLock, fenceDisk, lostLockError } from "./fenced-disk.ts";
export { DAMAGE_ADVICE, isNotFoundError, noSpaceError, REJOIN_ADVICE, readFile, toDiskError } from "./files.ts";
export { installNewClusterSnapshot, writeNewClusterSnapshot } from "./force-new-cluster.ts";
export { takeHandover, writeHandover } from "./handover-file.ts";
export {
  findIdentity,
  IdentityFile,
  type InitialMember,
  isNodeFolder,
  type NodeFailure,
  otherNameError,
  peekClusterName,
  readIdentity,
} from "./identity.ts";
export { type Inspection, inspect, type Range, type SnapshotReport } from "./inspect.ts";
export type { PayloadFileReport } from "./inspect-payloads.ts";
export { watchForMissingFiles } from "./missing-files.ts";
export type { ObservedMember } from "./observed-members.ts";
export type { PayloadFileInfo } from "./payload-format.ts";
export { type CopyBudget, countSizes, type SnapshotSizes } from "./payload-plan.ts";
export type { PayloadStore } from "./payload-store.ts";
export { readRelease, writeRelease } from "./release-file.ts";
export { retryReads, waitForDescriptors } from "./retrying-disk.ts";
export {
  readSnapshot,
  verifySnapshot,
} from "./snapshot-file.ts";
export { type SnapshotHeader, type SnapshotInfo, totalBytesOf } from "./snapshot-format.ts";
export type { IncomingSnapshot, SnapshotReceiver } from "./snapshot-receiver.ts";
export { divergedError, replacedError, SnapshotStore } from "./snapshot-store.ts";
export { RESERVE_BYTES, Wal, type WalOptions } from "./wal.ts";
export type { EntryId, LogHandler, StoredState, WalBatch, WalEntry } from "./wal-format.ts";
