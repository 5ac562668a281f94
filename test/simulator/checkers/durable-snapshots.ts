/** The snapshots that are durable on a disk. Reads their files as a crash would leave them. */

import { crc32 } from "node:zlib";
import type { MemoryDisk } from "../../../src/platform/runtime/memory-disk.ts";
import { type Configuration, decodeConfiguration } from "../../../src/raft/index.ts";
import { clusterSaltOf } from "../../../src/storage/identity.ts";
import {
  addChunk,
  ChunkKind,
  INITIAL_PROGRESS,
  isConsistent,
  readChunk,
  type SnapshotProgress,
} from "../../../src/storage/snapshot-format.ts";

export interface DurableSnapshot {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
  /** The CRC of the state. */
  readonly digest: number;
}

const SNAPSHOT_PATH = /\/snapshot-\d{16}\.snap$/;

export class DurableSnapshots {
  readonly #salt: number;
  readonly #onSnapshot: (snapshot: DurableSnapshot) => void;
  /** By path. */
  readonly #snapshots = new Map<string, DurableSnapshot>();

  /** @param onSnapshot called when a new snapshot has become durable */
  constructor(cluster: string, onSnapshot: (snapshot: DurableSnapshot) => void) {
    this.#salt = clusterSaltOf({ cluster });
    this.#onSnapshot = onSnapshot;
  }

  get newest(): DurableSnapshot | null {
    let newest: DurableSnapshot | null = null;
    for (const snapshot of this.#snapshots.values()) if (snapshot.index > (newest?.index ?? 0)) newest = snapshot;
    return newest;
  }

  /** Reads the snapshots that a crash would leave in the worst case. */
  update(disk: MemoryDisk): void {
    const paths = disk.paths().filter((path) => SNAPSHOT_PATH.test(path));
    for (const path of this.#snapshots.keys()) if (!paths.includes(path)) this.#snapshots.delete(path);
    for (const path of paths) {
      if (this.#snapshots.has(path)) continue;
      const snapshot = this.#read(disk.durableBytesOf(path));
      if (snapshot === null) continue;
      this.#snapshots.set(path, snapshot);
      this.#onSnapshot(snapshot);
    }
  }

  /** Returns the snapshots that are newer than `newest`, but not durable yet. A restart might find them. */
  findUnsynced(disk: MemoryDisk): readonly DurableSnapshot[] {
    const newest = this.newest?.index ?? 0;
    const paths = disk.paths().filter((path) => SNAPSHOT_PATH.test(path));
    return paths.flatMap((path) => this.#read(disk.bytesOf(path)) ?? []).filter(({ index }) => index > newest);
  }

  /** Returns null if the file is not complete. */
  #read(bytes: Uint8Array | null): DurableSnapshot | null {
    if (bytes === null) return null;
    let progress: SnapshotProgress = INITIAL_PROGRESS;
    let digest = 0;
    try {
      for (let offset = 0; offset < bytes.byteLength; ) {
        const result = readChunk(this.#salt, bytes, offset);
        if (result.type !== "chunk") return null;
        const { chunk } = result;
        progress = addChunk(progress, chunk);
        if (chunk.kind === ChunkKind.piece || chunk.kind === ChunkKind.part) digest = crc32(chunk.content, digest);
        offset = result.end;
      }
      if (progress.header === null || !isConsistent(progress)) return null;
      const { index, term, configuration } = progress.header;
      return { index, term, configuration: decodeConfiguration(configuration), digest };
    } catch {
      return null;
    }
  }
}
