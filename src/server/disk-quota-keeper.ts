/**
 * Keeps the disk quota (`machine/quota.ts`) at a size that the disks can hold. It has to be reached before a disk is
 * full, because taking and completing a job need the log, so a full disk could never be drained.
 *
 * Each node tells the others which quota fits its disk, and which fits its free space. The leader proposes the largest
 * quota that fits every disk, and the free space of a quorum. So another program that fills the disk
 * of one node does not stop the cluster.
 */

import { DEFAULT_DISK_QUOTA_BYTES } from "../base/limits.ts";
import { EVICTABLE_SHARE } from "../machine/quota.ts";
import { getConfiguration, hasQuorum } from "../raft/index.ts";
import type { Peer } from "../transport/actor-system/index.ts";
import type { EntryData } from "../transport/protocol/entry.ts";
import type { DiskOffer } from "../transport/protocol/node.ts";
import type { NodeContext } from "./context.ts";

/** Payload files can be half dead, and a snapshot writes new files before it deletes old ones. */
const SPACE_PER_QUOTA = 3;
/** The share of the space that failed jobs leave, unless the quota has fallen and they keep more. */
const SHARE_BESIDE_FAILURES = 1 - EVICTABLE_SHARE / SPACE_PER_QUOTA;
/** An offer rises only by this factor or more, so that small changes of the free space cause no log entries. */
const MIN_RISE = 1.1;

/** Returns the quota that fits into some space, rounded down to five binary digits. */
function quotaFor(spaceBytes: number, maxLogBytes: number): number {
  const bytes = Math.max(1, (spaceBytes - Math.min(maxLogBytes, spaceBytes / 2)) / SPACE_PER_QUOTA);
  const unit = 2 ** (Math.floor(Math.log2(bytes)) - 4);
  return Math.floor(Math.floor(bytes / unit) * unit);
}

export class DiskQuotaKeeper {
  readonly #context: NodeContext;
  /** The most recent offer of each member. A member that is down keeps its offer. */
  readonly #offers = new Map<string, DiskOffer>();
  /** The quota that this leader has most recently proposed. It might not be applied yet. */
  #proposed: number | null = null;
  #measuring: Promise<void> = Promise.resolve();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Updates the offer of this node, in the background. */
  measure(): void {
    if (this.#context.diskQuotaBytes === Number.POSITIVE_INFINITY) return;
    this.#measuring = this.#measuring.then(async () => {
      const { raft, peers, state, requestMaintenance } = this.#context;
      const offer = await this.#getOffer();
      const before = this.#offers.get(raft.config.id);
      const { maxBytes, bytes } = before ?? { maxBytes: 0, bytes: 0 };
      const isSimilar =
        offer.bytes === bytes || (offer.bytes > bytes && offer.bytes < Math.min(MIN_RISE * bytes, maxBytes));
      if (state.isStopped || (offer.maxBytes === maxBytes && isSimilar)) return;
      this.#offers.set(raft.config.id, offer);
      for (const peer of peers.all) this.sendTo(peer);
      requestMaintenance();
    });
  }

  sendTo(peer: Peer): void {
    const { raft, peers } = this.#context;
    const offer = this.#offers.get(raft.config.id);
    if (offer !== undefined) peers.send(peer, { type: "disk-offer", ...offer });
  }

  handleOffer(id: string, { maxBytes, bytes }: DiskOffer): void {
    const { members } = getConfiguration(this.#context.raft);
    const isGone = (known: string): boolean =>
      !this.#context.peers.get(known) && !members.some((one) => one.id === known);
    for (const known of this.#offers.keys())
      if (known !== this.#context.raft.config.id && isGone(known)) this.#offers.delete(known);
    this.#offers.set(id, { maxBytes, bytes });
  }

  /** Forgets the proposed quota, because the proposal is applied, or might be lost. */
  resetProposal(): void {
    this.#proposed = null;
  }

  /** Returns the entry that the leader should propose now, or null. */
  getDue(): EntryData | null {
    const { raft, replicated } = this.#context;
    const own = this.#offers.get(raft.config.id);
    if (own === undefined) return null;
    const configuration = getConfiguration(raft);
    const offers = configuration.members.flatMap(({ id }) => this.#offers.get(id) ?? []);
    const fitsQuorum = ({ bytes }: DiskOffer): boolean =>
      hasQuorum(configuration, (id) => (this.#offers.get(id)?.bytes ?? -1) >= bytes);
    const fitting = offers.filter(fitsQuorum).map(({ bytes }) => bytes);
    if (fitting.length === 0) return null;
    const maxBytes = Math.min(...offers.map((offer) => offer.maxBytes));
    // A leader that is stuck has to apply every entry until another node leads, so it must not get further payloads.
    const bytes = own.bytes === 0 ? 0 : Math.min(Math.max(...fitting), maxBytes);
    if (bytes === (this.#proposed ?? replicated.diskQuotaBytes)) return null;
    this.#proposed = bytes;
    return { type: "set-disk-quota", bytes, maxBytes };
  }

  async #getOffer(): Promise<DiskOffer> {
    const { diskQuotaBytes, getDiskSpace, limits, replicated, state, store, wal } = this.#context;
    const space = await getDiskSpace();
    let maxBytes = diskQuotaBytes ?? DEFAULT_DISK_QUOTA_BYTES;
    let bytes = maxBytes;
    if (space !== null) {
      // Adds what the quota already covers, and reserves space for a second snapshot.
      const ownBytes = space.freeBytes + store.payloads.bytes + wal.bytes - (store.latest?.bytes ?? 0);
      // New payloads can't take the space that failed jobs keep.
      const spaceBytes = Math.min(ownBytes, (ownBytes - replicated.evictablePayloadBytes) / SHARE_BESIDE_FAILURES);
      maxBytes = Math.min(diskQuotaBytes ?? Number.POSITIVE_INFINITY, quotaFor(space.totalBytes, limits.maxLogBytes));
      bytes = Math.min(maxBytes, quotaFor(spaceBytes, limits.maxLogBytes));
    }
    return { maxBytes, bytes: state.service === "stuck" ? 0 : bytes };
  }
}
