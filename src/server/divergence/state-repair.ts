/**
 * Repairs a node whose replicated state differs from that of the majority. Its log is right, so it still votes and replicates.
 * Its state and its snapshots cannot be used: it rejects reads until it has fetched the state of a node that agreed with the
 * majority. The disk records that the state is suspect before the fetch begins, so that a restart continues the repair.
 *
 * If the outcomes of its commands differ from those in the log (`outcome-check.ts`), a majority does not count: the state of
 * any node that has no such difference is right. If no connected node has one, the leader keeps its own.
 */

import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";
import type { Timer } from "../../platform/runtime/environment.ts";
import { getConfiguration, getLeader, isVoter, logIndex } from "../../raft/index.ts";
import type { NodeAnswer, NodeMessage } from "../../transport/protocol/node.ts";
import { isAlone, type NodeContext } from "../context.ts";
import type { Snapshots } from "../snapshots/snapshots.ts";

/** The longest time in which another node writes a snapshot. It keeps the snapshot for as long. */
const SNAPSHOT_TIMEOUT_MS = 600_000;
const CHECK_TIMEOUT_MS = 5_000;
/** The pause between attempts. It doubles after each round, in which every connected member is asked once. */
const RETRY_MS = 250;
const MAX_RETRY_MS = 10_000;
/** The longest wait until this node's log reaches the end of another node's snapshot. */
const COMMIT_TIMEOUT_MS = 10_000;
const COMMIT_POLL_MS = 20;
/** A leader retries to transfer its leadership after this many election timeouts. */
const TRANSFER_RETRY_TIMEOUTS = 4;

type StateRequest = Omit<Extract<NodeMessage, { type: "take-repair-snapshot" }>, "type">;

type StateRepairContext = Pick<
  NodeContext,
  "clock" | "raft" | "replica" | "peers" | "health" | "submit" | "wake" | "store" | "onEvent"
>;

export class StateRepair {
  readonly #context: StateRepairContext;
  readonly #snapshots: Pick<Snapshots, "replaceState" | "take">;
  /** Serializes the calls of `markDiverged` and `clearDiverged`. */
  #writing: Promise<unknown> = Promise.resolve();
  #transferMs = Number.NEGATIVE_INFINITY;
  /** How many times `maintain` has tried a transfer during this repair. */
  #transfers = 0;
  #lastReason = "";
  /** The last request for a snapshot. `reject` has no effect once it is answered. */
  #asked: { readonly id: string; readonly reject: (error: ConclaveError) => void } | null = null;
  readonly #timers = new Set<Timer>();
  #stopped = false;

  constructor(context: StateRepairContext, snapshots: Pick<Snapshots, "replaceState" | "take">) {
    this.#context = context;
    this.#snapshots = snapshots;
    context.health.divergedAt = context.store.divergedAt;
  }

  /** Continues a repair that a restart has interrupted. */
  resume(): void {
    const { health } = this.#context;
    if (health.divergedAt !== null) this.#begin(health.divergedAt, []);
  }

