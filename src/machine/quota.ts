/**
 * The quota bounds the memory of the replicated state, and the disk quota bounds that state together with its payloads.
 * Entries of the log set both, and all sizes depend on the state alone (`size.ts`), so every node rejects the same
 * commands.
 *
 * One rule divides both quotas, the dynamic threshold of shared buffers (Choudhury and Hahne, 1998): a name, such as a
 * queue, can fill only a share of the capacity that is not used by other data. The share depends on the `WorkKind` of
 * the command. New work is rejected first, so that accepted work can still finish, and even then some capacity remains
 * for other names.
 *
 * *Evictable* data does not count as used, so it never causes a rejection. It lives in the free memory, and shrinks
 * after each entry until it fits there again, see `divideFreeMemory`. A quota that falls deletes no failed jobs, see
 * `KeptFailures`.
 *
 * All fractions of the quotas are in this file, and `guides/reference/limits.md` explains them.
 */

import { DEFAULT_DISK_QUOTA_BYTES } from "../base/limits.ts";
import type { QuotaOwner } from "../transport/protocol/outcome.ts";
import type { DeferredChanges, DeferredSizes } from "./deferred-sizes.ts";

/**
 * The reason why a command adds data:
 *
 * - `new`: a client brings new work, such as a job or a key.
 * - `follow-up`: accepted work brings more work, such as the children of a running job.
 * - `accepted`: accepted work continues or ends, for example with a result.
 */
export type WorkKind = "new" | "follow-up" | "accepted";

/** The limits on the size of the state, which are the same on every node. */
export interface Quota {
  /** The size of the memory quota. Infinity until a leader has set it. */
  readonly bytes: number;
  readonly capacity: Capacity;
  /**
   * Returns the owner whose share a claim would exceed, or null if the claim fits. A claim that adds nothing always
   * fits.
   */
  findShortage(kind: WorkKind, claim: Claim): QuotaOwner | null;
}

/** A quota that rejects nothing. */
export const UNLIMITED: Quota = {
  bytes: Number.POSITIVE_INFINITY,
  capacity: {
    historyBytes: Number.POSITIVE_INFINITY,
    historyPayloadBytes: Number.POSITIVE_INFINITY,
    evictableBytes: {
      caches: Number.POSITIVE_INFINITY,
      limiters: Number.POSITIVE_INFINITY,
      failures: Number.POSITIVE_INFINITY,
    },
    failureDiskBytes: Number.POSITIVE_INFINITY,
  },
  findShortage: () => null,
};

/** The bytes that a command adds in memory, and as payloads. Both can be negative. */
export interface Growth {
  readonly bytes: number;
  readonly payloadBytes: number;
}

/** The capacity that a command needs. */
export interface Claim extends Growth {
  /** "" for the machine without a name. */
  readonly machine: string;
  /** The memory of the machine before the command. */
  readonly machineBytes: number;
  /** The disk quota applies only to machines that can have payloads. */
  readonly canHavePayloads?: boolean;
  /**
   * Returns the name that grows, with its size before the command. Null stands for the whole machine.
   *
   * @param hasPayloads true if the size has to include payloads
   */
  share(hasPayloads: boolean): Share | null;
  /** The timers and attachments that the command changes, if `bytes` does not include them. */
  readonly timers?: DeferredChanges;
  readonly attachments?: DeferredChanges;
}

/** One of the names within a machine, such as the name of a queue, with the size of its data. */
export interface Share {
  readonly name: string;
  readonly bytes: number;
}

/** The kinds of evictable data. `failures` are the failed jobs that have the default retention. */
export type EvictableKind = "caches" | "limiters" | "failures";
type EvictableSizes = Readonly<Record<EvictableKind, number>>;

/** The capacity for data that can be dropped. */
export interface Capacity {
  /** The largest size of each history of changes or of completed jobs. */
  readonly historyBytes: number;
  /** The largest size of the payloads in such a history. */
  readonly historyPayloadBytes: number;
  /** The largest size of each kind of evictable data. */
  readonly evictableBytes: EvictableSizes;
  /** The largest size of the evictable failed jobs together with their payloads. */
  readonly failureDiskBytes: number;
}

/** Aborts a command that would exceed the quota. */
export class OverQuota extends Error {
  readonly owner: QuotaOwner;

