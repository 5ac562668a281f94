/**
 * Writes and loads backups that consist of a snapshot and the log entries after it.
 *
 * The command line uses them for a stopped program with machines of its own. It lacks the code of these machines, so it
 * can't compute the present state. The restore applies the entries instead.
 *
 * In the file, each entry is one more piece after the pieces of the snapshot: u53 term, u8 kind, payload.
 */

import type { Replica } from "../machine/index.ts";
import { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import { invalidArgument } from "../platform/errors.ts";
import type { Clock, Disk } from "../platform/runtime/environment.ts";
import { type Entry, EntryKind, encodeConfiguration } from "../raft/index.ts";
import {
  clusterSaltOf,
  installNewClusterSnapshot,
  nodeSaltOf,
  readBackup,
  readIdentity,
  SnapshotStore,
  type VerifiedBackup,
  Wal,
  writeBackupFile,
} from "../storage/index.ts";
import { OutcomeRecords } from "./divergence/outcome-records.ts";
import { getLatestSnapshot, Recovery, readEntries, toEntry } from "./recovery.ts";

const MAX_CACHE_BYTES = 1024 * 1024;

interface Place {
  readonly disk: Disk;
  readonly path: string;
}

/**
 * Writes a backup from the files of a stopped node. The node has to be the only member of its cluster, so that its
 * whole log counts as committed. The caller has to hold the lock of the data directory.
 * @throws ConclaveError `INVALID_ARGUMENT` without data, `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FULL`, `DISK_FAILED`
 */
export async function writeLogBackup({ disk, path: folder }: Place, target: Place, clock: Clock): Promise<void> {
  const identity = await readIdentity(disk, folder);
  if (!identity?.clusterId) throw invalidArgument(`${folder} contains no data of a cluster.`);
  const { cluster, clusterId } = identity;
  const salt = clusterSaltOf(identity);
  await installNewClusterSnapshot({ disk, folder, salt }, clusterId);
  const store = await SnapshotStore.open(disk, folder, { salt });
  const snapshot = getLatestSnapshot(store, { initialMembers: [] });
  const recovery = new Recovery(snapshot, MAX_CACHE_BYTES);
  const walOptions = { salt: nodeSaltOf(identity), maxSegmentBytes: Number.MAX_SAFE_INTEGER, reserveBytes: 0, clock };
  const wal = await Wal.open(disk, folder, walOptions, recovery);
  try {
    const { log } = recovery.recovered;
    async function* readPieces(): AsyncGenerator<Uint8Array> {
      if (snapshot.index > 0) yield* store.read(snapshot.index);
      for await (const entries of readEntries(log, wal, snapshot.index)) {
        for (const { term, kind, payload } of entries) yield new ByteWriter(0).u53(term).u8(kind).raw(payload).finish();
      }
    }
    const origin = { cluster, clusterId, savedAt: Math.floor(clock.timeMs()), entries: log.lastIndex - snapshot.index };
    const configuration = encodeConfiguration(snapshot.configuration);
    const header = { index: log.lastIndex, term: log.lastTerm, configuration };
    await writeBackupFile(target.disk, target.path, origin, header, readPieces());
  } finally {
    await wal.close();
  }
}

/**
 * Loads a backup, with or without log entries, into an empty replica.
 * @throws as `Replica.restore` and `Replica.apply`
 */
export async function loadBackup(replica: Replica, { disk, path }: Place, backup: VerifiedBackup): Promise<void> {
  const { index, pieces, entries = 0 } = backup;
  if (entries === 0) return replica.restore(index, readBackup(disk, path));
  const [stateIndex, statePieces] = [index - entries, pieces - entries];
  async function* readState(): AsyncGenerator<Uint8Array> {
    let count = 0;
    for await (const piece of readBackup(disk, path)) if (count++ < statePieces) yield piece;
  }
  async function* readLog(): AsyncGenerator<Entry> {
    let at = stateIndex - statePieces;
    for await (const piece of readBackup(disk, path)) {
      if (++at <= stateIndex) continue;
      const reader = new ByteReader(piece);
      yield toEntry({
        index: at,
        term: reader.u53(),
        kind: reader.u8(),
        payload: reader.raw(reader.remaining).slice(),
      });
    }
  }
  const records = new OutcomeRecords();
  for await (const entry of readLog()) records.add(entry);
  replica.outcomes.skippedByLeader = records.skipped;
  replica.outcomes.lastLogIndex = index;
  if (stateIndex > 0) await replica.restore(stateIndex, readState());
  for await (const entry of readLog()) {
    replica.apply(entry.index, entry.kind === EntryKind.command ? entry.payload : null, entry.term);
  }
}
