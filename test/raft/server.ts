/**
 * A server for tests: the Raft core with a simulated clock, disk and state machine. It carries out effects like the
 * real driver: writes complete in order, and messages that depend on a write wait for it.
 */

import * as assert from "uvu/assert";
import {
  type ChangeOutcome,
  type Configuration,
  type ConfigurationChange,
  type ConfigurationEntry,
  createConfiguration,
  createRaft,
  decodeConfiguration,
  type Effects,
  type Entry,
  EntryKind,
  entryBytes,
  getConfigurationAt,
  getSnapshotsToKeep,
  type HardState,
  Log,
  logIndex,
  type Message,
  type NodeId,
  type OutgoingMessage,
  type Persist,
  type Position,
  type ProposalOutcome,
  type Raft,
  type RaftConfig,
  type RaftEvent,
  type RaftInput,
  type ReadOutcome,
  type Snapshot,
  type SnapshotSource,
  step,
  term,
} from "../../src/raft/index.ts";
import { entriesOf, requestVoteResponse, textOf } from "./messages.ts";

export interface ServerClock {
  nowMs: number;
}

/** The contents of a disk before the test starts. */
export interface InitialDisk {
  /** The terms of the entries in the log. */
  readonly log?: readonly number[];
  /** The default is the term of the last entry. */
  readonly term?: number;
  readonly votedFor?: NodeId | null;
  readonly commitIndex?: number;
}

export type RaftSettings = Partial<Omit<RaftConfig, "id" | "incarnation">>;

export const DEFAULTS = {
  heartbeatMs: 20,
  electionTimeoutMinMs: 100,
  electionTimeoutMaxMs: 200,
  earlyElectionDelayMaxMs: 10,
  maxAppendBytes: 1000,
  maxAppendsInFlight: 4,
  maxAppendBytesInFlight: 4000,
  maxLogCacheBytes: 1_000_000,
  maxClockDrift: null,
} as const satisfies RaftSettings;

/** The snapshot of a server that has yet to join the cluster. */
export const EMPTY_SNAPSHOT: Snapshot = { index: logIndex(0), term: term(0), configuration: { members: [] } };

export const urlOf = (id: NodeId): string => `ws://${id}`;

/** A write in flight, and the messages that wait for it. */
interface Write {
  readonly persist: Persist;
  readonly messages: OutgoingMessage[];
}

/** Called after each step of the core, before its effects are carried out. */
export type StepListener = (server: Server, events: readonly RaftInput[], effects: Effects) => void;

/** A loop with more steps is considered endless. */
export const MAX_STEPS = 10_000;

export interface ServerOptions {
  readonly id: NodeId;
  /** The initial members. Empty for a server that joins later. */
  readonly voters: readonly NodeId[];
  readonly clock: ServerClock;
  readonly initialDisk?: InitialDisk;
  readonly settings?: RaftSettings;
  readonly seed?: number;
  /** See `RaftConfig.incarnation`. */
  readonly incarnation?: string;
  /** The speed of the server's clock, relative to that of the test. */
  readonly clockRate?: number;
  /** See `Raft.isAdmitted`. The default is true. */
  readonly isAdmitted?: boolean;
  readonly onStep?: StepListener;
}

export class Server {
  readonly id: NodeId;
  readonly config: RaftConfig;
  readonly clock: ServerClock;
  readonly clockRate: number;
  /** The initial members. */
  readonly voters: readonly NodeId[];
  /** The durable state. `entries` follow `base`; the last snapshot is the newest. */
  readonly disk: { hardState: HardState; snapshots: Snapshot[]; base: Position; entries: Entry[] };
  isAdmitted: boolean;
  /** If true, writes become durable only with `fsync()`. */
  isDiskSlow = false;
  /** If true, log reads complete only with `finishLogRead()`. */
  isLogReadSlow = false;
  /** If true, entries are applied only with `apply()`. */
  isMachineSlow = false;
  /** Writes in flight, oldest first. */
  writes: Write[] = [];
  /** The results of pending log reads, with the entries that were on disk when they were requested. */
  pendingLogReads: Extract<RaftInput, { type: "log-read" }>[] = [];
  outgoing: OutgoingMessage[] = [];
  /** The entries that the state machine has applied since the last start. */
  applied: Entry[] = [];
  appliedIndex = 0;
  events: RaftEvent[] = [];
  proposals: ProposalOutcome[] = [];
  changes: ChangeOutcome[] = [];
  reads: ReadOutcome[] = [];
  /** The snapshot that the core needs, until it is fetched. */
  snapshotToFetch: SnapshotSource | null = null;
  /** The snapshot from which the state machine was last restored. */
  restoredFrom: Snapshot | null = null;
  /** On the clock of the test. */
  deadlineMs = 0;
  #raft: Raft | null = null;
  #nextInputs: RaftInput[] = [];
  #seed: number;
  readonly #onStep: StepListener;

