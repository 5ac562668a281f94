/** Faults of the disks, other than crashes. */

import type { CrashOptions, DiskOperation } from "../../../src/platform/runtime/memory-disk.ts";
import { flipRandomBit, getClosedSegments, getNewestSnapshot, type Host } from "../cluster/host.ts";
import type { Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";

export class DiskFaults {
  readonly #getHost: (id: string) => Host;

  constructor(getHost: (id: string) => Host) {
    this.#getHost = getHost;
  }

  slowDown(id: string, maxSyncMs: number, minSyncMs = 0): Undo {
    const { slowdowns } = this.#getHost(id);
    const slowdown = { minSyncMs, maxSyncMs };
    slowdowns.add(slowdown);
    return () => void slowdowns.delete(slowdown);
  }

  /** Fills the disk. It stays full across restarts of the node, until the returned function is called. */
  fill(id: string, freeBytes: number): Undo {
    const host = this.#getHost(id);
    const filler = {};
    host.fillers.add(filler);
    host.disk.freeBytes = freeBytes;
    return () => {
      if (host.fillers.delete(filler) && host.fillers.size === 0) host.disk.freeBytes = Number.POSITIVE_INFINITY;
    };
  }

  /** Makes the node run out of file descriptors, at most until its process exits. Returns null if it is not running. */
  useUpDescriptors(id: string): Undo | null {
    const { node, disk, isShuttingDown } = this.#getHost(id);
    if (node === null || isShuttingDown) return null;
    disk.hasFreeDescriptors = false;
    return () => {
      disk.hasFreeDescriptors = true;
    };
  }

  failNext(id: string, operation: DiskOperation): void {
    const host = this.#getHost(id);
    host.hasDiskError = true;
    host.disk.failNext(operation, "EIO");
  }

  /** Ends all faults of a disk. A flipped bit stays. */
  heal(id: string): void {
    const { slowdowns, fillers, disk } = this.#getHost(id);
    slowdowns.clear();
    fillers.clear();
    disk.freeBytes = Number.POSITIVE_INFINITY;
    disk.hasFreeDescriptors = true;
    disk.clearFaults();
  }

  /** Returns how much of the unsynced data a crash leaves. */
  randomCrash(id: string, prng: Prng): CrashOptions {
    const { unsyncedBytes, unsyncedNames } = this.#getHost(id).disk;
    const tail = prng.pick(["lost", "zeros", "garbage"] as const);
    return { bytesKept: prng.below(unsyncedBytes + 1), namesKept: prng.below(unsyncedNames + 1), tail };
  }

  /**
   * Flips a bit on the disk of a host that is down. Returns false if there is no file in which the node must notice it.
   */
  corrupt(id: string, prng: Prng): boolean {
    const host = this.#getHost(id);
    const { disk } = host;
    const identity = disk.paths().filter((path) => path.endsWith("/identity.json"));
    const snapshots = prng.chance(0.5) ? getNewestSnapshot(disk) : [];
    const files = snapshots.length > 0 ? snapshots : [...getClosedSegments(disk), ...identity];
    host.corruptByte = flipRandomBit(disk, files, prng);
    if (host.corruptByte !== null) host.dataState = "corrupt";
    return host.corruptByte !== null;
  }

  /** Flips a bit on the disk of a running node. Returns the path of the file, or null if nothing was changed. */
  corruptWhileRunning(id: string, prng: Prng): string | null {
    const host = this.#getHost(id);
    // Skips a node that is still starting, because it is about to read all of its files.
    if (host.node === null || host.dataState !== "intact") return null;
    const { disk } = host;
    const partial = disk.paths().filter((path) => path.endsWith(".part"));
    if (partial.length > 0) {
      host.corruptPartByte = flipRandomBit(disk, partial, prng);
      return host.corruptPartByte?.path ?? null;
    }
    // Only durable snapshots are corrupted, because the checkers read a snapshot when it becomes durable.
    const durable = getNewestSnapshot(disk).filter((path) => disk.durableBytesOf(path) !== null);
    const snapshots = prng.chance(0.6) ? durable : [];
    host.corruptByte = flipRandomBit(disk, snapshots.length > 0 ? snapshots : getClosedSegments(disk), prng);
    if (host.corruptByte !== null) host.dataState = "latent-corruption";
    return host.corruptByte?.path ?? null;
  }
}
