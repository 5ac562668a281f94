/** A host (computer) of the simulated cluster: the node that runs on it, and its disk, which survives restarts. */

import type { DiskSpace } from "../../../src/base/environment.ts";
import type { ClusterNode } from "../../../src/join/index.ts";
import type { RawMachine } from "../../../src/machine/index.ts";
import type { Raft } from "../../../src/raft/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import type { ReadFault } from "../../support/read-errors.ts";
import type { DurableLog } from "../checkers/durable-log.ts";
import type { Prng } from "../engine/prng.ts";
import type { Process } from "../engine/process.ts";
import type { SimulatedClient } from "./external-clients.ts";

/**
 * The condition of the data on a disk:
 *
 * - `latent-corruption`: a bit has flipped while the node was running. The node is allowed to continue until it reads
 *   the file.
 * - `corrupt`: the node must not start.
 * - `diverged`: the node has reported that its state differs from that of a majority. It has to stop, and to mark its
 *   disk, so that it does not start again.
 * - `lost`: the disk was replaced by an empty one, and the node has to be admitted again.
 * - `removed`: the node was removed from the cluster, and knows it.
 */
type DataState = "intact" | "latent-corruption" | "corrupt" | "diverged" | "lost" | "removed";

export interface Host {
  /** The name of its node. */
  readonly id: string;
  readonly isFoundingMember: boolean;
  /** True if the node joins a running cluster. It is then started with the addresses of other nodes. */
  isJoining: boolean;
  port: number;
  disk: MemoryDisk;
  durableLog: DurableLog;
  /** Null while the node is down. So are `node`, `machine` and `raft`. */
  process: Process | null;
  /** Null until `join` has returned. */
  node: ClusterNode | null;
  machine: RawMachine | null;
  raft: Raft | null;
  /** The client of the node, from its start until it shuts down or exits. */
  client: SimulatedClient | null;
  /** The number of times that the node was started. */
  starts: number;
  runsOldVersion: boolean;
  isShuttingDown: boolean;
  /** True while a long outage keeps the node from starting. */
  isSwitchedOff: boolean;
  dataState: DataState;
  corruptByte: CorruptByte | null;
  /** A flipped bit in a snapshot that is being received. It matters once the snapshot is complete. */
  corruptPartByte: CorruptByte | null;
  hasLostDisk: boolean;
  /** True if the host has lost a disk that another node had registered. */
  hasLostRegisteredDisk: boolean;
  /** The active faults that slow down flushes. */
  readonly slowdowns: Set<{ readonly minSyncMs: number; readonly maxSyncMs: number }>;
  /** The active faults that fill the disk. */
  readonly fillers: Set<object>;
  /** The active faults that let reads fail. */
  readonly readFaults: Set<ReadFault>;
  /** True if a fault has made an operation on the disk fail, or will do so, since the process has started. */
  hasDiskError: boolean;
  /** True if a snapshot has failed since the process has started. */
  hasFailedSnapshot: boolean;
  /** The space that the operator has added to a small disk, because its node has asked for that. */
  addedBytes: number;
  /** The longest time that the state machine needs for a command. */
  maxApplyMs: number;
  /** The indexes of the snapshots that the node has reported as received, and has not restored yet. */
  readonly pendingRestores: number[];
  /** The digests of the states that the node restored while it started, before `raft` was set. */
  readonly initialStates: number[];
  /** True while the fault `double-apply` is due. Commands are applied twice until this has changed the state. */
  appliesTwice: boolean;
  onNextStart: (() => void) | null;
}

export const createHost = (id: string, port: number, durableLog: DurableLog, isFoundingMember: boolean): Host => ({
  id,
  isFoundingMember,
  isJoining: !isFoundingMember,
  port,
  disk: new MemoryDisk(),
  durableLog,
  process: null,
  node: null,
  machine: null,
  raft: null,
  client: null,
  starts: 0,
  runsOldVersion: false,
  isShuttingDown: false,
  isSwitchedOff: false,
  dataState: "intact",
  corruptByte: null,
  corruptPartByte: null,
  hasLostDisk: false,
  hasLostRegisteredDisk: false,
  slowdowns: new Set(),
  fillers: new Set(),
  readFaults: new Set(),
  hasDiskError: false,
  hasFailedSnapshot: false,
  addedBytes: 0,
  maxApplyMs: 0,
  pendingRestores: [],
  initialStates: [],
  appliesTwice: false,
  onNextStart: null,
});

/** The longest flush of a disk without faults. */
const MAX_SYNC_MS = 10;

/** Returns the shortest and the longest time that a flush can take. With several faults, the slowest one applies. */
export function getSyncMs({ slowdowns }: Host): readonly [min: number, max: number] {
  let [min, max] = [0, MAX_SYNC_MS];
  for (const { minSyncMs, maxSyncMs } of slowdowns) [min, max] = [Math.max(min, minSyncMs), Math.max(max, maxSyncMs)];
  return [min, max];
}

