/**
 * Repairs a node whose replicated state has diverged. Its log is right, so it still votes and stores entries, but it
 * never leads. It writes a mark to its disk, so that a restart continues the repair, and copies the state of the
 * leader. Without a leader it waits: for a node that has not diverged, or for an operator (`adoption.ts`).
 */

import { ConclaveError, messageOf } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { Alarm } from "../../platform/runtime/alarm.ts";
import { getLeader, logIndex } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import type { Snapshots } from "../snapshots/snapshots.ts";

/** The longest time that the leader may take to write a snapshot. The leader also keeps the snapshot for this long. */
const SNAPSHOT_TIMEOUT_MS = 600_000;
/** The pause after the first failed attempt. It doubles with each further failure. */
const RETRY_MS = 100;
const MAX_RETRY_MS = 5_000;
/** The longest wait until this node's log reaches the end of the leader's snapshot. */
const COMMIT_TIMEOUT_MS = 10_000;
const COMMIT_POLL_MS = 20;

export class StateRepair {
  readonly #context: NodeContext;
  readonly #snapshots: Pick<Snapshots, "replaceState" | "take">;
  readonly #alarm: Alarm;
  /** The most recent write that sets or clears the mark of divergence on the disk. The next write waits for it. */
  #writing: Promise<unknown> = Promise.resolve();
  /** The earliest time of the next attempt; Infinity during one. */
  #nextMs = 0;
  #failures = 0;
  #lastReason = "";
  /**
   * Whether this node has been the leader of a diverged follower at any time after its start. If so, it was the source
   * of a repair.
   */
  #isSource = false;

  constructor(context: NodeContext, snapshots: Pick<Snapshots, "replaceState" | "take">) {
    this.#context = context;
    this.#snapshots = snapshots;
    this.#alarm = new Alarm(context.timers, () => this.maintain());
  }

  /** Reports a repair that a restart has interrupted. */
  start(): void {
    const { state, onEvent } = this.#context;
    if (state.divergedAt !== null) onEvent({ type: "diverged", index: state.divergedAt, others: [] });
  }

  /** Marks this node as diverged, because its state differs from the cluster's state at `index`. */
  diverge(index: number): void {
    const { state, replica } = this.#context;
    replica.outcomes.isReplayAccepted = true;
    state.stepReplica({ type: "differs", index });
    this.markDisk().catch((error: unknown) => this.#reportDelay(error));
  }

  /** Resolves once the disk records the divergence. @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  markDisk(): Promise<void> {
    const { state, store } = this.#context;
    return this.#write(async () => {
      if (state.divergedAt !== null && store.divergedAt === null) await store.markDiverged(state.divergedAt);
    });
  }

  /** Called at every maintenance. Starts an attempt if one is due. */
  maintain(): void {
    const { clock, raft } = this.#context;
    const leader = getLeader(raft);
    this.#isSource ||= this.#leadsDiverged;
    if (!this.#isNeeded() || leader === null) return;
    if (clock.nowMs() < this.#nextMs) this.#alarm.setFor(this.#nextMs);
    else void this.#attempt(leader);
  }

  /**
   * Called before the node stops. Saves a snapshot if this node was the source of a repair, because it might have the
   * only right state, and a replay of the log might not give that state again. The node does so even if it no longer
   * leads, because its followers might just be restarting.
   */
  async saveIfSource(): Promise<void> {
    if (this.#isSource) await this.#snapshots.take().catch(() => {}); // `SnapshotWriter` reports a failure.
  }

  /** Called after a snapshot of the leader has replaced the state. No entry is applied until this resolves. */
  async handleRestored(index: number): Promise<void> {
    const { divergedAt } = this.#context.state;
    if (divergedAt !== null && index >= divergedAt) await this.finish(index);
  }

  /**
   * Ends the repair: the snapshot at `index` has the right state.
   *
   * @param isRight checked again when the disk has answered
   * @throws ConclaveError `DISK_FAILED`
   */
  finish(index: number, isRight = (): boolean => true): Promise<void> {
    const { state, store, submit, onEvent } = this.#context;
    return this.#write(async () => {
      // Followers that were offered one of the deleted snapshots need another one.
      for (const lost of await store.clearDiverged(index)) submit({ type: "snapshot-lost", index: logIndex(lost) });
      if (state.divergedAt === null || state.divergedAt > index || !isRight()) return;
      this.#failures = 0;
      this.#lastReason = "";
      state.stepReplica({ type: "repaired" });
      onEvent({ type: "repaired", index });
    });
  }

  /** Whether this node leads a diverged follower. False during the replay, in which no snapshot can be written. */
  get #leadsDiverged(): boolean {
    const { raft, replica, peers } = this.#context;
    const hasReplayed = raft.role.name === "leader" && replica.appliedIndex >= raft.role.noopIndex;
    return hasReplayed && peers.isAnyDiverged && !replica.outcomes.isUnchecked();
  }

  readonly #isNeeded = (): boolean => this.#context.state.replica === "diverged";

  async #attempt(leader: string): Promise<void> {
    this.#nextMs = Number.POSITIVE_INFINITY;
    try {
      await this.markDisk();
      await this.#copyState(leader);
      this.#nextMs = 0;
    } catch (error) {
      this.#nextMs = this.#context.clock.nowMs() + Math.min(RETRY_MS * 2 ** this.#failures++, MAX_RETRY_MS);
      this.#reportDelay(error);
    }
    this.maintain();
  }

  /** @throws ConclaveError unless the state was replaced */
  async #copyState(leader: string): Promise<void> {
    const { clock, raft, peers } = this.#context;
    const answer = await peers.ask(leader, { type: "take-snapshot" }, SNAPSHOT_TIMEOUT_MS);
    if (answer.type !== "snapshot") throw new ConclaveError("BAD_MESSAGE", `${leader} sent an invalid response.`);
    const index = logIndex(answer.index);
    try {
      const endMs = clock.nowMs() + COMMIT_TIMEOUT_MS;
      while (raft.commitIndex < index && clock.nowMs() < endMs && this.#isNeeded()) await sleep(clock, COMMIT_POLL_MS);
      const term = raft.commitIndex < index ? null : raft.log.termAt(index);
      if (term === null) throw new ConclaveError("BUSY", `The log lacks the last entry of the snapshot of ${leader}.`);
      const isReplaced = await this.#snapshots.replaceState(
        { from: leader, snapshot: { index, term } },
        this.#isNeeded,
      );
      if (!isReplaced) throw new ConclaveError("BUSY", `The snapshot of ${leader} has not arrived.`);
    } finally {
      peers.sendTo(leader, { type: "release-snapshot", index });
    }
  }

  #write(write: () => Promise<void>): Promise<void> {
    const written = this.#writing.then(write);
    this.#writing = written.catch(() => {});
    return written;
  }

  #reportDelay(error: unknown): void {
    const reason = messageOf(error);
    if (!this.#isNeeded() || reason === this.#lastReason) return;
    this.#lastReason = reason;
    this.#context.onEvent({ type: "repair-delayed", reason });
  }
}