  constructor(owner: QuotaOwner) {
    super("This command would exceed the quota.");
    this.owner = owner;
  }
}

/** One name can fill this share of the capacity that is not used by other data. */
const SHARES: Readonly<Record<WorkKind, number>> = { new: 0.75, "follow-up": 0.9, accepted: 0.95 };
/** A name counts as at least this share of its machine, so that a flood of small names can't fill the quota either. */
const MIN_NAME_SHARE = 0.1;
/** Each machine is guaranteed a capacity of this share of the memory quota, even if other machines leave less. */
const MIN_MACHINE_SHARE = 0.05;
/** The share of the free memory, and of the free disk quota, that all evictable data together can fill. */
export const EVICTABLE_SHARE = 0.9;
/** Caches and rate limiters can each fill this share of the free memory even if failed jobs leave less. */
const MIN_KEYS_SHARE = 0.05;
/** The maximum share for auxiliary data: a history, or the sessions and leases of clients. */
const SMALL_SHARE = 0.1;
/** Nodes warn when this share of a quota is used, which is before it rejects new work. */
export const WARNING_SHARE = 0.7;

/**
 * Returns the memory limit that applies separately to sessions, to their stored results, and to leases. It does not
 * depend on the free memory, because clients need sessions and leases in a full cluster too.
 */
export const clientBytesOf = (quotaBytes: number): number => quotaBytes * SMALL_SHARE;

/** Returns the maximum number of sessions or leases, if each takes `bytes`. */
export const maxCountOf = (quotaBytes: number, bytes: number): number => Math.floor(clientBytesOf(quotaBytes) / bytes);

/** The replicated part of the disk quota. */
export interface DiskQuota {
  readonly bytes: number;
  /** The size of the quota while no other program fills the disks, and snapshots succeed. */
  readonly maxBytes: number;
  /** The quota for all but new work. It is larger than `bytes` if that has fallen to about the size of the state. */
  readonly acceptedBytes: number;
}

export const DEFAULT_DISK_QUOTA: DiskQuota = {
  bytes: DEFAULT_DISK_QUOTA_BYTES,
  maxBytes: DEFAULT_DISK_QUOTA_BYTES,
  acceptedBytes: DEFAULT_DISK_QUOTA_BYTES,
};

/**
 * The space that failed jobs keep after a quota has fallen. A quota often falls only for a moment, as when a script with
 * a small heap joins, or another program fills the disk. Failed jobs then can't grow beyond this space, and other data
 * evicts them only as it would under the earlier quota.
 */
export interface KeptFailures {
  /** The quota before it fell. */
  readonly quotaBytes: number;
  /** The size of the failed jobs when the quota fell. */
  readonly bytes: number;
  /**
   * The cluster's `elapsedMs` from which `bytes` shrinks with the failed jobs, so that a quota which stays low applies
   * in the end. Until then, jobs that are retried have space to fail again.
   */
  readonly fixedUntilMs: number;
}

export type KeptByQuota = Readonly<Record<"memory" | "disk", KeptFailures>>;

export const NONE_KEPT: KeptFailures = { quotaBytes: 0, bytes: 0, fixedUntilMs: 0 };
const KEPT_FIXED_MS = 24 * 3_600_000;

/** The state as one of the two quotas measures it. */
interface Fill {
  readonly quotaBytes: number;
  readonly failedBytes: number;
  readonly nowMs: number;
}

const keptBytesOf = ({ quotaBytes, bytes }: KeptFailures, usedBytes: number): number =>
  Math.min(bytes, (quotaBytes - usedBytes) * EVICTABLE_SHARE);

/**
 * Returns the space that failed jobs keep after an entry. It ends when the quota is back, or when no space is left.
 *
 * @param beforeBytes the quota before the entry
 */
function nextKept(kept: KeptFailures, beforeBytes: number, { quotaBytes, failedBytes, nowMs }: Fill): KeptFailures {
  const next =
    quotaBytes < beforeBytes
      ? { quotaBytes: Math.max(kept.quotaBytes, beforeBytes), bytes: failedBytes, fixedUntilMs: nowMs + KEPT_FIXED_MS }
      : { ...kept, bytes: nowMs < kept.fixedUntilMs ? kept.bytes : Math.min(kept.bytes, failedBytes) };
  return quotaBytes < next.quotaBytes && next.bytes > 0 ? next : NONE_KEPT;
}