  constructor(making: ServerOptions) {
    const { id, voters, clock, initialDisk = {}, settings = {}, seed = 1, incarnation = `${id}-disk` } = making;
    const { log = [] } = initialDisk;
    this.id = id;
    this.clock = clock;
    this.clockRate = making.clockRate ?? 1;
    this.voters = voters;
    this.isAdmitted = making.isAdmitted ?? true;
    this.config = { ...DEFAULTS, ...settings, id, incarnation };
    const configuration = createConfiguration(voters.map((voter) => ({ id: voter, url: urlOf(voter) })));
    this.disk = {
      hardState: {
        term: term(initialDisk.term ?? log.at(-1) ?? 0),
        votedFor: initialDisk.votedFor ?? null,
        commitIndex: logIndex(initialDisk.commitIndex ?? 0),
      },
      snapshots: [{ ...EMPTY_SNAPSHOT, configuration }],
      base: EMPTY_SNAPSHOT,
      entries: entriesOf(log),
    };
    this.#seed = seed;
    this.#onStep = making.onStep ?? (() => {});
    this.start();
  }

  get isRunning(): boolean {
    return this.#raft !== null;
  }

  get raft(): Raft {
    if (this.#raft === null) throw new Error(`${this.id} has crashed`);
    return this.#raft;
  }

  get role(): string {
    return this.raft.role.name;
  }

  /** The terms of the entries in the log. */
  get terms(): number[] {
    const { log } = this.raft;
    const { index } = log.base;
    return Array.from({ length: log.lastIndex - index }, (_, i) => log.termAt(logIndex(index + i + 1)) ?? -1);
  }

  get durableTerms(): number[] {
    return this.durable.entries.map((entry) => entry.term);
  }

  /** The newest snapshot on the disk. */
  get snapshot(): Snapshot {
    return this.disk.snapshots.at(-1) ?? EMPTY_SNAPSHOT;
  }

  /** The log after a restart: empty if the log on disk ends before the newest snapshot or conflicts with it. */
  get durable(): { readonly base: Position; readonly entries: readonly Entry[] } {
    const { snapshot } = this;
    const { base, entries } = this.disk;
    const found = snapshot.index === base.index ? base.term : entries[snapshot.index - base.index - 1]?.term;
    return found === snapshot.term ? { base, entries } : { base: positionOf(snapshot), entries: [] };
  }

  /** Returns an entry from memory, or from disk if it is no longer in memory. */
  entryAt(index: number): Entry {
    const cached = this.raft.log.slice(logIndex(index), 0, logIndex(index))?.[0];
    const entry = cached ?? this.disk.entries[index - this.disk.base.index - 1];
    if (entry === undefined) throw new Error(`${this.id} has no entry ${index}`);
    return entry;
  }

  start(): void {
    const { snapshot, durable } = this;
    const { hardState } = this.disk;
    this.disk.base = durable.base;
    this.disk.entries = [...durable.entries];
    const log = new Log(positionOf(durable.base));
    for (const entry of durable.entries) log.append(entry);
    const configurations = configurationsIn(durable.entries).filter(({ index }) => index > snapshot.index);
    // Spreads the seeds, since consecutive ones give similar random numbers.
    const seed = Math.imul(this.#seed++, 0x9e3779b1);
    const { isAdmitted } = this;
    const recovered = { hardState, snapshot, log, configurations, isAdmitted, needsReset: false };
    this.#raft = createRaft(this.config, recovered, this.#nowMs(), seed);
    this.applied = [];
    this.appliedIndex = snapshot.index;
    this.restoredFrom = null;
    this.snapshotToFetch = null;
    this.step({ type: "tick" });
  }

  /** The time of this server's own clock. */
  #nowMs(): number {
    return this.clock.nowMs * this.clockRate;
  }

  /** Stops the process. Loses all that is not durable, and all messages that are not sent. */
  crash(): void {
    this.#raft = null;
    this.writes = [];
    this.pendingLogReads = [];
    this.outgoing = [];
  }

  restart(): void {
    if (this.isRunning) this.crash();
    this.start();
  }

  /** Passes inputs to the core, and those that result from its effects. Returns the messages that were sent. */
  step(...inputs: readonly RaftInput[]): OutgoingMessage[] {
    const sentBefore = this.outgoing.length;
    let batch: readonly RaftInput[] = inputs;
    for (let steps = 0; batch.length > 0; steps++) {
      assert.ok(steps < MAX_STEPS, `${this.id} never stops`);
      const { term, commitIndex } = this.raft;
      this.#nextInputs = [];
      const effects = step(this.raft, batch, this.#nowMs());
      assert.ok(this.raft.term >= term, "the term never decreases");
      assert.ok(effects.commitIndex >= commitIndex, "the commit index never decreases");
      assert.ok(effects.commitIndex <= this.raft.log.lastIndex, "the commit index is not past the end of the log");
      this.#onStep(this, batch, effects);
      this.#carryOut(effects);
      if (!this.isDiskSlow) this.#finishWrites(this.writes.length);
      batch = this.#nextInputs;
    }
    return this.outgoing.slice(sentBefore);
  }

  receive(from: NodeId, ...messages: readonly Message[]): OutgoingMessage[] {
    return this.step(...messages.map((message): RaftInput => ({ type: "message", from, message })));
  }

  tick(): OutgoingMessage[] {
    return this.step({ type: "tick" });
  }

  /** Moves the clock to this server's next deadline. */
  waitForDeadline(): OutgoingMessage[] {
    this.clock.nowMs = Math.max(this.clock.nowMs, this.deadlineMs);
    return this.tick();
  }

  propose(text: string, ticket = 0): OutgoingMessage[] {
    return this.step({ type: "propose", ticket, data: new TextEncoder().encode(text) });
  }

  read(ticket: number, canUseLease = false): OutgoingMessage[] {
    return this.step({ type: "read", ticket, canUseLease });
  }

  change(...changes: readonly ConfigurationChange[]): OutgoingMessage[] {
    return this.step({ type: "change", ticket: 0, changes });
  }

  /** Takes a snapshot of the applied entries, without compacting the log. */
  takeSnapshot(): OutgoingMessage[] {
    const index = logIndex(this.appliedIndex);
    if (index <= this.snapshot.index) return [];
    const snapshot = { index, term: this.#termAt(index), configuration: getConfigurationAt(this.raft, index) };
    this.disk.snapshots.push(snapshot);
    return this.step({ type: "snapshot-taken", snapshot });
  }

  /** Compacts the log up to an index, by default that of the newest snapshot. */
  compact(through: number = this.snapshot.index): OutgoingMessage[] {
    const index = logIndex(through);
    if (index <= this.disk.base.index) return this.step({ type: "compact", index });
    const base = { index, term: this.#termAt(index) };
    const sent = this.step({ type: "compact", index });
    this.disk.entries = this.disk.entries.filter((entry) => entry.index > index);
    this.disk.base = base;
    return sent;
  }

  /** A snapshot from another server is durable. */
  finishSnapshotFetch(snapshot: Snapshot): OutgoingMessage[] {
    this.snapshotToFetch = null;
    if (snapshot.index > this.snapshot.index) this.disk.snapshots.push(snapshot);
    return this.step({ type: "snapshot-fetched", snapshot });
  }

  /** Applies all committed entries. */
  apply(): OutgoingMessage[] {
    return this.#applyThrough(this.raft.commitIndex) ? this.step(...this.#nextInputs.splice(0)) : [];
  }

  #applyThrough(commitIndex: number): boolean {
    if (commitIndex <= this.appliedIndex) return false;
    while (this.appliedIndex < commitIndex) this.applied.push(this.entryAt(++this.appliedIndex));
    this.#nextInputs.push({ type: "applied", index: logIndex(commitIndex) });
    return true;
  }

  #termAt(index: number): Snapshot["term"] {
    const found = this.raft.log.termAt(logIndex(index)) ?? this.disk.entries[index - this.disk.base.index - 1]?.term;
    if (found === undefined) throw new Error(`${this.id} has no entry ${index}`);
    return found;
  }

  /** Completes the oldest writes, by default all. Returns the messages that waited for them. */
  fsync(count = this.writes.length): OutgoingMessage[] {
    const sentBefore = this.outgoing.length;
    this.#nextInputs = [];
    this.#finishWrites(count);
    if (this.#nextInputs.length > 0) this.step(...this.#nextInputs);
    return this.outgoing.slice(sentBefore);
  }

  finishLogRead(): OutgoingMessage[] {
    const input = this.pendingLogReads.shift();
    return input === undefined ? [] : this.step(input);
  }

  #carryOut(effects: Effects): void {
    const { persist, messages, messagesAfterPersist, commitIndex, logReads } = effects;
    this.events.push(...effects.events);
    this.proposals.push(...effects.proposals);
    this.changes.push(...effects.changes);
    this.reads.push(...effects.reads);
    this.snapshotToFetch = effects.snapshotToFetch ?? this.snapshotToFetch;
    if (effects.snapshotToRestore !== null) {
      this.restoredFrom = effects.snapshotToRestore;
      this.appliedIndex = effects.snapshotToRestore.index;
      this.#nextInputs.push({ type: "applied", index: effects.snapshotToRestore.index });
    }
    // The division may round down, and the deadline would then not be reached.
    this.deadlineMs = this.clockRate === 1 ? effects.deadlineMs : effects.deadlineMs / this.clockRate + 1e-6;
    for (const outgoing of messages) this.#send(outgoing);
    if (persist !== null) this.writes.push({ persist, messages: [] });
    const lastWrite = this.writes.at(-1);
    if (lastWrite === undefined) for (const outgoing of messagesAfterPersist) this.#send(outgoing);
    else lastWrite.messages.push(...messagesAfterPersist);
    for (const { to, from, through, maxBytes } of logReads) {
      let bytes = 0;
      const base = this.disk.base.index;
      const entries = this.disk.entries.slice(from - base - 1, through - base).filter((entry, i) => {
        bytes += entryBytes(entry);
        return i === 0 || bytes <= maxBytes;
      });
      (this.isLogReadSlow ? this.pendingLogReads : this.#nextInputs).push({ type: "log-read", to, entries });
    }
    if (!this.isMachineSlow) this.#applyThrough(commitIndex);
    const kept = getSnapshotsToKeep(this.raft);
    this.disk.snapshots = this.disk.snapshots.filter(({ index }) => kept.includes(index));
  }

  #finishWrites(count: number): void {
    for (const { persist, messages } of this.writes.splice(0, count)) {
      const { reset, hardState } = persist;
      if (reset !== null) {
        this.disk.entries = [];
        this.disk.base = reset;
      }
      const base = this.disk.base.index;
      // The log may have been compacted since the write started.
      const entries = persist.entries.filter((entry) => entry.index > base);
      const from = entries[0]?.index;
      if (from !== undefined) {
        assert.ok(from <= base + this.disk.entries.length + 1, "the log on disk has no gap");
        this.disk.entries = [...this.disk.entries.slice(0, from - base - 1), ...entries];
      }
      if (hardState !== null) this.disk.hardState = hardState;
      this.#nextInputs.push({ type: "persisted", seq: persist.seq });
      for (const outgoing of messages) this.#send(outgoing);
    }
  }

  #send(outgoing: OutgoingMessage): void {
    if (outgoing.to !== this.id) this.outgoing.push(outgoing);
    else this.#nextInputs.push({ type: "message", from: this.id, message: outgoing.message });
  }
}

const positionOf = ({ index, term }: Position): Position => ({ index, term });

const configurationsIn = (entries: readonly Entry[]): ConfigurationEntry[] =>
  entries
    .filter(({ kind }) => kind === EntryKind.configuration)
    .map(({ index, data }) => ({ index, configuration: decodeConfiguration(data) }));

/** Returns the configuration after a restart. */
export function getDurableConfiguration({ snapshot, durable }: Server): Configuration {
  const behind = configurationsIn(durable.entries).filter(({ index }) => index > snapshot.index);
  return behind.at(-1)?.configuration ?? snapshot.configuration;
}

/** Returns server "a" of a cluster with "b" and "c". The test sends the messages of the other two. */
export function serverA(
  initialDisk: InitialDisk = {},
  settings: RaftSettings = {},
  voters: readonly NodeId[] = ["a", "b", "c"],
) {
  const server = new Server({ id: "a", voters, clock: { nowMs: 0 }, initialDisk, settings });
  for (const peer of voters) if (peer !== "a") server.step({ type: "link-up", peer });
  return server;
}

/** Lets the election timeout elapse and all peers vote for the server. Returns its first AppendEntries. */
export function makeLeader(server: Server): OutgoingMessage[] {
  const peers = server.voters.filter((id) => id !== server.id);
  server.clock.nowMs += server.config.electionTimeoutMaxMs;
  server.tick();
  for (const peer of peers) server.receive(peer, requestVoteResponse({ term: server.raft.term + 1, isPreVote: true }));
  const sent = peers.flatMap((peer) => server.receive(peer, requestVoteResponse({ term: server.raft.term })));
  assert.is(server.role, "leader");
  return sent;
}

/** Returns the commands that the state machine has applied. */
export const commandsOf = (server: Server): string[] =>
  server.applied.filter(({ kind }) => kind === EntryKind.command).map(textOf);
