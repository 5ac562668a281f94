/**
 * The node's part in checking that the commands of user-defined state machines have the same outcomes on all nodes. See
 * `machine/outcomes.ts`.
 *
 * The leader writes the hashes of its outcomes to the log, in entries called records, one record at a time. It answers
 * a command only when the record for that command is committed. So the log has every outcome that a client has seen.
 * After a crash, the next leader records its own outcomes for the commands that have no record yet.
 */

import type { CommandRun, EntryOutcomes } from "../../machine/index.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { Alarm } from "../../platform/runtime/alarm.ts";
import { type Entry, getConfiguration, type Message } from "../../raft/index.ts";
import { decodePayload } from "../../transport/protocol/entry.ts";
import type { AppliedEntry, Applier } from "../applier.ts";
import { isAlone, type NodeContext } from "../context.ts";
import type { Proposals } from "../requests/proposals.ts";
import type { Snapshots } from "../snapshots/snapshots.ts";
import type { StateRepair } from "./state-repair.ts";

/** The time within which a leader usually writes the record of a command's outcome. */
const RECORD_MS = 40;
/** An upper bound for the size of one hash in a record, together with the longest name of a machine. */
const HASH_BYTES = 256;
const FINISH_POLL_MS = 2;
/**
 * A single node has no other node to compare with, so it runs some commands twice, in a trial. Each command gets at
 * most one trial in this time.
 */
const TRIAL_INTERVAL_MS = 5_000;

interface Parts {
  readonly applier: Applier;
  readonly proposals: Proposals;
  readonly snapshots: Snapshots;
  readonly stateRepair: StateRepair;
}

export class OutcomeCheck {
  readonly #context: NodeContext;
  readonly #parts: Parts;
  readonly #alarm: Alarm;
  readonly #hasOutcomes: boolean;
  #trialsResetMs = Number.NEGATIVE_INFINITY;
  /**
   * The last index of the log when this node started. The previous process of this node might have run the commands up
   * to that index.
   */
  readonly #startIndex: number;
  /** The time until which the node delays the replay of its log, see `#resumeReplay`. Null once the replay runs. */
  #pausedUntilMs: number | null = null;
  #leaderCommit = Number.POSITIVE_INFINITY;
  /** The applied entries whose answers wait until their record is committed, in the order of the log. */
  readonly #held: AppliedEntry[] = [];
  #isProposed = false;

  constructor(context: NodeContext, parts: Parts) {
    const { clock, raft, replica, state, requestAdvance } = context;
    this.#context = context;
    this.#parts = parts;
    this.#hasOutcomes = replica.hasOutcomes;
    this.#alarm = new Alarm(context.timers, requestAdvance);
    this.#startIndex = raft.log.lastIndex;
    // With `acceptReplay`, a node that has other members accepts a different outcome at any index, because it then
    // copies the leader's state, and no write is lost. Only a node that is alone is limited to the index in the option.
    const canCopy = replica.outcomes.options.acceptReplay !== undefined && !isAlone(raft);
    replica.outcomes.isReplayAccepted = canCopy || state.divergedAt !== null;
    replica.outcomes.onRun = (run, isSkipped) => this.#handleRun(run, isSkipped);
    const mayRerun = this.#hasOutcomes && raft.log.lastIndex > replica.appliedIndex;
    if (!mayRerun || getConfiguration(raft).members.length <= 1) return;
    this.#pausedUntilMs = clock.nowMs() + raft.config.electionTimeoutMinMs;
    parts.applier.pause();
  }

  /** Whether outcomes wait for their record, or the replay of the log is paused. */
  get hasWork(): boolean {
    return this.#pausedUntilMs !== null || Number.isFinite(this.#context.replica.outcomes.firstPendingIndex);
  }