/** The sizes that a quota needs from its replicated state. */
export interface Usage {
  /** Returns the active cluster version. In version 1, caches have no minimum, and failed jobs keep no space. */
  version(): number;
  /** Returns the size of the state without its evictable data. */
  usedBytes(): number;
  /** Returns the size of the payloads without those of evictable data. */
  payloadBytes(): number;
  evictableBytes(kind: EvictableKind): number;
  /** Returns the size of the payloads of failed jobs, which are the only evictable data with payloads. */
  evictablePayloadBytes(): number;
  timers(): DeferredSizes;
  attachments(): DeferredSizes;
}

/** In a full cluster, a history keeps 1 % of a quota. */
const historyShareOf = (quotaBytes: number, freeBytes: number): number =>
  Math.max(freeBytes, quotaBytes * SMALL_SHARE) * SMALL_SHARE;

/** When the disk quota falls, a history keeps 1 % of `maxBytes` up to this size, because clients wait for results. */
const KEPT_HISTORY_BYTES = 4 * 1024 * 1024;

/**
 * Returns the largest size of a history without its payloads. Snapshots contain the history, so it could otherwise fill
 * a small disk quota, and keep an empty queue from getting jobs.
 */
export const historyBytesOnDisk = (capacity: Pick<Capacity, "historyBytes" | "historyPayloadBytes">): number =>
  Math.min(capacity.historyBytes, capacity.historyPayloadBytes);

/**
 * Divides one budget among the kinds of evictable data. Failed jobs can take all of it, so they shrink last. Caches and
 * rate limiters share the rest, and the larger of the two shrinks first, so that a flood of one can't empty the other.
 *
 * Rate limiters keep a minimum, because a limiter without memory rejects all users once one user has reached the limit.
 * So do caches, which can hold sessions. These minimums are outside of the budget, so that a flood of keys never deletes
 * a failed job.
 */
function divideFreeMemory(quotaBytes: number, freeBytes: number, keptBytes: number, usage: Usage): EvictableSizes {
  const budgetBytes = freeBytes * EVICTABLE_SHARE;
  const minBytes = historyShareOf(quotaBytes, 0);
  const restBytes = Math.max(0, budgetBytes - usage.evictableBytes("failures"));
  const besideCaches = restBytes - Math.min(usage.evictableBytes("caches"), restBytes / 2);
  const limiters = Math.max(besideCaches, freeBytes * MIN_KEYS_SHARE, minBytes);
  const minCacheBytes = usage.version() < 2 ? 0 : freeBytes * MIN_KEYS_SHARE;
  return {
    caches: Math.max(minCacheBytes, restBytes - Math.min(usage.evictableBytes("limiters"), limiters)),
    limiters,
    failures: Math.max(budgetBytes, minBytes, keptBytes),
  };
}

export class StateQuota implements Quota {
  bytes = Number.POSITIVE_INFINITY;
  disk = DEFAULT_DISK_QUOTA;
  kept: KeptByQuota = { memory: NONE_KEPT, disk: NONE_KEPT };
  readonly #usage: Usage;

  constructor(usage: Usage) {
    this.#usage = usage;
  }

  /** Returns whether the quota has changed. */
  set({ bytes, canRaise }: { readonly bytes: number; readonly canRaise: boolean }): boolean {
    const before = this.bytes;
    this.bytes = canRaise ? bytes : Math.min(bytes, before);
    return this.bytes !== before;
  }

