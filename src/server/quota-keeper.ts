/**
 * Keeps the quota of the replicated state (`machine/quota.ts`) at the size that fits the smallest member, and warns
 * before that quota or the disk quota is reached. When a node connects, it names the largest quota that it can hold,
 * and the leader proposes the lowest of these values. As long as the value of any member is unknown, the leader can
 * lower the quota, but does not raise it.
 *
 * A shared node is the only member, but every process that has called `join` can take it over. The clients of these
 * processes name their quotas in the same way.
 */

import { MIN_QUOTA_BYTES } from "../base/limits.ts";
import { WARNING_SHARE } from "../machine/index.ts";
import { getConfiguration } from "../raft/index.ts";
import { hasRight } from "../security/rights.ts";
import type { Peer } from "../transport/actor-system/index.ts";
import type { EntryData } from "../transport/protocol/entry.ts";
import type { Applied, QuotaOwner } from "../transport/protocol/outcome.ts";
import type { NodeContext } from "./context.ts";

const MiB = 1024 * 1024;
/** The heap of a node without any state: the code, the log in memory, and requests. */
const NODE_BYTES = 24 * MiB;
/**
 * A node has two states while it installs a snapshot, and up to two while it writes one. The other half of the memory
 * is for the bookkeeping of jobs, the garbage collector and the program in which the node runs.
 */
const MEMORY_PER_QUOTA = 4;
/**
 * A warning ends only when the used share of the quota has fallen to this fraction of the share that caused it, so that
 * `quota-nearly-used` and `quota-has-capacity` do not keep alternating.
 */
const RELIEF_FACTOR = 0.85;
/**
 * A process that could run a shared node still counts for this long after it has left. Otherwise the state could
 * outgrow that process while it restarts.
 */
const RETURN_MS = 60_000;

/** The largest quota that a process can hold if it takes a shared node over. */
interface ProcessOffer {
  readonly name: string;
  readonly bytes: number;
}

/** Returns the quota that a node can hold; undefined if its memory has no limit. */
export function getDefaultQuota(memoryBytes = Number.POSITIVE_INFINITY): number | undefined {
  const quotaMiB = Math.floor((memoryBytes - NODE_BYTES) / MEMORY_PER_QUOTA / MiB);
  return Number.isFinite(quotaMiB) ? Math.max(MIN_QUOTA_BYTES, quotaMiB * MiB) : undefined;
}

export class QuotaKeeper {
  /** The number of commands that each quota has rejected while this node was the leader. */
  readonly rejectedCounts = { memory: 0, disk: 0 };
  readonly #context: NodeContext;
  /**
   * The quota that each member has most recently named. A member that is down keeps its value, because it might come
   * back with the same memory.
   */
  #offers = new Map<string, number>();
  /** The offers of the processes that are connected to a shared node, or were within `RETURN_MS`. */
  readonly #processOffers = new Set<ProcessOffer>();
  readonly #connected = new Map<Peer, ProcessOffer>();
  /** True for `RETURN_MS` after a takeover, because only the previous node knew the processes that have just left. */
  #mayLackOffers: boolean;
  /** The quota that this leader has most recently proposed. It might not be applied yet. */
  #proposed: number | null = null;
  readonly #memoryWarning = new QuotaWarning();
  readonly #diskWarning = new QuotaWarning();

  constructor(context: NodeContext) {
    this.#context = context;
    this.#mayLackOffers = context.isTakeover === true;
    if (this.#mayLackOffers) this.#afterReturnTime(() => (this.#mayLackOffers = false));
  }

  /** Records the offer of a client, if its process can take this node over. */
  handleClient(peer: Peer): void {
    const { quotaBytes, processName: name = "without a name" } = peer.hello;
    if (this.#context.getSharedNode === undefined || quotaBytes === undefined) return;
    if (!hasRight(peer.identity, "node") || this.#connected.has(peer)) return;
    const offer = { name, bytes: Math.max(quotaBytes, MIN_QUOTA_BYTES) };
    this.#connected.set(peer, offer);
    this.#processOffers.add(offer);
  }

  handleLinkLost(peer: Peer): void {
    const offer = this.#connected.get(peer);
    if (offer === undefined) return;
    this.#connected.delete(peer);
    this.#afterReturnTime(() => this.#processOffers.delete(offer));
  }

  #afterReturnTime(forget: () => void): void {
    this.#context.timers.setTimer(RETURN_MS, () => {
      forget();
      this.#context.requestMaintenance();
    });
  }

