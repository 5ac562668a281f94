/**
 * Checks the payloads of all nodes: that they are durable, that damage stays where a fault has caused it, and that they
 * take bounded memory and disk space. Reads the disks itself, so that a bug in a node can't mislead it.
 */

import type { PayloadHandle } from "../../../src/base/codec/payload.ts";
import { checksumOf, checksumOfBytes, isContentOf } from "../../../src/base/codec/payload-checksum.ts";
import { DEFAULT_DISK_QUOTA_BYTES, type Limits } from "../../../src/base/limits.ts";
import type { RawMachine } from "../../../src/machine/index.ts";
import { logIndex } from "../../../src/raft/index.ts";
import { RECORD_HEADER_BYTES } from "../../../src/storage/payload-format.ts";
import type { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { type Host, measureFiles } from "../cluster/host.ts";
import { CLUSTER } from "../cluster/settings.ts";
import type { ReportViolation } from "../invariants.ts";
import { type DurableSnapshot, isSnapshotPath, parseSnapshot } from "./durable-snapshots.ts";
import { payloadsOf } from "./observed-machine.ts";
import type { RaftChecker } from "./raft-checker.ts";

/** Bytes of a payload file that a fault has changed or cut off. */
export interface Damage {
  readonly path: string;
  readonly start: number;
  readonly end: number;
}

/** A payload, and the entry that has added it. */
interface Origin {
  readonly checksum: number;
  readonly index: number;
  readonly term: number;
}

/** A node applies no entry once its unwritten payloads have reached this multiple of `maxLogBytes`. */
const MAX_UNWRITTEN_SHARE = 1.5;
/** The share of the disk quota that the history of finished jobs can always take. */
const HISTORY_SHARE = 0.01;
/** A command passes the quota if it frees as much as it adds. This checker does not see the timers that it frees. */
const MAX_TIMER_BYTES = 1_024;
/** Stored responses can refer to the payloads of deleted jobs. Their end does not call for a snapshot. */
const MAX_SESSION_BYTES = 8_192;

/** The observations of one host, across the restarts of its node. */
class HostPayloads {
  readonly damage: Damage[] = [];
  /** The ids of the payloads that a fault has damaged here, or that were already missing when the node got them. */
  readonly excused = new Set<number>();
  /** The newest entry that has added payloads in the current process. */
  index = 0;
}

export class PayloadChecker {
  /** How often a node has rejected a command while failed snapshots had lowered the disk quota to 0. */
  zeroQuotaRejections = 0;
  /** True once a fault has let reads fail. */
  hasHadReadErrors = false;
  #hasAnySnapshotFailed = false;
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #raftChecker: RaftChecker;
  readonly #limits: Limits;
  /** The highest disk quota so far. Accepted work can keep its space when the quota falls. */
  #maxQuotaBytes = 0;
  readonly #report: ReportViolation;
  /** By the id of the payload. */
  readonly #origins = new Map<number, Origin>();
  readonly #observed = new Map<Host, HostPayloads>();

  constructor(hosts: ReadonlyMap<string, Host>, raftChecker: RaftChecker, limits: Limits, report: ReportViolation) {
    this.#hosts = hosts;
    this.#raftChecker = raftChecker;
    this.#limits = limits;
    this.#report = report;
  }

  /**
   * Called after a command has added payloads.
   *
   * @param growth see `StateObserver.payloadsAdded`
   */
  handleAdded(host: Host, machine: RawMachine, index: number, addedBytes: number, growth: number): void {
    const observed = this.#observe(host);
    const unwritten = [...new Set(payloadsOf(machine))].filter(({ home }) => home instanceof Uint8Array);
    const term = host.raft?.log.termAt(logIndex(index)) ?? 0;
    for (const payload of unwritten) {
      if (!this.#origins.has(payload.id)) this.#origins.set(payload.id, { checksum: checksumOf(payload), index, term });
    }
    // Leaves out repaired payloads, which are in memory for another reason.
    const bytes = sumOf(unwritten.filter(({ id }) => !observed.excused.has(id)).map(({ byteLength }) => byteLength));
    if (index !== observed.index) this.#checkUnwritten(host, bytes - addedBytes);
    observed.index = index;
    const quotaBytes = this.#readQuota(host);
    const diskBytes = machine.bytes + machine.payloadBytes;
    const maxBytes = Math.max(this.#maxQuotaBytes || DEFAULT_DISK_QUOTA_BYTES, quotaBytes);
    if (growth > HISTORY_SHARE * maxBytes + MAX_TIMER_BYTES && diskBytes > (quotaBytes === 0 ? 0 : maxBytes)) {
      this.#report("payloads-bounded", `${host.id} grows to ${diskBytes} bytes, with a disk quota of ${quotaBytes}`);
    }
  }

  handleFailedSnapshot(host: Host): void {
    host.hasFailedSnapshot = true;
    this.#hasAnySnapshotFailed = true;
  }

  handleRejected(host: Host): void {
    if (host.node !== null && this.#readQuota(host) === 0 && this.#hasAnySnapshotFailed) this.zeroQuotaRejections++;
  }

  #readQuota(host: Host): number {
    const quotaBytes = host.node?.status().diskQuotaBytes ?? Number.POSITIVE_INFINITY;
    if (quotaBytes !== DEFAULT_DISK_QUOTA_BYTES) this.#maxQuotaBytes = Math.max(this.#maxQuotaBytes, quotaBytes);
    return quotaBytes;
  }

  handleDamage(host: Host, damage: Damage): void {
    this.#observe(host).damage.push(damage);
    for (const snapshot of readSnapshots(host.disk)) this.#findUnreadable(host, snapshot, host.disk);
  }

  /**
   * Checks the snapshots that a restart might find. A crash might keep or undo any change of a name that is not
   * flushed, so each payload has to be intact both with and without these changes.
   */
  checkDisk(host: Host): void {
    if (this.#origins.size === 0 || this.#raftChecker.states.wasAnyDiverged) return;
    const [present, flushed] = [host.disk, host.disk.crash()];
    const durable = readSnapshots(flushed).slice(-1);
    const newer = readSnapshots(present).filter(({ index }) => index >= (durable[0]?.index ?? 0));
    for (const snapshot of [...durable, ...newer]) {
      for (const disk of [present, flushed]) {
        const [payload] = this.#findUnreadable(host, snapshot, disk);
        if (payload === undefined) continue;
        const file = `${payload.home}, which lacks it${disk === flushed ? " after a power failure" : ""}`;
        this.#report(
          "payloads-durable",
          `snapshot ${snapshot.index} of ${host.id} has payload ${payload.id} in ${file}`,
        );
      }
    }
  }

  /** Checks a snapshot that has just got its name, and so has not replaced the earlier data of its node yet. */
  checkNewSnapshot(host: Host, path: string, isReceived: boolean): void {
    if (this.#origins.size === 0 || this.#raftChecker.states.wasAnyDiverged) return;
    const { excused } = this.#observe(host);
    for (const { id, home } of parseSnapshot(CLUSTER, host.disk.bytesOf(path))?.payloads ?? []) {
      if (home !== null || excused.has(id)) continue;
      const missing = `a snapshot without payload ${id}`;
      if (!isReceived) this.#report("payloads-durable", `${host.id} writes ${missing}, which is not damaged`);
      // A node can't find a payload in entries that it has not applied.
      else if (this.#hasCopy(host, id) && (this.#origins.get(id)?.index ?? 0) <= (host.raft?.appliedIndex ?? 0))
        this.#report("payloads-exact", `${host.id} replaces its copy by ${missing}`);
      excused.add(id);
    }
    this.checkDisk(host);
  }

  /**
   * Checks the claim that a payload with one of these contents is damaged.
   *
   * @param isLost true if the claim is that no member has an intact copy
   */
  checkDamaged(name: string, contents: readonly Uint8Array[], isLost: boolean): void {
    if (!isLost && this.hasHadReadErrors) return; // The node only says that it has no bytes now.
    const checksums = contents.map(checksumOfBytes);
    const ids = [...this.#origins].flatMap(([id, { checksum }]) => (checksums.includes(checksum) ? [id] : []));
    const damaged = ids.filter((id) => [...this.#observed.values()].some(({ excused }) => excused.has(id)));
    if (damaged.length === 0) this.#report("payloads-exact", `${name} counts as damaged, but no fault has hit it`);
    const members = this.#raftChecker.configuration?.members ?? [];
    const hosts = members.flatMap((member) => this.#hosts.get(member.id) ?? []);
    const keepers = damaged.map((id) => hosts.find((host) => this.#hasCopy(host, id))?.id);
    if (!isLost || keepers.includes(undefined)) return;
    this.#report("payloads-exact", `${name} counts as lost, but ${keepers.at(-1)} has a copy`);
  }

  /** Returns a description of payload files that a node should have deleted or copied by now, or null. */
  findExcess(id: string): string | null {
    const { disk, machine } = this.#hosts.get(id) as Host;
    const paths = disk.paths().filter((path) => path.includes("/payloads"));
    if (paths.length === 0 || machine === null) return null;
    const snapshots = readSnapshots(disk);
    const unused = paths.find((path) => !snapshots.some(({ files }) => files.includes(nameOf(path))));
    // The files of a snapshot that a fault has made unreadable are not known.
    if (snapshots.length < disk.paths().filter(isSnapshotPath).length) return null;
    if (unused !== undefined) return `${id} keeps ${unused}, which no snapshot lists`;
    const bytes = sumOf(paths.map((path) => disk.bytesOf(path).byteLength));
    const liveBytes = sumOf(payloadsOf(machine).map(({ byteLength }) => RECORD_HEADER_BYTES + byteLength));
    // Files can be half dead, and a snapshot has to free `smallPayloadFileBytes` more than it writes.
    const snapshotBytes = Math.max(0, ...measureFiles(disk).snapshotBytes);
    const maxBytes = 2 * (liveBytes + this.#limits.smallPayloadFileBytes) + snapshotBytes + MAX_SESSION_BYTES;
    return bytes > maxBytes ? `${id} keeps ${bytes} bytes of payload files for ${liveBytes} bytes of payloads` : null;
  }

  #checkUnwritten({ id, hasFailedSnapshot }: Host, bytes: number): void {
    const { maxLogBytes, maxProposalBytes } = this.#limits;
    const maxBytes = MAX_UNWRITTEN_SHARE * maxLogBytes + (hasFailedSnapshot ? maxProposalBytes : 0);
    if (bytes < maxBytes) return;
    this.#report(
      "payloads-bounded",
      `${id} applies an entry with ${bytes} bytes of unwritten payloads, not ${maxBytes}`,
    );
  }

  /** Returns true if a node has received a payload, with its log or a snapshot, and no fault has damaged that copy. */
  #hasCopy(host: Host, id: number): boolean {
    const origin = this.#origins.get(id);
    if (origin === undefined || this.#observe(host).excused.has(id)) return false;
    return (
      !["corrupt", "latent-corruption"].includes(host.dataState) && host.durableLog.contains(origin.index, origin.term)
    );
  }

  /** Returns the payloads that are not intact in their files. Leaves out and records those that a fault has damaged. */
  #findUnreadable(host: Host, { payloads }: DurableSnapshot, disk: MemoryDisk): PayloadHandle[] {
    const { damage, excused } = this.#observe(host);
    const files = new Map(disk.paths().map((path) => [nameOf(path), disk.bytesOf(path)]));
    return payloads.filter((payload) => {
      const { id, home, offset, byteLength } = payload;
      if (typeof home !== "string") return false;
      const [start, end] = [offset + RECORD_HEADER_BYTES, offset + RECORD_HEADER_BYTES + byteLength];
      const content = files.get(home)?.subarray(start, end);
      if (content === undefined) return true;
      if (isContentOf(payload, content)) return false;
      if (!damage.some((one) => one.path.includes(home) && one.start < end && one.end > start)) return true;
      excused.add(id);
      return false;
    });
  }

  #observe(host: Host): HostPayloads {
    const observed = this.#observed.get(host) ?? new HostPayloads();
    this.#observed.set(host, observed);
    return observed;
  }
}

const sumOf = (numbers: readonly number[]): number => numbers.reduce((sum, number) => sum + number, 0);
const nameOf = (path: string): string => path.slice(path.lastIndexOf("/") + 1);

/** Returns the intact snapshots of a disk, oldest first. */
const readSnapshots = (disk: MemoryDisk): DurableSnapshot[] =>
  disk.paths().flatMap((path) => (isSnapshotPath(path) && parseSnapshot(CLUSTER, disk.bytesOf(path))) || []);
