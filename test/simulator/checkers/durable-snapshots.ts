/** The snapshots that are durable on a disk. Reads their files as a crash would leave them. */

import { crc32 } from "../../../src/base/codec/crc32.ts";
import type { PayloadHandle } from "../../../src/base/codec/payload.ts";
import { type Configuration, decodeConfiguration } from "../../../src/raft/index.ts";
import { clusterSaltOf } from "../../../src/storage/identity.ts";
import { decodePlaces } from "../../../src/storage/payload-format.ts";
import {
  addChunk,
  ChunkKind,
  INITIAL_PROGRESS,
  isConsistent,
  readChunk,
  type SnapshotProgress,
} from "../../../src/storage/snapshot-format.ts";
import type { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { addPayloads } from "./observed-machine.ts";

export interface DurableSnapshot {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
  /** The CRC of the state. */
  readonly digest: number;
  readonly payloads: readonly PayloadHandle[];
  /** The names of its payload files. */
  readonly files: readonly string[];
}

export const isSnapshotPath = (path: string): boolean => /\/snapshot-\d{16}\.snap$/.test(path);

export class DurableSnapshots {
  readonly #cluster: string;
  readonly #onSnapshot: (snapshot: DurableSnapshot) => void;
  /** By path. */
  readonly #snapshots = new Map<string, DurableSnapshot>();

  /** @param onSnapshot called when a new snapshot has become durable */
  constructor(cluster: string, onSnapshot: (snapshot: DurableSnapshot) => void) {
    this.#cluster = cluster;
    this.#onSnapshot = onSnapshot;
  }

  get newest(): DurableSnapshot | null {
    let newest: DurableSnapshot | null = null;
    for (const snapshot of this.#snapshots.values()) if (snapshot.index > (newest?.index ?? 0)) newest = snapshot;
    return newest;
  }

  /** Reads the snapshots that a crash would leave in the worst case. */
  update(disk: MemoryDisk): void {
    const paths = disk.paths().filter(isSnapshotPath);
    for (const path of this.#snapshots.keys()) if (!paths.includes(path)) this.#snapshots.delete(path);
    for (const path of paths) {
      if (this.#snapshots.has(path)) continue;
      const snapshot = parseSnapshot(this.#cluster, disk.durableBytesOf(path));
      if (snapshot === null) continue;
      this.#snapshots.set(path, snapshot);
      this.#onSnapshot(snapshot);
    }
  }

  /** Returns the snapshots that are newer than `newest`, but not durable yet. A restart might find them. */
  findUnsynced(disk: MemoryDisk): readonly DurableSnapshot[] {
    const newest = this.newest?.index ?? 0;
    const paths = disk.paths().filter(isSnapshotPath);
    return paths
      .flatMap((path) => parseSnapshot(this.#cluster, disk.bytesOf(path)) ?? [])
      .filter(({ index }) => index > newest);
  }
}

/** Returns null if the file is not complete. */
export function parseSnapshot(cluster: string, bytes: Uint8Array | null): DurableSnapshot | null {
  if (bytes === null) return null;
  const salt = clusterSaltOf({ cluster });
  const places: Uint8Array[] = [];
  let progress: SnapshotProgress = INITIAL_PROGRESS;
  let digest = 0;
  try {
    for (let offset = 0; offset < bytes.byteLength;) {
      const result = readChunk(salt, bytes, offset);
      if (result.type !== "chunk") return null;
      const { chunk } = result;
      progress = addChunk(progress, chunk);
      if (chunk.kind === ChunkKind.piece || chunk.kind === ChunkKind.part) digest = crc32(chunk.content, digest);
      if (chunk.kind === ChunkKind.places) places.push(chunk.content);
      offset = result.end;
    }
    if (progress.header === null || !isConsistent(progress)) return null;
    const { index, term, configuration } = progress.header;
    const { files } = progress.payloads;
    const payloads = places.flatMap((content) => decodePlaces(content, files));
    const content = { digest: addPayloads(digest, payloads), payloads, files: files.map(({ name }) => name) };
    return { index, term, configuration: decodeConfiguration(configuration), ...content };
  } catch {
    return null;
  }
}