  /**
   * Learns where the replay ends, from the commit index in the first AppendEntries. A snapshot message lacks that
   * index.
   */
  handleMessage(message: Message): void {
    const { raft, replica } = this.#context;
    if (message.type !== "append-entries" || message.term < raft.term || Number.isFinite(this.#leaderCommit)) return;
    const { outcomes } = replica;
    this.#leaderCommit = message.leaderCommit;
    outcomes.lastLogIndex = Math.max(this.#startIndex, message.leaderCommit);
    outcomes.replayEnd = Math.min(outcomes.replayEnd, outcomes.lastLogIndex);
    this.#context.requestAdvance();
  }

  /** Called with the entries that are appended to the log. */
  handleEntries(entries: readonly Entry[]): void {
    for (const entry of entries) this.#context.records.add(entry);
  }

  /**
   * Answers the client that proposed an applied entry. If the entry needs a record, the answer waits for that record.
   */
  handleApplied(appliedEntry: AppliedEntry): void {
    const { entry, applied } = appliedEntry;
    const isHeld = applied?.type === "outcomes" && applied.awaitsRecord && this.#context.raft.role.name === "leader";
    if (isHeld) this.#held.push(appliedEntry);
    else this.#parts.proposals.handleApplied(entry, applied);
    if (applied?.type === "outcomes-compared" && applied.differing !== null) this.#handleDifference(applied.differing);
    else if (this.#held.length > 0) this.#answerHeld();
  }

  /** Called at every maintenance. In a turn, maintenance runs before entries are applied. */
  maintain(): void {
    const { raft, replica } = this.#context;
    const { outcomes } = replica;
    if (raft.role.name === "leader") outcomes.replayEnd = Math.min(outcomes.replayEnd, raft.role.noopIndex);
    // This node no longer leads, so the proposals of these entries have failed.
    else if (this.#held.length > 0) this.#held.length = 0;
    if (this.#hasOutcomes) this.#prepareTrials();
  }

  /**
   * Compares new records, and on the leader proposes the next record. Called after entries were applied, if `hasWork`.
   */
  run(): void {
    if (this.#pausedUntilMs !== null) this.#resumeReplay(this.#pausedUntilMs);
    this.#compareEarly();
    this.#propose();
  }

  /**
   * Called before a leader stops. Waits until all commands in its log have a record, but at most for an election
   * timeout. Without a record, the next start would emit `command-resumed`, a warning that a command might hang.
   */
  async finish(): Promise<void> {
    const { clock, raft, replica } = this.#context;
    const { lastIndex } = raft.log;
    const isPending = (): boolean =>
      (isAlone(raft) && replica.appliedIndex < lastIndex) || replica.outcomes.firstPendingIndex <= lastIndex;
    const endMs = clock.nowMs() + raft.config.electionTimeoutMaxMs;
    while (this.#hasOutcomes && isPending() && this.#canPropose && clock.nowMs() < endMs)
      await sleep(clock, FINISH_POLL_MS);
  }

  /** Whether this node may propose a record. It has to lead, and has to have applied the records of earlier leaders. */
  get #canPropose(): boolean {
    const { raft, replica, state } = this.#context;
    const { role } = raft;
    if (role.name !== "leader" || role.transfer !== null) return false;
    return replica.appliedIndex >= role.noopIndex && state.may("answer") && !this.#parts.applier.isPaused;
  }

  /** Proposes a record if one is due. */
  #propose(): void {
    const { limits, replica } = this.#context;
    if (this.#isProposed || !Number.isFinite(replica.outcomes.firstPendingIndex) || !this.#canPropose) return;
    const end = (): void => {
      this.#isProposed = false;
    };
    this.#isProposed = true;
    const record = replica.outcomes.getRecord(Math.ceil(limits.maxMessageBytes / HASH_BYTES));
    this.#parts.proposals.propose(record, { ok: end, fail: end });
  }

  /**
   * On a follower, compares the outcomes with the newest record before that record is committed. If the follower
   * waited, and the leader failed, the follower could be elected before it finds its own divergence. Its log would then
   * be longer than the log of the only node with the right state.
   */
  #compareEarly(): void {
    const { raft, replica } = this.#context;
    const { newest, through } = this.#context.records;
    if (newest === null || replica.appliedIndex < through || this.#parts.applier.isPaused) return;
    this.#context.records.newest = null;
    if (raft.role.name === "leader" || raft.log.termAt(newest.index) !== newest.term) return;
    const record = decodePayload(newest.payload);
    const differing = record.type === "record-outcomes" ? replica.outcomes.compareEarly(record) : null;
    if (differing !== null) this.#handleDifference(differing);
  }

  #handleDifference({ machine, commands, index }: EntryOutcomes): void {
    const { state, onEvent } = this.#context;
    if (state.divergedAt !== null) return;
    onEvent({ type: "outcomes-differ", machine, commands, index });
    this.#parts.stateRepair.diverge(index);
  }

  #answerHeld(): void {
    const { firstPendingIndex } = this.#context.replica.outcomes;
    const first = this.#held.findIndex(({ entry }) => entry.index >= firstPendingIndex);
    const count = first === -1 ? this.#held.length : first;
    for (const { entry, applied } of this.#held.splice(0, count)) {
      this.#parts.proposals.handleApplied(entry, applied);
    }
  }

  /**
   * Ends the pause before the replay, once the log has records for all commands from before the start, or the time is
   * up. The leader usually has these records, unless all nodes have stopped. With them, the node does not have to emit
   * `command-resumed`, a warning that a command might hang.
   */
  #resumeReplay(untilMs: number): void {
    const { clock, raft } = this.#context;
    const nowMs = clock.nowMs();
    if (raft.role.name !== "leader" && this.#context.records.through < this.#startIndex && nowMs < untilMs) {
      const hasCaughtUp = raft.log.lastIndex >= this.#leaderCommit;
      this.#pausedUntilMs = hasCaughtUp ? Math.min(untilMs, nowMs + RECORD_MS) : untilMs;
      this.#alarm.setFor(this.#pausedUntilMs);
      return;
    }
    this.#pausedUntilMs = null;
    this.#parts.applier.resume();
    this.#context.requestAdvance();
  }

  #prepareTrials(): void {
    const { raft, replica } = this.#context;
    replica.outcomes.onTrialDiffers = getConfiguration(raft).members.length === 1 ? this.#reportTrial : null;
    if (raft.nowMs < this.#trialsResetMs + TRIAL_INTERVAL_MS) return;
    this.#trialsResetMs = raft.nowMs;
    replica.outcomes.resetTrials();
  }

  readonly #reportTrial = ({ machine, command, index }: CommandRun): void =>
    this.#context.onEvent({ type: "command-not-deterministic", machine, command, index });

  #handleRun(run: CommandRun, isSkipped: boolean): void {
    // After a skipped command, takes a snapshot, so that new members never have to apply that command.
    if (isSkipped) this.#parts.snapshots.force();
    else if (run.index <= this.#startIndex) this.#context.records.reportIfUnrecorded(run, this.#context.onEvent);
  }
}
