/**
 * The node's part in checking the outcomes of users' commands, see `machine/outcomes.ts`. The leader records its outcomes in
 * the log, one record at a time, and answers a command only when its record is committed. So the log has every outcome
 * that was acknowledged. After a crash, the next leader records its own outcomes for the commands that were not.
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

/** The time in which a leader usually writes the record of a command. */
const RECORD_MS = 40;
/** More than a hash needs in a record, with the longest name of a machine. */
const HASH_BYTES = 256;
const FINISH_POLL_MS = 2;
/** On a single node, each command has at most one trial in this time. */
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
  /** The end of the log at the start. The last process may have run the commands up to it. */
  readonly #startIndex: number;
  /** Until when a member delays its replay, see `#resumeReplay`; null once that runs. */
  #pausedUntilMs: number | null = null;
  #leaderCommit = Number.POSITIVE_INFINITY;
  /** The entries whose answers wait for their record, in the order of the log. */
  readonly #held: AppliedEntry[] = [];
  #isProposed = false;

  constructor(context: NodeContext, parts: Parts) {
    const { clock, raft, replica, state, requestAdvance } = context;
    this.#context = context;
    this.#parts = parts;
    this.#hasOutcomes = replica.hasOutcomes;
    this.#alarm = new Alarm(context.timers, requestAdvance);
    this.#startIndex = raft.log.lastIndex;
    // A copy from the leader gives nothing up. So the index, which traffic would outdate, limits only the only member.
    const canCopy = replica.outcomes.options.acceptReplay !== undefined && !isAlone(raft);
    replica.outcomes.isReplayAccepted = canCopy || state.divergedAt !== null;
    replica.outcomes.onRun = (run, isSkipped) => this.#handleRun(run, isSkipped);
    const mayRerun = this.#hasOutcomes && raft.log.lastIndex > replica.appliedIndex;
    if (!mayRerun || getConfiguration(raft).members.length <= 1) return;
    this.#pausedUntilMs = clock.nowMs() + raft.config.electionTimeoutMinMs;
    parts.applier.pause();
  }

  /** Whether outcomes wait for their record, or the replay waits. */
  get hasWork(): boolean {
    return this.#pausedUntilMs !== null || Number.isFinite(this.#context.replica.outcomes.firstPendingIndex);
  }

  /** The replay ends with what the first leader has committed. A snapshot does not tell how much that is. */
  handleMessage(message: Message): void {
    const { raft, replica } = this.#context;
    if (message.type !== "append-entries" || message.term < raft.term || Number.isFinite(this.#leaderCommit)) return;
    const { outcomes } = replica;
    this.#leaderCommit = message.leaderCommit;
    outcomes.lastLogIndex = Math.max(this.#startIndex, message.leaderCommit);
    outcomes.replayEnd = Math.min(outcomes.replayEnd, outcomes.lastLogIndex);
    this.#context.requestAdvance();
  }

  /** These entries are appended to the log. */
  handleEntries(entries: readonly Entry[]): void {
    for (const entry of entries) this.#context.records.add(entry);
  }

  /** Answers the proposal of an entry, now or after its record. */
  handleApplied(appliedEntry: AppliedEntry): void {
    const { entry, applied, workMs } = appliedEntry;
    const isHeld = applied?.type === "outcomes" && applied.awaitsRecord && this.#context.raft.role.name === "leader";
    if (isHeld) this.#held.push(appliedEntry);
    else this.#parts.proposals.handleApplied(entry, applied, workMs);
    if (applied?.type === "outcomes-compared" && applied.differing !== null) this.#handleDifference(applied.differing);
    else if (this.#held.length > 0) this.#answerHeld();
  }

  /** Called at every maintenance, which precedes the entries that its turn applies. */
  maintain(): void {
    const { raft, replica } = this.#context;
    const { outcomes } = replica;
    if (raft.role.name === "leader") outcomes.replayEnd = Math.min(outcomes.replayEnd, raft.role.noopIndex);
    else if (this.#held.length > 0) this.#held.length = 0; // Their proposals have failed.
    if (this.#hasOutcomes) this.#prepareTrials();
  }

  /** Called after entries were applied, if there is work. */
  run(): void {
    if (this.#pausedUntilMs !== null) this.#resumeReplay(this.#pausedUntilMs);
    this.#compareEarly();
    this.#propose();
  }

  /**
   * Waits until the commands in the log of a leader that stops have a record, but at most for an election timeout. Its
   * next start would report them as endless.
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

  /** Records of earlier leaders have to be applied first. */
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
   * A follower does not wait until the newest record is committed. If the leader failed first, this node could be elected
   * before it finds its difference. Its log would then be longer than that of the only node with the right state.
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
    for (const { entry, applied, workMs } of this.#held.splice(0, count)) {
      this.#parts.proposals.handleApplied(entry, applied, workMs);
    }
  }

  /** A leader has the records of the last commands in this log, unless all nodes have stopped. They need no report then. */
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
    // New members then do not come across the command.
    if (isSkipped) this.#parts.snapshots.force();
    else if (run.index <= this.#startIndex) this.#context.records.reportIfUnrecorded(run, this.#context.onEvent);
  }
}