  /** Starts a repair: the state differs from that of `others` at `index`. */
  start(index: number, others: readonly string[]): void {
    const { health } = this.#context;
    if (health.divergedAt !== null || this.#stopped) return;
    health.divergedAt = index;
    this.#begin(index, others);
  }

  /** Starts a repair: the commands at `index` had other outcomes than the log records. False if such a repair runs. */
  startByOutcomes(index: number): boolean {
    const { health } = this.#context;
    if ((this.#isByOutcomes && !health.isReplaced) || this.#stopped) return false;
    health.hasOtherOutcomes = true;
    health.divergedAt = index;
    health.isReplaced = false;
    this.#begin(index, null);
    return true;
  }

  /** The state was replaced by a snapshot of another node. */
  handleRestored(index: number): void {
    const { health } = this.#context;
    if (health.divergedAt === null || this.#stopped) return;
    health.isReplaced = true;
    void this.#finish("repaired", index, () => Promise.resolve(index));
  }

  /** The state agrees with the majority at `index`. */
  confirm(index: number): void {
    const { health } = this.#context;
    if (health.divergedAt === null || index < health.divergedAt || health.isReplaced || this.#stopped) return;
    if (!this.#isByOutcomes) this.#keepState("agrees-again", index);
  }

  /**
   * Called at every maintenance. A leader stops waiting for a follower that can't answer, and transfers leadership to
   * another node, because it cannot answer reads.
   */
  maintain(): void {
    const { raft, clock, health, submit } = this.#context;
    if (health.divergedAt === null || raft.role.name !== "leader") return;
    if (this.#asked !== null && this.#needsSnapshot(this.#asked.id)) {
      this.#asked.reject(new ConclaveError("UNREACHABLE", `${this.#asked.id} needs a snapshot of this node.`));
    }
    if (this.#isByOutcomes) return;
    const nowMs = clock.nowMs();
    if (nowMs < this.#transferMs) return;
    this.#transferMs = nowMs + TRANSFER_RETRY_TIMEOUTS * raft.config.electionTimeoutMaxMs;
    submit({ type: "transfer", to: this.#nextSuccessor() });
  }

  stop(): void {
    this.#stopped = true;
    for (const timer of this.#timers) timer.cancel();
  }

  #keepState(type: "agrees-again" | "state-kept", index: number): void {
    this.#context.health.isReplaced = true;
    // Older snapshots may contain the wrong state, so a new one has to take their place.
    void this.#finish(type, index, () => this.#snapshots.take());
  }

  /** @param others null if the caller reports the difference */
  #begin(index: number, others: readonly string[] | null): void {
    if (others !== null) this.#context.onEvent({ type: "diverged", index, others });
    void this.#repair(index, this.#supersede());
  }

  /** Ends earlier repairs. Returns a function that says whether the new one is still needed. */
  #supersede(): () => boolean {
    const { health, wake } = this.#context;
    const divergence = ++health.divergences;
    this.#transfers = 0;
    wake(); // Pending reads have to be rejected.
    // The leader may replace the state first, if this node's log is behind.
    return () => this.#isCurrent(divergence) && health.divergedAt !== null && !health.isReplaced;
  }

  /** Whether the node runs, and has not found a newer divergence, which starts a repair of its own. */
  #isCurrent(divergence: number): boolean {
    return !this.#stopped && this.#context.health.divergences === divergence;
  }

  async #repair(since: number, isNeeded: () => boolean): Promise<void> {
    const { raft, replica } = this.#context;
    let attempts = 0;
    /** The members whose last answer was that their state is wrong, too. */
    const diverged = new Set<string>();
    for (let round = 0; isNeeded(); attempts++) {
      const ids = this.#getRepairSources();
      const id = ids[attempts % Math.max(1, ids.length)];
      const isRoundOver = (attempts + 1) % Math.max(1, ids.length) === 0;
      try {
        await this.#markDiverged(since);
        if (id === undefined) throw new ConclaveError("UNREACHABLE", "No other member is connected.");
        if (await this.#fetchState(id, { agreedAt: this.#isByOutcomes ? 0 : since }, isNeeded)) return;
      } catch (error) {
        if (id !== undefined && hasCode(error, "DIVERGED")) diverged.add(id);
        else if (id !== undefined) diverged.delete(id);
        // A restart forgets why the state is suspect.
        const canKeep = (this.#isByOutcomes || isAlone(raft)) && raft.role.name === "leader" && isNeeded();
        if (canKeep && this.#getRepairSources().every((source) => diverged.has(source))) {
          // The next record may need a follower that waits for the new snapshot, so that must not wait for the record.
          replica.outcomes.keepState();
          this.#keepState("state-kept", since);
          return;
        }
        // This leader can't record outcomes, and without a record the other node can't check its replay.
        if (id !== undefined && hasCode(error, "BUSY") && this.#isByOutcomes && isNeeded()) this.#transferTo(id);
        // In the first round, nodes may not know yet whether they agree with the majority.
        if (round > 0 || !hasCode(error, "BUSY")) this.#reportDelay(messageOf(error));
        if (isRoundOver && hasCode(error, "BUSY") && !this.#isByOutcomes) await this.#requestCheck();
      }
      if (isRoundOver) round++;
      await this.#sleep(Math.min(RETRY_MS * 2 ** Math.min(round, 10), MAX_RETRY_MS));
    }
  }

  get #isByOutcomes(): boolean {
    return this.#context.health.hasOtherOutcomes === true;
  }

  /**
   * First null, for the best follower, and then each connected voter in turn, from the one after this node. The best may
   * be suspect, too, and hand leadership back. Neither can record outcomes, and without that no comparison ends.
   */
  #nextSuccessor(): string | null {
    const { raft, peers } = this.#context;
    const configuration = getConfiguration(raft);
    const ids = configuration.members.map(({ id }) => id);
    const own = ids.indexOf(raft.config.id);
    const others = [...ids.slice(own + 1), ...ids.slice(0, Math.max(0, own))];
    const targets = [null, ...others.filter((id) => isVoter(configuration, id) && peers.isLinked(id))];
    return targets[this.#transfers++ % targets.length] ?? null;
  }

  #transferTo(id: string): void {
    const { raft, submit } = this.#context;
    const isLeading = raft.role.name === "leader" && raft.role.transfer === null;
    if (isLeading && isVoter(getConfiguration(raft), id)) submit({ type: "transfer", to: id });
  }

  /** The connected members. The leader has more work than the others, so it is last, unless its outcomes are needed. */
  #getSources(): string[] {
    const { raft, peers } = this.#context;
    const leader = getLeader(raft);
    const ids = getConfiguration(raft).members.map(({ id }) => id);
    const rank = (id: string): number => Number((id === leader) !== this.#isByOutcomes);
    return ids.filter((id) => peers.isLinked(id)).sort((a, b) => rank(a) - rank(b));
  }

  #getRepairSources(): string[] {
    return this.#getSources().filter((id) => !this.#needsSnapshot(id));
  }

  /** A follower that needs a snapshot of this leader receives none before the repair has ended, so it can't help. */
  #needsSnapshot(id: string): boolean {
    const { role } = this.#context.raft;
    return role.name === "leader" && role.followers.get(id)?.pendingSnapshot != null;
  }

  /** A member answers only when it has caught up, so `maintain` may end the wait. An unused snapshot expires there. */
  #askForSnapshot(id: string, request: StateRequest): Promise<NodeAnswer> {
    return new Promise((resolve, reject) => {
      this.#asked = { id, reject };
      const message = { type: "take-repair-snapshot", ...request } as const;
      this.#context.peers.ask(id, message, SNAPSHOT_TIMEOUT_MS).then(resolve, reject);
    });
  }

  /** Returns whether the state was replaced by that of another node. */
  async #fetchState(id: string, request: StateRequest, isNeeded: () => boolean): Promise<boolean> {
    const { raft, peers } = this.#context;
    const answer = await this.#askForSnapshot(id, request);
    if (answer.type !== "snapshot") throw new ConclaveError("BAD_MESSAGE", `${id} sent an invalid response.`);
    const index = logIndex(answer.index);
    try {
      for (let left = COMMIT_TIMEOUT_MS / COMMIT_POLL_MS; raft.commitIndex < index && left > 0; left--) {
        await this.#sleep(COMMIT_POLL_MS);
      }
      const term = raft.commitIndex < index ? null : raft.log.termAt(index);
      if (term === null) throw new ConclaveError("BUSY", `The log lacks the last entry of the snapshot of ${id}.`);
      const source = { from: id, snapshot: { index, term } };
      return isNeeded() && (await this.#snapshots.replaceState(source, isNeeded));
    } finally {
      peers.sendTo(id, { type: "release-snapshot", index });
    }
  }

  /** Asks the leader for a check, because no node knows that its state is right, for example after all have restarted. */
  async #requestCheck(): Promise<void> {
    const { raft, peers } = this.#context;
    const leader = getLeader(raft);
    if (leader === null || leader === raft.config.id) return;
    await peers.ask(leader, { type: "compare" }, CHECK_TIMEOUT_MS).catch(() => {}); // The next round retries.
  }

  /**
   * Records on the disk that the state is right again. Then this node may answer reads.
   *
   * @param getSnapshot returns the index of a snapshot with the right state, once there is one
   */
  async #finish(
    type: "repaired" | "agrees-again" | "state-kept",
    index: number,
    getSnapshot: () => Promise<number>,
  ): Promise<void> {
    const { store, health, submit, wake, onEvent } = this.#context;
    const divergence = health.divergences;
    while (this.#isCurrent(divergence)) {
      try {
        const snapshot = await getSnapshot();
        const removed = await this.#write(() =>
          this.#isCurrent(divergence) ? store.clearDiverged(snapshot) : Promise.resolve([]),
        );
        if (!this.#isCurrent(divergence) || health.divergedAt === null) return;
        health.divergedAt = null;
        health.isReplaced = false;
        health.hasOtherOutcomes = false;
        this.#lastReason = "";
        // Followers that were offered one of these snapshots need another one.
        for (const lost of removed) submit({ type: "snapshot-lost", index: logIndex(lost) });
        onEvent({ type, index });
        wake();
        return;
      } catch (error) {
        this.#reportDelay(messageOf(error));
        await this.#sleep(RETRY_MS);
      }
    }
  }

  /** Looks at the record only in its turn: the end of the last repair may still be deleting it. */
  #markDiverged(since: number): Promise<void> {
    const { store } = this.#context;
    return this.#write(async () => {
      if (store.divergedAt === null) await store.markDiverged(since);
    });
  }

  #write<T>(write: () => Promise<T>): Promise<T> {
    const written = this.#writing.then(write);
    this.#writing = written.catch(() => {});
    return written;
  }

  #reportDelay(reason: string): void {
    if (this.#stopped || reason === this.#lastReason) return;
    this.#lastReason = reason;
    this.#context.onEvent({ type: "repair-delayed", reason });
  }

  /** Never ends if the node is stopped first. */
  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      if (this.#stopped) return;
      const timer = this.#context.clock.setTimer(ms, () => {
        this.#timers.delete(timer);
        resolve();
      });
      this.#timers.add(timer);
    });
  }
}
