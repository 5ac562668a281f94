/**
 * The quota bounds the memory of the replicated state. It is set by an entry of the log, and all sizes are estimates
 * that depend on the state alone (`size.ts`), so every node rejects the same commands.
 *
 * One rule divides the quota, the dynamic threshold of shared buffers (Choudhury and Hahne, 1998): each consumer gets
 * at most 90 % of the memory that all other data leaves free. The rule applies to each machine, and again to each name
 * within a machine. Of 100 MiB, all queues get 90 MiB, and a single queue 81 MiB. No room has to be set aside for names
 * that do not exist yet.
 *
 * Commands that have to work when memory is full, such as taking a job, can exceed that limit by a reserve.
 * Optional data, such as a history, gets 10 % of the free room. All fractions of the quota are in this file, and
 * `guides/reference/limits.md` explains them.
 *
 * The disk quota bounds the same state together with its payloads. It only rejects commands of machines that have
 * payloads. Each of their names gets 90 % of the room that all other data leaves, with the same reserve and history.
 */

import type { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import { DEFAULT_DISK_QUOTA_BYTES } from "../platform/limits.ts";
import type { QuotaOwner } from "../transport/protocol/outcome.ts";
import type { DeferredChanges, DeferredSizes } from "./deferred-sizes.ts";

/** The memory that each node is allowed to use for its state. */
export interface Quota {
  /** The size of the quota. Infinity until a leader has set it. */
  readonly bytes: number;
  /** @internal */
  readonly room: Room;
  /**
   * Call this before a command changes anything, and do not catch its error: if there is no room, the command ends, and
   * its caller gets `QUOTA_EXCEEDED`. A command that does not grow always passes.
   *
   * @example
   * ```ts
   * import type { ApplyContext } from "conclave";
   *
   * const notes = { list: [] as Uint8Array[], bytes: 0 };
   * function apply(note: Uint8Array, context: ApplyContext): void {
   *   const growth = 200 + note.byteLength;
   *   context.quota.admit(growth, notes.bytes);
   *   notes.list.push(note.slice());
   *   notes.bytes += growth;
   * }
   * ```
   *
   * @param growth by how many bytes the state of the machine is about to grow
   * @param ownBytes its size before that
   */
  admit(growth: number, ownBytes: number): void;
  /** @internal */
  admit(growth: number, ownBytes: number, claim: Claim): void;
}

/** The owner of the data that is about to grow. */
export interface Claim {
  /** "" for the machine without a name. */
  readonly machine: string;
  /**
   * Returns the name that grows, such as that of a queue, with its size before the command. Default: the whole machine.
   *
   * @param hasPayloads true if the size has to include payloads
   */
  readonly share?: (hasPayloads?: boolean) => Share | null;
  /** Lets the command pass without room, within the reserve of the machine. See `CommandContext.useReserve`. */
  readonly usesReserve?: boolean;
  /** Raises that reserve to `OVERDRAFT_SHARE`. */
  readonly mayOverdraw?: boolean;
  /** The room that has to be left after the command. */
  readonly spareBytes?: number;
  /** Set by a machine that has payloads: their growth, and the room on the disk that has to be left after it. */
  readonly disk?: { readonly payloadGrowth: number; readonly spareBytes: number } | undefined;
  /** The timers and attachments that the command changes, if its growth does not include them. */
  readonly timers?: DeferredChanges;
  readonly attachments?: DeferredChanges;
}

/** One of the names within a machine, such as the name of a queue, with the size of its data. */
export interface Share {
  readonly name: string;
  readonly bytes: number;
}

/** The room for data that can be dropped. */
export interface Room {
  /** The largest size of each history of changes or of finished jobs, and of each rate limiter. */
  readonly historyBytes: number;
  /** The largest size of the payloads in such a history. */
  readonly historyPayloadBytes: number;
  /** The largest size of all caches together. */
  readonly cacheBytes: number;
}

/** Ends a command for which there is no room. */
export class OverQuota extends Error {
  readonly owner: QuotaOwner;

  constructor(owner: QuotaOwner) {
    super("The quota has no room for this command.");
    this.owner = owner;
  }
}

/**
 * The maximum share that a machine, a name within a machine, or all caches get of the memory that other data leaves.
 */
const LARGE_SHARE = 0.9;
/** The maximum share for auxiliary data: a history, a rate limiter, or the sessions and leases of clients. */
const SMALL_SHARE = 0.1;
/** The share of the quota by which each machine can exceed its limit, for vital commands such as taking a job. */
const RESERVE_SHARE = 0.04;
/** Replaces the reserve for a command without which the machine could never shrink again. */
const OVERDRAFT_SHARE = 0.5;
/** Nodes warn when this share of the quota is used, which is before the first name reaches its limit at 81 %. */
export const WARNING_SHARE = 0.7;

/**
 * Returns the memory limit that applies separately to sessions, to their stored results, and to leases. It does not
 * depend on the free memory, because clients need sessions and leases in a full cluster too.
 */
export const clientBytesOf = (quotaBytes: number): number => quotaBytes * SMALL_SHARE;

/** Returns the maximum number of sessions or leases, if each takes `bytes`. */
export const maxCountOf = (quotaBytes: number, bytes: number): number => Math.floor(clientBytesOf(quotaBytes) / bytes);

/** Returns how much of the reserve the keys of one rate limiter can use, so that several limiters fit into it. */
export const limiterReserveOf = (quotaBytes: number): number => quotaBytes * RESERVE_SHARE * SMALL_SHARE;

/** A quota that rejects nothing. */
export const UNLIMITED: Quota = {
  bytes: Number.POSITIVE_INFINITY,
  room: {
    historyBytes: Number.POSITIVE_INFINITY,
    historyPayloadBytes: Number.POSITIVE_INFINITY,
    cacheBytes: Number.POSITIVE_INFINITY,
  },
  admit: () => {},
};

/** How much of its reserve a machine has used. Whatever it deletes afterwards refills the reserve. */
interface UsedReserve {
  readonly bytes: number;
  /** The size of the machine after its most recent growth. */
  readonly machineBytes: number;
}

/** The replicated part of a quota. */
export interface QuotaState {
  readonly bytes: number;
  /** By machine. */
  readonly usedReserves: ReadonlyMap<string, UsedReserve>;
}

/** The replicated part of the disk quota. */
export interface DiskQuota {
  readonly bytes: number;
  /** Commands that use the reserve can add payloads up to this size of the state. */
  readonly reserveEnd: number;
}

/**
 * Returns a new disk quota. If it is below the size of the state, the reserve begins there, so that flows can finish.
 */
export const newDiskQuota = (bytes: number, usedBytes: number): DiskQuota => ({
  bytes,
  reserveEnd: Math.ceil((1 + RESERVE_SHARE) * Math.max(bytes, usedBytes)),
});

export const DEFAULT_DISK_QUOTA = newDiskQuota(DEFAULT_DISK_QUOTA_BYTES, 0);

const ROOT: Claim = { machine: "" };

export const NO_QUOTA: QuotaState = { bytes: Number.POSITIVE_INFINITY, usedReserves: new Map() };

/** The sizes that a quota needs from its replicated state. */
export interface Usage {
  /** Returns the size of the whole state. Caches do not count, because they can be evicted. */
  usedBytes(): number;
  payloadBytes(): number;
  timers(): DeferredSizes;
  attachments(): DeferredSizes;
}

/** Returns the same quota with another rule for growth. */
const withAdmit = (quota: Quota, admit: Quota["admit"]): Quota => ({
  admit,
  get bytes() {
    return quota.bytes;
  },
  get room() {
    return quota.room;
  },
});

/** In a full cluster, a history keeps 1 % of a quota, which fits into the reserve of its machine. */
const historyShareOf = (quotaBytes: number, freeBytes: number): number =>
  Math.max(freeBytes, quotaBytes * SMALL_SHARE) * SMALL_SHARE;

/** A low disk quota leaves a history this much memory, because clients wait for the most recent results and events. */
const MIN_HISTORY_BYTES = 1024 * 1024;

/**
 * Returns the largest size of a history of a machine with payloads, without these payloads. Snapshots contain the
 * history, so it could otherwise fill a small disk quota, and keep an empty queue from getting jobs.
 */
export const historyBytesOnDisk = (room: Omit<Room, "cacheBytes">): number =>
  Math.min(room.historyBytes, Math.max(room.historyPayloadBytes, MIN_HISTORY_BYTES));

export class StateQuota implements Quota {
  /** The quota for the command of a timer, which uses the reserve. */
  readonly forTimer: Quota = withAdmit(this, (growth: number, ownBytes: number, claim: Claim = ROOT) =>
    this.admit(growth, ownBytes, { ...claim, usesReserve: true }),
  );
  /** The quota for the command of a lease that has ended, which is never rejected. */
  readonly forAttachment: Quota = withAdmit(this, UNLIMITED.admit);
  disk = DEFAULT_DISK_QUOTA;
  readonly #usage: Usage;
  #bytes = NO_QUOTA.bytes;
  #usedReserves = new Map<string, UsedReserve>();

  constructor(usage: Usage) {
    this.#usage = usage;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Returns whether the quota has changed. */
  set({ bytes, canRaise }: { readonly bytes: number; readonly canRaise: boolean }): boolean {
    const before = this.#bytes;
    this.#bytes = canRaise ? bytes : Math.min(bytes, before);
    return this.#bytes !== before;
  }

  /** A copy of the state. */
  get state(): QuotaState {
    return { bytes: this.#bytes, usedReserves: new Map(this.#usedReserves) };
  }

  set state({ bytes, usedReserves }: QuotaState) {
    this.#bytes = bytes;
    this.#usedReserves = new Map(usedReserves);
  }

  get room(): Room {
    const usedBytes = this.#usage.usedBytes();
    const freeBytes = Math.max(0, this.#bytes - usedBytes);
    const freeDiskBytes = this.disk.bytes - usedBytes - this.#usage.payloadBytes();
    return {
      historyBytes: historyShareOf(this.#bytes, freeBytes),
      historyPayloadBytes: historyShareOf(this.disk.reserveEnd, freeDiskBytes),
      cacheBytes: freeBytes * LARGE_SHARE,
    };
  }

  /** @throws OverQuota */
  admit(growth: number, ownBytes: number, claim: Claim = ROOT): void {
    const { machine, share, usesReserve = false, spareBytes = 0 } = claim;
    const timers = this.#usage.timers();
    const attachments = this.#usage.attachments();
    const bytes = growth + timers.growthOf(machine, claim.timers) + attachments.growthOf(machine, claim.attachments);
    this.#admitToDisk(bytes, claim);
    if (bytes <= 0) return;
    const machineBytes = ownBytes + timers.bytesOf(machine) + attachments.bytesOf(machine);
    const rejectedName = this.#findNameWithoutRoom(bytes + spareBytes, machineBytes, share);
    const reserve = this.#usedReserves.get(machine);
    if (rejectedName === null && reserve === undefined) return;
    const deletedBytes = Math.max(0, (reserve?.machineBytes ?? 0) - machineBytes);
    const usedBytes = Math.max(0, (reserve?.bytes ?? 0) - deletedBytes) + (rejectedName === null ? 0 : bytes);
    const reserveBytes = this.#bytes * (claim.mayOverdraw === true ? OVERDRAFT_SHARE : RESERVE_SHARE);
    if (rejectedName !== null && (!usesReserve || usedBytes > reserveBytes)) {
      throw new OverQuota({ machine, name: rejectedName });
    }
    if (usedBytes === 0) this.#usedReserves.delete(machine);
    else this.#usedReserves.set(machine, { bytes: usedBytes, machineBytes: machineBytes + bytes });
  }

  /**
   * A command that uses the reserve always passes unless it adds payloads. So workers drain a queue even if the quota
   * has fallen below its size. @throws OverQuota
   */
  #admitToDisk(memoryGrowth: number, { machine, share, usesReserve, disk }: Claim): void {
    if (disk === undefined) return;
    const growth = usesReserve ? disk.payloadGrowth : disk.payloadGrowth + memoryGrowth;
    if (growth <= 0) return;
    const neededBytes = this.#usage.usedBytes() + this.#usage.payloadBytes() + growth + disk.spareBytes;
    if (neededBytes <= (usesReserve ? this.disk.reserveEnd : LARGE_SHARE * this.disk.bytes)) return;
    const { name = "", bytes = 0 } = share?.(true) ?? {};
    const nameBytes = bytes + growth + disk.spareBytes;
    if (!usesReserve && nameBytes <= LARGE_SHARE * (this.disk.bytes - (neededBytes - nameBytes))) return;
    throw new OverQuota({ machine, name: 2 * nameBytes >= neededBytes ? name : "", isDisk: true });
  }

  /**
   * Returns null if the name has room to grow by `bytes`. Otherwise it returns the data to name in the error: the name
   * itself, or "" for the whole machine if its other names are larger.
   */
  #findNameWithoutRoom(bytes: number, machineBytes: number, share: Claim["share"]): string | null {
    const machineLimit = LARGE_SHARE * (this.#bytes - (this.#usage.usedBytes() - machineBytes));
    // Even a name that had all data of the machine would fit, so the size of the name is not needed.
    if (machineBytes + bytes <= LARGE_SHARE * machineLimit) return null;
    const { name, bytes: nameBytes } = share?.() ?? { name: "", bytes: machineBytes };
    const otherBytes = machineBytes - nameBytes;
    if (nameBytes + bytes <= LARGE_SHARE * (machineLimit - otherBytes)) return null;
    return nameBytes + bytes >= otherBytes ? name : "";
  }
}

export function writeQuota(writer: ByteWriter, { bytes, usedReserves }: QuotaState): ByteWriter {
  writer.u53(bytes);
  for (const [machine, used] of usedReserves) writer.text(machine).u53(used.bytes).u53(used.machineBytes);
  return writer;
}

/** @throws RangeError if the bytes are not those of `writeQuota` */
export function readQuota(reader: ByteReader): QuotaState {
  const bytes = reader.u53();
  const usedReserves = new Map<string, UsedReserve>();
  while (reader.remaining > 0) usedReserves.set(reader.text(), { bytes: reader.u53(), machineBytes: reader.u53() });
  return { bytes, usedReserves };
}
