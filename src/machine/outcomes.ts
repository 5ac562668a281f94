/**
 * Checks that the commands of the application's machines have the same outcomes on every replica, and at every replay
 * of the log. A replica hashes the outcome of each command: its result or the code of its failure, and everything that
 * it changes. Soon afterwards, the leader writes its own hashes into the log, in an entry called a record
 * (`server/divergence/outcome-check.ts`). A replica keeps its hashes until it applies that record, and then compares
 * them.
 *
 * A command is acknowledged only once it has a record. If a command has made the previous process hang or crash, it is
 * among the commands without a record. A starting node therefore reports each such command before it runs it again, and
 * an operator can skip it.
 */

import type { ByteReader } from "../platform/codec/bytes.ts";
import { ConclaveError, shorten } from "../platform/errors.ts";
import type { OutcomeHash, OutcomeRecord } from "../transport/protocol/entry.ts";
import type { Applied } from "../transport/protocol/outcome.ts";
import { packPieces } from "./pieces.ts";
import { hashValue } from "./typed/change-hash.ts";

/** The commands of one machine in one entry. */
export interface EntryOutcomes extends OutcomeHash {
  /** The names of the first few commands, for messages. Empty if the entry has created or converted the state. */
  readonly commands: readonly string[];
}

/** One run of a command. A log entry can have several runs, and `position` numbers them. */
export interface CommandRun {
  readonly machine: string;
  readonly command: string;
  readonly index: number;
  readonly position: number;
}

/** The decisions of an operator about the replay of the log. */
export interface ReplayOptions {
  /**
   * Lets a node start although replaying the log now gives other outcomes than before. Pass the index from the message
   * of `MACHINE_CHANGED`. The node then copies the state of the leader. If the node is the cluster's only member, it
   * continues with the new outcomes, and the acknowledged outcomes are lost. The option only takes effect if the first
   * difference is at or before this index.
   */
  readonly acceptReplay?: number | undefined;
  /**
   * Calls that hang or crash the process, named as in the log of a starting node, such as "bank.pay@1234.0". These
   * calls do not run, and fail with `MACHINE_FAILED`. Pass the same list to all nodes.
   */
  readonly skipCommands?: readonly string[] | undefined;
}

const MAX_NAMES = 3;
const MAX_TRIALS = 1_000;
const MAX_NAME_LENGTH = 100;

/** Returns the name of a run in `skipCommands`. */
export const idOfRun = ({ machine, command, index, position }: CommandRun): string =>
  `${machine}.${command}@${index}.${position}`;

export const isIdOfRun = (text: string): boolean => /^[\w-]+\..*@\d+\.\d+$/s.test(text);

/** Returns, for example, `command "pay" of machine "bank" at index 12`. */
const describeCommands = ({ machine, commands, index }: Omit<EntryOutcomes, "hash">): string => {
  const names = commands.map((name) => JSON.stringify(name)).join(" or ");
  return `${names === "" ? "the initial state or upgrade" : `command ${names}`} of machine "${machine}" at index ${index}`;
};

export class Outcomes {
  /** The entries up to this index count as a replay, because this process has not seen a leader commit them. */
  replayEnd = Number.POSITIVE_INFINITY;
  /** The highest log index that the node knew of when it began the replay. */
  lastLogIndex = 0;
  /** Called before each command. */
  onRun: (run: CommandRun, isSkipped: boolean) => void = () => {};
  /**
   * Called if a command has another outcome than in its trial, which is an extra run just before it that changes
   * nothing. Null if no trials are needed.
   */
  onTrialDiffers: ((run: CommandRun) => void) | null = null;
  /** The commands that have had a trial since `resetTrials`. */
  readonly #tried = new Set<string>();
  /** The session of the running command; 0 for a timer. */
  session = 0;
  options: ReplayOptions = {};
  /**
   * The calls that a later record (a `record-outcomes` entry) names as skipped. This node skips them too, without
   * `skipCommands`.
   */
  skippedByLeader: Pick<ReadonlySet<string>, "size" | "has"> = new Set();
  /** If true, a replay with other outcomes does not stop the node, because its state will be replaced or adopted. */
  isReplayAccepted = false;
  /** The skipped commands that no record covers yet. */
  #skipped: CommandRun[] = [];
  /** The outcomes that no record covers yet, in the order of the log. This is the only field that snapshots contain. */
  #pending: EntryOutcomes[] = [];
  /**
   * The index of the snapshot from which the state was restored. The outcomes up to this index come from the snapshot,
   * so another version of the program might have computed them.
   */
  #restoredIndex = 0;
  /**
   * For each session, the index of the latest entry in which one of its commands has run, until a record covers that
   * entry.
   */
  readonly #sessions = new Map<number, number>();