  /** Even a lowered disk quota keeps capacity for accepted work, because only finishing that work frees the disk. */
  setDisk({ bytes, maxBytes }: Omit<DiskQuota, "acceptedBytes">): void {
    const neededBytes = Math.ceil((this.#usage.usedBytes() + this.#usage.payloadBytes()) / SHARES.new);
    this.disk = { bytes, maxBytes, acceptedBytes: Math.max(bytes, Math.min(neededBytes, this.disk.acceptedBytes)) };
  }

  /** Updates `kept`. Call it after each entry, before evictable data shrinks, with both quotas before that entry. */
  keepFailures(memoryBytes: number, diskBytes: number, nowMs: number): void {
    const { memory, disk } = this.kept;
    const hasFallen = this.bytes < memoryBytes || this.disk.bytes < diskBytes;
    if (this.#usage.version() < 2 || (!hasFallen && memory === NONE_KEPT && disk === NONE_KEPT)) return;
    const failedBytes = this.#usage.evictableBytes("failures");
    const failedDiskBytes = failedBytes + this.#usage.evictablePayloadBytes();
    this.kept = {
      memory: nextKept(memory, memoryBytes, { quotaBytes: this.bytes, failedBytes, nowMs }),
      disk: nextKept(disk, diskBytes, { quotaBytes: this.disk.bytes, failedBytes: failedDiskBytes, nowMs }),
    };
  }

  get capacity(): Capacity {
    const usedBytes = this.#usage.usedBytes();
    const freeBytes = Math.max(0, this.bytes - usedBytes);
    const usedDiskBytes = usedBytes + this.#usage.payloadBytes();
    const freeDiskBytes = this.disk.bytes - usedDiskBytes;
    const keptDiskBytes = keptBytesOf(this.kept.disk, usedDiskBytes);
    const minPayloadBytes = Math.min(historyShareOf(this.disk.maxBytes, 0), KEPT_HISTORY_BYTES);
    const historyPayloadBytes = Math.max(historyShareOf(this.disk.bytes, freeDiskBytes), minPayloadBytes);
    return {
      historyBytes: historyShareOf(this.bytes, freeBytes),
      historyPayloadBytes,
      evictableBytes: divideFreeMemory(this.bytes, freeBytes, keptBytesOf(this.kept.memory, usedBytes), this.#usage),
      failureDiskBytes: Math.max(freeDiskBytes * EVICTABLE_SHARE, historyPayloadBytes, keptDiskBytes),
    };
  }

  findShortage(kind: WorkKind, claim: Claim): QuotaOwner | null {
    const { machine } = claim;
    const timers = this.#usage.timers();
    const attachments = this.#usage.attachments();
    const growth =
      claim.bytes + timers.growthOf(machine, claim.timers) + attachments.growthOf(machine, claim.attachments);
    if (growth <= 0 && claim.payloadBytes <= 0) return null;
    const usedBytes = this.#usage.usedBytes();
    const machineBytes = claim.machineBytes + timers.bytesOf(machine) + attachments.bytesOf(machine);
    const freeBytes = Math.max(this.bytes - usedBytes, MIN_MACHINE_SHARE * this.bytes - machineBytes);
    const inMemory = findFullName(kind, claim, { growth, freeBytes, machineBytes, isDisk: false });
    if (inMemory !== null || claim.canHavePayloads !== true) return inMemory;
    const payloadBytes = this.#usage.payloadBytes();
    // A quota of 0 means that snapshots fail, so that any further payload would stay in memory.
    const diskBytes = kind === "new" || this.disk.bytes === 0 ? this.disk.bytes : this.disk.acceptedBytes;
    return findFullName(kind, claim, {
      // Accepted work needs the disk only for payloads, so that workers continue even at a quota of 0.
      growth: claim.payloadBytes + (kind === "accepted" ? 0 : growth),
      freeBytes: diskBytes - usedBytes - payloadBytes,
      machineBytes: machineBytes + payloadBytes,
      isDisk: true,
    });
  }
}

/** A claim as one of the two quotas measures it. The sizes are those before the command. */
interface MeasuredClaim {
  readonly growth: number;
  readonly freeBytes: number;
  readonly machineBytes: number;
  readonly isDisk: boolean;
}

/** Applies the rule to one quota. The result names the whole machine if its other names are larger than this name. */
function findFullName(kind: WorkKind, { machine, share }: Claim, measured: MeasuredClaim): QuotaOwner | null {
  const { growth, freeBytes, machineBytes, isDisk } = measured;
  const fits = (bytes: number): boolean => bytes + growth <= SHARES[kind] * (bytes + freeBytes);
  // Usually even the whole machine fits, so the size of the name is not needed.
  if (growth <= 0 || fits(machineBytes)) return null;
  const { name, bytes } = share(isDisk) ?? { name: "", bytes: machineBytes };
  if (fits(Math.max(bytes, MIN_NAME_SHARE * machineBytes))) return null;
  return { machine, name: 2 * bytes + growth >= machineBytes ? name : "", ...(isDisk && { isDisk }) };
}
