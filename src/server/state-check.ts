/**
 * Checks that the nodes have the same replicated state. The leader writes an entry to the log. Each node computes a
 * digest of its state at that entry, in short slices, and sends it to the others. A node whose digest differs from that
 * of a majority stops, and returns only with an empty disk. If no majority agrees, the nodes keep running and report
 * that, because only an operator can decide which state is right.
 */

import type { SnapshotPiece } from "../base/codec/payload.ts";
import type { Timer } from "../base/environment.ts";
import { busy, messageOf } from "../base/errors.ts";
import { Digest } from "../machine/index.ts";
import { type Configuration, type Entry, EntryKind, entryBytes, getConfiguration, hasQuorum } from "../raft/index.ts";
import type { Peer } from "../transport/actor-system/index.ts";
import type { NodeMessage, NodeStatus } from "../transport/protocol/node.ts";
import type { NodeContext } from "./context.ts";
import { MAX_SLICE_MS, PAUSE_MS } from "./snapshots/slices.ts";

export type StateDigest = Extract<NodeMessage, { type: "state-digest" }>;

/**
 * A check is due when the log has grown by this share of `maxLogBytes`. So checks are as frequent as snapshots, which
 * cost at least as much.
 */
const LOG_SHARE = 0.75;
/** The time between checks if the log grows slowly. */
const MAX_INTERVAL_MS = 3_600_000;
/** The maximum number of digests that are kept for each node. */
const MAX_DIGESTS = 4;

const BUSY_RETRY_MS = 250;

interface Computation {
  readonly index: number;
  readonly pieces: Iterator<SnapshotPiece>;
  readonly digest: Digest;
  timer: Timer | null;
}

export class StateCheck {
  readonly #context: NodeContext;
  /** The digests by node id, including those of this node. Each list is ordered by log index. */
  readonly #digests = new Map<string, StateDigest[]>();
  #computation: Computation | null = null;
  /** The growth of the log since the previous check, and the time of that check. */
  #bytes = 0;
  #checkedMs: number;
  #isProposed = false;
  #agreedIndex = 0;
  #isDiverged = false;
  /** The index of the most recent check at which no majority agreed; null if a majority has agreed at a later check. */
  #disputedIndex: number | null = null;
  /**
   * The indexes of the checks that can't be decided without the missing digests. `#unclear` has the checks since the
   * last call of `maintain`, and `#overdue` has the checks from the period before.
   */
  #unclear = new Set<number>();
  #overdue: ReadonlySet<number> = new Set<number>();

  constructor(context: NodeContext) {
    this.#context = context;
    this.#checkedMs = context.clock.nowMs();
  }