  /** Returns a sentence for `QUOTA_EXCEEDED` that says which process limits the quota of a shared node. */
  explain(): string | undefined {
    const isLimit = ({ bytes }: ProcessOffer): boolean => bytes <= this.#context.replicated.quotaBytes;
    const connected = [...this.#connected.values()].find(isLimit);
    if (connected !== undefined) {
      return `The quota is the lowest of all processes that call \`join\`, which is that of the process "${connected.name}".`;
    }
    const left = [...this.#processOffers].find(isLimit);
    if (left === undefined && !this.#mayLackOffers) return undefined;
    const limiter = left === undefined ? "a process that has left" : `the process "${left.name}", which has left`;
    return `The quota is that of ${limiter}. It rises within ${RETURN_MS / 1_000} s, unless such a process returns.`;
  }

  /**
   * Records the quotas of the connected members. Followers do so too, because one of them might become the leader while
   * a member is down.
   */
  maintain(): void {
    const { raft, peers, quotaBytes } = this.#context;
    const offers = new Map<string, number>();
    for (const { id } of getConfiguration(raft).members) {
      const named = peers.isLinked(id) ? (peers.get(id)?.hello.quotaBytes ?? Number.POSITIVE_INFINITY) : undefined;
      const offer = id === raft.config.id ? (quotaBytes ?? Number.POSITIVE_INFINITY) : (named ?? this.#offers.get(id));
      if (offer !== undefined) offers.set(id, offer);
    }
    this.#offers = offers;
  }

  /** Forgets the proposed quota, because the proposal might be lost. */
  resetProposal(): void {
    this.#proposed = null;
  }

  /** Returns the entry that the leader should propose now, or null. */
  getDue(): EntryData | null {
    const { raft, replicated } = this.#context;
    const current = this.#proposed ?? replicated.quotaBytes;
    let lowest = Math.min(...this.#offers.values());
    for (const { bytes } of this.#processOffers) lowest = Math.min(lowest, bytes);
    const hasAllOffers = this.#offers.size === getConfiguration(raft).members.length && !this.#mayLackOffers;
    const canRaise = hasAllOffers && Number.isFinite(lowest);
    if (lowest === current || (lowest > current && !canRaise)) return null;
    this.#proposed = lowest;
    return { type: "set-quota", bytes: lowest, canRaise };
  }

  handleApplied(applied: Applied | null): void {
    const { raft, replicated, onEvent } = this.#context;
    if (applied?.type === "quota-set") {
      this.resetProposal();
      if (applied.hasChanged) onEvent({ type: "quota-changed", quotaBytes: replicated.quotaBytes });
    }
    if (applied?.type !== "outcomes") return;
    for (const outcome of applied.outcomes) {
      if (outcome.type !== "over-quota") continue;
      (outcome.isDisk ? this.#diskWarning : this.#memoryWarning).rejected ??= outcome;
      if (raft.role.name === "leader") this.rejectedCounts[outcome.isDisk ? "disk" : "memory"]++;
    }
  }

  /** Emits the warnings about both quotas, after entries were applied. */
  run(): void {
    const { replicated, onEvent } = this.#context;
    const { stateBytes, quotaBytes, diskBytes, diskQuotaBytes } = replicated;
    this.#memoryWarning.update(stateBytes / quotaBytes, (change, owner) => {
      onEvent(
        change === "exceeded"
          ? { type: "quota-exceeded", ...owner }
          : { type: `quota-${change}`, stateBytes, quotaBytes },
      );
    });
    this.#diskWarning.update(diskBytes / diskQuotaBytes, (change, owner) => {
      onEvent(
        change === "exceeded"
          ? { type: "disk-quota-exceeded", ...owner }
          : { type: `disk-quota-${change}`, diskBytes, diskQuotaBytes },
      );
    });
  }
}

/** Decides when to warn about one quota. */
class QuotaWarning {
  /** The owner whose share was full, for the first command that the quota has rejected since the previous `update`. */
  rejected: QuotaOwner | undefined;
  /** The warning that is in effect, and the used share of the quota below which it ends. */
  #warning: { readonly endShare: number; hasRejected: boolean } | null = null;

  /** A very large command can be rejected before the used share has reached `WARNING_SHARE`. */
  update(
    share: number,
    report: (change: "nearly-used" | "exceeded" | "has-capacity", owner: QuotaOwner) => void,
  ): void {
    const isRejecting = this.rejected !== undefined;
    const owner = { machine: this.rejected?.machine ?? "", name: this.rejected?.name ?? "" };
    this.rejected = undefined;
    if (this.#warning === null) {
      if (share < WARNING_SHARE && !isRejecting) return;
      this.#warning = { endShare: RELIEF_FACTOR * Math.min(share, WARNING_SHARE), hasRejected: false };
      if (share >= WARNING_SHARE) report("nearly-used", owner);
    }
    if (isRejecting && !this.#warning.hasRejected) {
      this.#warning.hasRejected = true;
      report("exceeded", owner);
    } else if (!isRejecting && share < this.#warning.endShare) {
      this.#warning = null;
      report("has-capacity", owner);
    }
  }
}