  /** The first entry whose outcomes have no record; Infinity if there is none. */
  get firstPendingIndex(): number {
    return this.#pending[0]?.index ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Whether replayed commands of this machine, by default of any machine, still wait for their record. Until then,
   * their outcomes might differ from the acknowledged outcomes.
   */
  isUnchecked(machine?: string): boolean {
    if (this.firstPendingIndex > this.replayEnd) return false;
    return this.#pending.some((one) => this.#isReplayed(one) && (machine === undefined || one.machine === machine));
  }

  /**
   * Whether a command of the session might have an outcome that no record covers yet. Answers to the session then have
   * to wait, because even a retry would return that outcome.
   */
  awaitsRecord(session: number): boolean {
    return this.firstPendingIndex <= this.#restoredIndex || this.#sessions.has(session);
  }

  /** Called before a command runs. Returns false if it has to fail instead. */
  begin(run: CommandRun): boolean {
    const { skipCommands } = this.options;
    const id = skipCommands === undefined && this.skippedByLeader.size === 0 ? "" : idOfRun(run);
    const isSkipped = skipCommands?.includes(id) === true || this.skippedByLeader.has(id);
    if (isSkipped) this.#skipped.push(run);
    this.onRun(run, isSkipped);
    return !isSkipped;
  }

  /**
   * Returns whether a command gets a trial (an extra run that changes nothing) now. The only member of a cluster has no
   * other node to compare with, so it runs each command twice now and then.
   */
  isTrialDue({ machine, command, index }: CommandRun): boolean {
    if (this.onTrialDiffers === null || index <= this.replayEnd || this.#tried.size >= MAX_TRIALS) return false;
    const { size } = this.#tried;
    return this.#tried.add(`${machine}.${command.slice(0, MAX_NAME_LENGTH)}`).size > size;
  }

  /** Lets each command have another trial. */
  resetTrials(): void {
    this.#tried.clear();
  }

  /** Adds the outcome of a command. */
  add({ machine, command, index }: CommandRun, hash: number): void {
    if (this.session !== 0) this.#sessions.set(this.session, index);
    const pending = this.#pending;
    let at = pending.length - 1;
    while (pending[at]?.index === index && pending[at]?.machine !== machine) at--;
    const before = pending[at]?.index === index ? pending[at] : undefined;
    const names = before?.commands ?? [];
    const name = shorten(command, MAX_NAME_LENGTH);
    const commands = name === "" || names.length === MAX_NAMES || names.includes(name) ? names : [...names, name];
    pending[before === undefined ? pending.length : at] = {
      index,
      machine,
      commands,
      hash: hashValue(hash, before?.hash) >>> 0,
    };
  }

  /**
   * Returns a record of the first `maxCount` pending outcomes, or a few more so that it does not end within an entry.
   */
  getRecord(maxCount: number): OutcomeRecord {
    const through = this.#pending[Math.min(maxCount, this.#pending.length) - 1]?.index ?? 0;
    const skipped = this.#skipped.filter(({ index }) => index <= through).map(idOfRun);
    return { type: "record-outcomes", through, skipped, hashes: this.#pending.slice(0, this.#countThrough(through)) };
  }

  /**
   * Applies the record at `index`. Returns the first outcomes that differ from it, if any do.
   *
   * @throws ConclaveError `MACHINE_CHANGED` if the differing outcomes come from a replay, and `acceptReplay` does not
   * cover them
   */
  compare(record: OutcomeRecord, index: number): Applied {
    const { through } = record;
    const differing = this.#findDiffering(record);
    const replayed = differing.find((one) => this.#isReplayed(one));
    if (replayed !== undefined && !this.isReplayAccepted) {
      if (replayed.index > (this.options.acceptReplay ?? 0)) throw this.#refuse(replayed, index);
      this.isReplayAccepted = true;
    }
    this.#pending.splice(0, this.#countThrough(through));
    this.#skipped = this.#skipped.filter((run) => run.index > through);
    for (const [session, lastIndex] of this.#sessions) if (lastIndex <= through) this.#sessions.delete(session);
    return { type: "outcomes-compared", differing: differing[0] ?? null };
  }

  /**
   * Like `compare`, but for a record that is not committed yet. It changes nothing, and never throws `MACHINE_CHANGED`,
   * which `compare` does later.
   */
  compareEarly(record: OutcomeRecord): EntryOutcomes | null {
    const [first] = this.#findDiffering(record);
    return first !== undefined && (this.isReplayAccepted || !this.#isReplayed(first)) ? first : null;
  }

  /** Returns the pending outcomes as they are now. Each piece starts with the tag. */
  snapshot(tag: number): Iterable<Uint8Array> {
    if (this.#pending.length === 0) return [];
    return packPieces(Uint8Array.of(tag), [...this.#pending], (piece, { index, machine, hash, commands }) => {
      piece.count(index).shortText(machine).u32(hash).u8(commands.length);
      for (const name of commands) piece.shortText(name);
    });
  }

  /** Continues from the state after entry `index`. */
  restore(index: number, pending: readonly EntryOutcomes[]): void {
    this.#pending = [...pending];
    this.#restoredIndex = index;
    this.#skipped = [];
    this.#sessions.clear();
  }

  #findDiffering({ through, hashes }: OutcomeRecord): EntryOutcomes[] {
    const own = this.#pending.slice(0, this.#countThrough(through));
    const recorded = new Map(hashes.map(({ index, machine, hash }) => [`${index} ${machine}`, hash]));
    return own.filter(({ index, machine, hash }) => (recorded.get(`${index} ${machine}`) ?? hash) !== hash);
  }

  #isReplayed({ index }: EntryOutcomes): boolean {
    return index > this.#restoredIndex && index <= this.replayEnd;
  }

  #countThrough(index: number): number {
    return this.#pending.findLastIndex((one) => one.index <= index) + 1;
  }

  #refuse(outcomes: EntryOutcomes, recordIndex: number): ConclaveError {
    const { machine, commands, index } = outcomes;
    const skipped = this.#skipped.find((run) => run.machine === machine && run.index === index);
    const remedy =
      skipped === undefined
        ? 'Its code has changed: start the previous code, and put the change into the next "version" of the machine; ' +
          "in development, you can delete the data instead. If the code is the same, the machine is not " +
          "deterministic: correct it, and start with the option " +
          `acceptReplay: ${Math.max(recordIndex, this.lastLogIndex)}. The node then copies the state of the leader. ` +
          "If it is the only member, acknowledged outcomes are lost."
        : `A leader has completed it, so it can't be skipped: remove "${idOfRun(skipped)}" from the option skipCommands.`;
    return new ConclaveError(
      "MACHINE_CHANGED",
      `The node does not start, because ${describeCommands(outcomes)} now has another outcome than the cluster has acknowledged. ${remedy}`,
      { details: { machine, commands, index } },
    );
  }
}

/** Reads a piece of `Outcomes.snapshot` after its tag. @throws RangeError if it is invalid */
export function readOutcomes(reader: ByteReader, into: EntryOutcomes[]): void {
  while (reader.remaining > 0) {
    const head = { index: reader.count(), machine: reader.knownText(), hash: reader.u32() };
    into.push({ ...head, commands: Array.from({ length: reader.u8() }, () => reader.knownText()) });
  }
}

/** The texts of events, for logs and warnings. */
export const describeOtherOutcomes = (outcomes: Omit<EntryOutcomes, "hash">): string =>
  `OUTCOMES DIFFER: ${describeCommands(outcomes)} had another outcome on this node than on the leader. The machine is ` +
  'not deterministic, or the nodes have different code for one "version". This node copies the state of the leader.';

export const describeNondeterministic = ({ machine, command, index }: Omit<CommandRun, "position">): string =>
  `NOT DETERMINISTIC: ${describeCommands({ machine, commands: [command], index })} had two different outcomes for the ` +
  "same state. It must use only its state, its arguments and its context. Otherwise the next start can fail with MACHINE_CHANGED.";

export const describeAdoption = ({ index, from }: { readonly index: number; readonly from: string }): string =>
  `An operator has chosen the state of ${from} at index ${index}. Acknowledged outcomes that differ from it are lost.`;

export const describeResumed = (run: Omit<CommandRun, "position"> & { readonly id: string }): string =>
  `Running ${describeCommands({ ...run, commands: [shorten(run.command, MAX_NAME_LENGTH)] })}, which may not have ended ` +
  "before the restart. If this is the last such line before the process hangs or dies, correct the command, or start " +
  `all nodes with the option skipCommands: [${JSON.stringify(shorten(run.id, 3 * MAX_NAME_LENGTH))}].`;