  get status(): NodeStatus["state"] {
    if (this.#isDiverged) return "diverged";
    return this.#disputedIndex === null ? "sound" : "disputed";
  }

  /**
   * Whether the leader has to propose a check. Returns true once, and then false until the check is applied or
   * `resetProposal` is called.
   */
  isDue(): boolean {
    const { clock, limits, raft } = this.#context;
    if (this.#isProposed || this.#bytes === 0 || getConfiguration(raft).members.length === 1) return false;
    const isOverdue = clock.nowMs() - this.#checkedMs >= MAX_INTERVAL_MS;
    this.#isProposed = isOverdue || this.#bytes >= limits.maxLogBytes * LOG_SHARE;
    return this.#isProposed;
  }

  /** @throws ConclaveError `BUSY` while a check is in progress */
  checkIdle(): void {
    if (this.#computation !== null || this.#isProposed) throw busy("States are being compared.", BUSY_RETRY_MS);
  }

  handleApplied(entry: Entry, isCheck: boolean): void {
    if (isCheck) {
      this.#bytes = 0;
      this.#checkedMs = this.#context.clock.nowMs();
      this.#isProposed = false;
      this.#compute(entry.index);
    } else if (entry.kind === EntryKind.command) this.#bytes += entryBytes(entry);
  }

  /** Handles the digest of another member. */
  handleDigest(from: string, digest: StateDigest): void {
    this.#add(from, digest);
    this.#compare(digest.index);
  }

  /** Forgets the digests of this node, because a snapshot of the leader has replaced its state. */
  reset(): void {
    this.#digests.delete(this.#context.raft.config.id);
    this.#agreedIndex = 0;
    this.#disputedIndex = null;
    this.#cancel();
  }

  /** Sends the digests of this node over a new link. The digests that were sent over the old link might be lost. */
  sendAll(peer: Peer): void {
    for (const digest of this.#own) this.#context.peers.send(peer, digest);
  }

  /** Forgets the proposed check, because it might have been lost in a change of the leader. */
  resetProposal(): void {
    this.#isProposed = false;
  }

  /** Called periodically: sends the newest digest again, and stops waiting for nodes that do not respond. */
  maintain(): void {
    this.resetProposal();
    const newest = this.#own.at(-1);
    if (newest !== undefined) this.#sendToMembers(newest);
    const overdue = this.#overdue;
    this.#overdue = this.#unclear;
    this.#unclear = new Set();
    for (const { index } of this.#own) this.#compare(index, overdue.has(index));
  }

  stop(): void {
    this.#cancel();
  }

  get #own(): readonly StateDigest[] {
    return this.#digests.get(this.#context.raft.config.id) ?? [];
  }

  #sendToMembers(digest: StateDigest): void {
    const { raft, peers } = this.#context;
    for (const { id } of getConfiguration(raft).members) if (id !== raft.config.id) peers.sendTo(id, digest);
  }

  #add(id: string, digest: StateDigest): void {
    const { members } = getConfiguration(this.#context.raft);
    for (const known of this.#digests.keys()) {
      if (!members.some((member) => member.id === known)) this.#digests.delete(known);
    }
    const others = (this.#digests.get(id) ?? []).filter(({ index }) => index !== digest.index);
    this.#digests.set(id, [...others, digest].sort((a, b) => a.index - b.index).slice(-MAX_DIGESTS));
  }

  /**
   * Captures the state now, and computes its digest later. Skips the check if the digest of an earlier one is not
   * complete.
   */
  #compute(index: number): void {
    const { clock, replicated, onEvent } = this.#context;
    if (this.#computation !== null || this.#context.state.isStopped) return;
    try {
      const pieces = replicated.snapshot().pieces[Symbol.iterator]();
      const computation: Computation = { index, pieces, digest: new Digest(), timer: null };
      this.#computation = computation;
      clock.defer(() => this.#continue(computation));
    } catch (error) {
      onEvent({ type: "comparison-failed", index, reason: messageOf(error) });
    }
  }

  #continue(computation: Computation): void {
    const { clock, onEvent } = this.#context;
    const { index, pieces, digest } = computation;
    if (this.#computation !== computation) return;
    const endMs = clock.nowMs() + MAX_SLICE_MS;
    try {
      for (let next = pieces.next(); next.done !== true; next = pieces.next()) {
        digest.add(next.value);
        if (clock.nowMs() < endMs) continue;
        computation.timer = clock.setTimer(PAUSE_MS, () => this.#continue(computation));
        return;
      }
    } catch (error) {
      this.#computation = null;
      onEvent({ type: "comparison-failed", index, reason: messageOf(error) });
      return;
    }
    this.#computation = null;
    const own: StateDigest = { type: "state-digest", index, digest: digest.value };
    this.#add(this.#context.raft.config.id, own);
    this.#sendToMembers(own);
    this.#compare(index);
  }

  #cancel(): void {
    this.#computation?.timer?.cancel();
    this.#computation = null;
  }

  /**
   * Compares the digests at `index`, if this node has computed its own.
   *
   * @param isOverdue true to stop waiting for missing digests
   */
  #compare(index: number, isOverdue = false): void {
    const { raft, state, onEvent } = this.#context;
    const own = this.#own.find((digest) => digest.index === index);
    if (own === undefined || state.isStopped) return;
    const digests = new Map<string, string>();
    for (const [id, all] of this.#digests) {
      const digest = all.find((one) => one.index === index);
      if (digest !== undefined) digests.set(id, digest.digest);
    }
    const { agreed, groups, isUndecidable } = compareDigests(getConfiguration(raft), digests);
    if (agreed === own.digest) this.#handleAgreement(index, nodesOf(groups, agreed));
    else if (index <= this.#agreedIndex) return;
    else if (agreed !== null) this.#handleDivergence(index, nodesOf(groups, agreed));
    else if (groups.length < 2 || index <= (this.#disputedIndex ?? 0)) return;
    else if (isUndecidable || isOverdue) {
      this.#disputedIndex = index;
      onEvent({ type: "states-differ", index, groups: groups.map(([, nodes]) => nodes) });
    } else this.#unclear.add(index);
  }

  #handleAgreement(index: number, nodes: readonly string[]): void {
    if (index <= this.#agreedIndex) return;
    this.#agreedIndex = index;
    if (this.#disputedIndex !== null && this.#disputedIndex <= index) this.#disputedIndex = null;
    this.#context.onEvent({ type: "states-agree", index, nodes });
  }

  #handleDivergence(index: number, others: readonly string[]): void {
    this.#isDiverged = true;
    this.#context.onEvent({ type: "diverged", index, others });
    this.#context.system.stopAsDiverged(index);
  }
}

export interface DigestComparison {
  /** The digest that a quorum of the nodes has; null if there is none. */
  readonly agreed: string | null;
  /** The nodes with each digest, the largest group first. */
  readonly groups: readonly (readonly [digest: string, nodes: readonly string[]])[];
  /** No quorum can agree, whatever the missing digests are. */
  readonly isUndecidable: boolean;
}

/**
 * Groups the members by their digests, and finds the digest of a quorum.
 * @param digests by node id. Digests of nodes that are not members are ignored
 */
export function compareDigests(configuration: Configuration, digests: ReadonlyMap<string, string>): DigestComparison {
  const byDigest = new Map<string, string[]>();
  for (const { id } of configuration.members) {
    const digest = digests.get(id);
    if (digest !== undefined) byDigest.set(digest, [...(byDigest.get(digest) ?? []), id]);
  }
  const groups = [...byDigest].sort(([, a], [, b]) => b.length - a.length);
  const [agreed] = groups.find(([, nodes]) => hasQuorum(configuration, (id) => nodes.includes(id))) ?? [null];
  const canAgree = (nodes: readonly string[]): boolean =>
    hasQuorum(configuration, (id) => nodes.includes(id) || !digests.has(id));
  return { agreed, groups, isUndecidable: ![[], ...byDigest.values()].some(canAgree) };
}

const nodesOf = (groups: DigestComparison["groups"], digest: string): readonly string[] =>
  groups.find(([other]) => other === digest)?.[1] ?? [];