interface StoredIdentity {
  readonly incarnation: string;
  readonly clusterId: string | null;
  readonly admitted: boolean;
  /** The ids and incarnations of the nodes that this node has registered. */
  readonly members: readonly (readonly [id: string, incarnation: string])[];
}

/** Returns the durable identity file of a node, or null if there is none that can be read. */
export function readIdentity(disk: MemoryDisk, id: string): StoredIdentity | null {
  const bytes = disk.durableBytesOf(`/${id}/identity.json`);
  try {
    return bytes === null ? null : JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    return null;
  }
}

/** Returns true if the disk records durably that the state of its node has diverged. */
export const isMarkedAsDiverged = (disk: MemoryDisk): boolean =>
  disk.paths().some((path) => path.includes("/diverged-") && disk.durableBytesOf(path) !== null);

/** Returns all log segments except the last. In the last segment, a corrupt frame can look like a torn write. */
export const getClosedSegments = (disk: MemoryDisk): string[] =>
  disk
    .paths()
    .filter((path) => path.includes("/wal-"))
    .slice(0, -1);

/** Returns the snapshot that a restart reads, if there is one. */
export const getNewestSnapshot = (disk: MemoryDisk): string[] =>
  disk
    .paths()
    .filter((path) => path.endsWith(".snap"))
    .slice(-1);

/** A byte in which a bit has flipped. */
export interface CorruptByte {
  readonly path: string;
  readonly offset: number;
  readonly value: number | undefined;
}

/** Returns null if there are no files, or the selected one is empty. */
export function flipRandomBit(disk: MemoryDisk, files: readonly string[], prng: Prng): CorruptByte | null {
  if (files.length === 0) return null;
  const path = prng.pick(files);
  const bits = disk.bytesOf(path).byteLength * 8;
  if (bits === 0) return null;
  const bit = prng.below(bits);
  disk.flipBit(path, bit);
  const offset = Math.floor(bit / 8);
  return { path, offset, value: disk.bytesOf(path)[offset] };
}

/** A larger segment has a frame after its header. */
const MAX_SEGMENT_HEADER_BYTES = 128;

/** Returns null, and deletes nothing, unless the newest segment has a frame. */
export function deleteNewestSegment(disk: MemoryDisk): CorruptByte | null {
  const path = disk.paths().findLast((one) => /\/wal-\d+\.log$/.test(one));
  if (path === undefined || disk.bytesOf(path).byteLength <= MAX_SEGMENT_HEADER_BYTES) return null;
  disk.deleteFile(path);
  return { path, offset: 0, value: undefined };
}

/** Marks the data as corrupt if a bit flipped in a snapshot during its transfer, and the transfer is now complete. */
export function checkReceivedSnapshot(host: Host): void {
  const { corruptPartByte, disk } = host;
  if (corruptPartByte === null || host.dataState !== "intact") return;
  const path = corruptPartByte.path.replace(/-[^-/]*\.part$/, ".snap");
  if (!getNewestSnapshot(disk).includes(path)) return;
  if (disk.bytesOf(path)[corruptPartByte.offset] !== corruptPartByte.value) return;
  host.corruptByte = { ...corruptPartByte, path };
  host.corruptPartByte = null;
  host.dataState = "latent-corruption";
}

/** Returns true if a restart would read the corrupt byte. The file might have been replaced after the bit flipped. */
export function wouldReadCorruptByte({ corruptByte, disk }: Host): boolean {
  if (corruptByte === null) return false;
  const { path, offset, value } = corruptByte;
  const files = path.endsWith(".snap") ? getNewestSnapshot(disk) : disk.paths();
  return files.includes(path) && disk.bytesOf(path)[offset] === value;
}

/** Returns the payload files, including those that are being received. */
export const getPayloadFiles = (disk: MemoryDisk): string[] =>
  disk.paths().filter((path) => /\/payloads-\d/.test(path));

/** Returns the space of a disk of this size. A fault that fills the disk leaves less. */
export function measureSpace({ disk, addedBytes }: Host, totalBytes: number): DiskSpace {
  const usedBytes = disk.paths().reduce((sum, path) => sum + disk.bytesOf(path).byteLength, 0);
  return { totalBytes, freeBytes: Math.max(0, Math.min(totalBytes + addedBytes - usedBytes, disk.freeBytes)) };
}

export function measureFiles(disk: MemoryDisk): { readonly logBytes: number; readonly snapshotBytes: number[] } {
  const sizesOf = (paths: readonly string[]): number[] => paths.map((path) => disk.bytesOf(path).byteLength);
  const segments = disk.paths().filter((path) => path.includes("/wal-"));
  const snapshots = disk.paths().filter((path) => path.includes("/snapshot-"));
  // Leaves out the oldest segment. A large frame can make it as large as all other segments together, and it stays
  // while one of its entries is needed.
  const logBytes = sizesOf(segments.slice(1)).reduce((sum, bytes) => sum + bytes, 0);
  return { logBytes, snapshotBytes: sizesOf(snapshots) };
}
