/** Faults of the disks, other than crashes. */

import type { CrashOptions, DiskOperation } from "../../../src/tools/testing/memory-disk.ts";
import type { ReadFault } from "../../support/read-errors.ts";
import type { PayloadChecker } from "../checkers/payload-checker.ts";
import {
  deleteNewestSegment,
  flipRandomBit,
  getClosedSegments,
  getNewestSnapshot,
  getPayloadFiles,
  type Host,
} from "../cluster/host.ts";
import type { Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";

const LOST_SEGMENT_CHANCE = 0.25;
const TRUNCATION_CHANCE = 0.2;
/** The number of bytes that identify a payload in the files of other nodes. */
const SAMPLE_BYTES = 24;
const LATIN_1 = new TextDecoder("latin1");

export class DiskFaults {
  readonly #getHost: (id: string) => Host;
  readonly #payloadChecker: PayloadChecker;

  constructor(getHost: (id: string) => Host, payloadChecker: PayloadChecker) {
    this.#payloadChecker = payloadChecker;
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

  /** Lets reads fail, also across restarts of the node, until the returned function is called. */
  failReads(id: string, prng: Prng): Undo {
    const { disk, readFaults } = this.#getHost(id);
    const at = prng.pick(["open", "read"] as const);
    const sectors = getPayloadFiles(disk).map((path) => ({
      code: "EIO",
      path,
      at: prng.below(disk.bytesOf(path).byteLength + 1),
    }));
    const fault = prng.pick<ReadFault>([
      { code: "EIO", path: "/payloads-", at },
      { code: prng.pick(["EACCES", "ESTALE", "ETIMEDOUT"]), path: "/payloads-", at },
      { code: prng.pick(["EIO", "ESTALE", "ETIMEDOUT"]), path: "", at },
      ...(sectors.length > 0 ? [prng.pick(sectors)] : []),
    ]);
    readFaults.add(fault);
    this.#payloadChecker.hasHadReadErrors = true;
    return () => void readFaults.delete(fault);
  }

  /** Ends all faults of a disk. A flipped bit stays. */
  heal(id: string): void {
    const { slowdowns, fillers, readFaults, disk } = this.#getHost(id);
    slowdowns.clear();
    fillers.clear();
    readFaults.clear();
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
   * Flips a bit on the disk of a host that is down, or deletes its newest segment. Returns false if there is no file in
   * which the node must notice that.
   */
  corrupt(id: string, prng: Prng): boolean {
    const host = this.#getHost(id);
    const { disk } = host;
    const identity = disk.paths().filter((path) => path.endsWith("/identity.json"));
    const snapshots = prng.chance(0.5) ? getNewestSnapshot(disk) : [];
    const files = snapshots.length > 0 ? snapshots : [...getClosedSegments(disk), ...identity];
    host.corruptByte = prng.chance(LOST_SEGMENT_CHANCE) ? deleteNewestSegment(disk) : flipRandomBit(disk, files, prng);
    if (host.corruptByte !== null) host.dataState = "corrupt";
    return host.corruptByte !== null;
  }

  /** Flips a bit on the disk of a running node. Returns the path of the file, or null if nothing was changed. */
  corruptWhileRunning(id: string, prng: Prng): string | null {
    const host = this.#getHost(id);
    // Skips a node that is still starting, because it is about to read all of its files.
    if (host.node === null || host.dataState !== "intact") return null;
    const { disk } = host;
    const partial = disk.paths().filter((path) => path.includes("/snapshot-") && path.endsWith(".part"));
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

  /**
   * Damages a payload file of the first node. Also damages the same content on the other nodes, wherever they have it.
   * Returns a description, or null if the first node has no such file.
   */
  damagePayloads([id = "", ...others]: readonly string[], prng: Prng): string | null {
    const host = this.#getHost(id);
    const { disk } = host;
    const paths = getPayloadFiles(disk).filter((path) => disk.bytesOf(path).byteLength > 0);
    if (paths.length === 0) return null;
    const path = prng.pick(paths);
    const bytes = disk.bytesOf(path);
    const offset = prng.below(bytes.byteLength);
    // Truncates only durable files, because `putFile` would make others durable.
    if (prng.chance(TRUNCATION_CHANCE) && !path.endsWith(".part") && disk.durableBytesOf(path) !== null) {
      disk.putFile(path, bytes.subarray(0, offset));
      this.#payloadChecker.handleDamage(host, { path, start: offset, end: bytes.byteLength });
      return `${path} is cut off at ${offset}`;
    }
    const flip = (on: Host, file: string, start: number): string => {
      on.disk.flipBit(file, 8 * start + prng.below(8));
      this.#payloadChecker.handleDamage(on, { path: file, start, end: start + 1 });
      return `${file} at ${start}`;
    };
    const sample = LATIN_1.decode(bytes.subarray(offset, offset + SAMPLE_BYTES));
    const copies = others.map(this.#getHost).flatMap((other) =>
      getPayloadFiles(other.disk).flatMap((file) => {
        const start = LATIN_1.decode(other.disk.bytesOf(file)).indexOf(sample);
        return start < 0 ? [] : [flip(other, file, start)];
      }),
    );
    return [flip(host, path, offset), ...copies].join(", ");
  }
}
