/**
 * Opens the snapshot and the log of a node. Stored data names the rules that wrote it: its snapshot has a cluster
 * version, and its log has each later activation. A release that lacks those rules refuses before it writes anything,
 * so the release that wrote the data can still open it.
 */

import { ConclaveError, hasCode } from "../base/errors.ts";
import { checkClusterVersion, type ReplicatedState } from "../machine/index.ts";
import {
  type IdentityFile,
  installNewClusterSnapshot,
  readRelease,
  SnapshotStore,
  Wal,
  type WalOptions,
  writeRelease,
} from "../storage/index.ts";
import { decodeEntryData, isActivation } from "../transport/protocol/entry.ts";
import { callsAmong } from "../transport/protocol/leases.ts";
import type { NodeOptions } from "./options.ts";
import { type FindRefusal, getLatestSnapshot, Recovery } from "./recovery.ts";
import { VERSION } from "./version.ts";

type DataOptions = Pick<NodeOptions, "environment" | "dataDir" | "limits" | "machine">;

export interface StoredData {
  readonly store: SnapshotStore;
  readonly wal: Wal;
  readonly recovery: Recovery;
}

/**
 * Loads the newest snapshot into `replicated`, unless that state is ahead, and opens the log.
 *
 * @throws ConclaveError `DATA_TOO_NEW`, `DATA_TOO_OLD`, `MACHINE_MISSING`, and as `Wal.open`
 */
export async function openStoredData(
  options: DataOptions,
  identity: IdentityFile,
  replicated: ReplicatedState,
  walOptions: Omit<WalOptions, "salt" | "clock" | "maxSegmentBytes">,
): Promise<StoredData> {
  const { environment, dataDir: folder, limits } = options;
  const { disk, clock } = environment;
  const { clusterId, clusterSalt: salt } = identity;
  const { maxSegmentBytes, smallPayloadFileBytes } = limits;
  // Completes a new generation that has already changed the identity file. The old log is unreadable then.
  if (clusterId !== null) await installNewClusterSnapshot({ disk, folder, salt }, clusterId);
  const maxChunkBytes = Math.floor(limits.maxMessageBytes / 2);
  const store = await SnapshotStore.open(disk, folder, { salt, maxChunkBytes, smallPayloadFileBytes });
  const snapshot = getLatestSnapshot(store, identity);
  const release = await readRelease(disk, folder);
  let wal: Wal | undefined;
  try {
    if (snapshot.index > replicated.appliedIndex) await store.loadInto(replicated, snapshot.index);
    else if (store.latest !== null) store.payloads.use(store.latest, []);
    // Data that a release has opened is not checked again, so no command of a client can keep a node from starting.
    const mayBeUnreleased = release === null && replicated.version.active === 1;
    const findRefusal = checkingEntries(replicated.highestVersion, mayBeUnreleased ? options.machine : null);
    const recovery = new Recovery(snapshot, limits.maxLogCacheBytes, findRefusal);
    wal = await Wal.open(disk, folder, { ...walOptions, salt: identity.salt, clock, maxSegmentBytes }, recovery);
    if (release !== VERSION) await writeRelease(disk, folder, VERSION);
    return { store, wal, recovery };
  } catch (error) {
    await wal?.close();
    if (release === null || !hasCode(error, "DATA_TOO_NEW")) throw error;
    const { code, message, details } = error;
    throw new ConclaveError(code, `${message} The data was last opened by release ${release}.`, { details });
  }
}

/** @param machine checks all commands; null to check only the activations */
const checkingEntries =
  (highestVersion: number, machine: NodeOptions["machine"] | null): FindRefusal =>
  (bytes) => {
    if (machine === null && !isActivation(bytes)) return null;
    try {
      const data = decodeEntryData(bytes);
      if (data.type === "activate-version") checkClusterVersion(data.version, highestVersion);
      if (data.type === "commands") for (const call of callsAmong(data.commands)) machine?.checkStoredCommand?.(call);
      return null;
    } catch (error) {
      // A replay skips or rejects all that can't be decoded.
      return hasCode(error, "DATA_TOO_NEW", "DATA_TOO_OLD") ? error : null;
    }
  };
