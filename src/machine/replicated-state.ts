/**
 * `ReplicatedState` applies committed log entries to the state machine. It also holds the client sessions (thesis,
 * 6.3), so that a retried command takes effect only once, and the commands of one client take effect in order. It
 * depends only on the log, so all nodes have the same state.
 */

import { isSameText } from "../base/codec/bytes.ts";
import type { Hole, PayloadHandle, SnapshotPiece } from "../base/codec/payload.ts";
import type { Metric } from "../base/codec/prometheus.ts";
import type { Limits } from "../base/limits.ts";
import { UNRESTRICTED } from "../security/rights.ts";
import { CLUSTER_VERSIONS } from "../transport/link/hello.ts";
import { type CommandBatch, decodeEntryData, type EntryData, processOf, timesOf } from "../transport/protocol/entry.ts";
import { callsAmong } from "../transport/protocol/leases.ts";
import type { Applied, Outcome } from "../transport/protocol/outcome.ts";
import { AGING_PERIOD_MS } from "./change-feed.ts";
import { ClientSessions } from "./client-sessions.ts";
import { advanceTime, type ClusterTime } from "./cluster-time.ts";
import { type ClusterVersion, checkClusterVersion, FIRST_VERSION } from "./cluster-version.ts";
import { type ApplyTracer, CommandRunner } from "./command-runner.ts";
import { Deadlines } from "./deadlines.ts";
import { FailureReports, type OnMachineFailure } from "./failure-reports.ts";
import { LeaseTable } from "./leases.ts";
import type { ChangeListener, RawMachine, SoftStates, Topic } from "./machine.ts";
import { customMachineMissing } from "./machines.ts";
import { type Quota, StateQuota } from "./quota.ts";
import { REVOCATION_TIMER, RevocationList } from "./revocation-list.ts";
import { readHead, readMachine, snapshotPieces, Tag, withoutHandles } from "./state-snapshot.ts";
import type { MachineWarning } from "./warnings.ts";

/** The replicated state after the entry at `index`. */
export interface StateSnapshot {
  readonly index: number;
  /** Can be iterated once. */
  readonly pieces: IterableIterator<SnapshotPiece>;
}

/** The id of the single timer that expires old entries of all histories. No machine has this name. */
const HISTORY_TIMER = "#history:";

export class ReplicatedState {
  /** The time of day of the most recent backup that was recorded or restored; 0 if there was none. */
  lastBackupMs = 0;
  /** Only a test cluster sets this. It can change the time of an entry, before the entry is applied. */
  adjustTime: ((deadlines: Deadlines, last: ClusterTime) => void) | null = null;
  readonly #machine: RawMachine;
  readonly #failures: FailureReports;
  readonly #runner: CommandRunner;
  #version = FIRST_VERSION;
  #sessions = new ClientSessions();
  readonly #quota = new StateQuota({
    version: () => this.#version.active,
    usedBytes: () => this.stateBytes,
    payloadBytes: () => this.#usedPayloadBytes,
    evictableBytes: (kind) => this.#machine.evictableBytes(kind),
    evictablePayloadBytes: () => this.evictablePayloadBytes,
    timers: () => this.#deadlines.sizes,
    attachments: () => this.#leases.sizes,
  });
  #appliedIndex = 0;
  #deadlines = new Deadlines();
  #leases = new LeaseTable(this.#deadlines);
  #revocations = new RevocationList(this.#deadlines);
  #isNew = true;
  #isRestoring = false;
  #onChange: ChangeListener = () => {};

  constructor(machine: RawMachine, onFailure: OnMachineFailure = () => {}) {
    this.#machine = machine;
    this.#failures = new FailureReports(onFailure, () => this.time.elapsedMs);
    this.#runner = new CommandRunner(machine, this.#quota, this.#failures);
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  /** The time at the last applied entry. */
  get time(): ClusterTime {
    return this.#deadlines.time;
  }

  /** The warnings of the last applied entry. */
  get warnings(): readonly MachineWarning[] {
    return this.#runner.warnings;
  }

  /** The number of errors that the machine has thrown while this process applied entries. */
  get failureCount(): number {
    return this.#failures.count;
  }

  get deadlines(): Pick<
    Deadlines,
    "time" | "size" | "needsUptime" | "firstDueInMs" | "dueInMs" | "findFirst" | "list"
  > {
    return this.#deadlines;
  }

  get leases(): Pick<LeaseTable, "size" | "ttlMsOf"> {
    return this.#leases;
  }

  /**
   * Makes the replicated state publish the tracing event `conclave.apply` for traced commands. By default, it publishes
   * nothing.
   */
  setTracer(tracer: ApplyTracer): void {
    this.#runner.tracer = tracer;
  }

  /** Replaces the listener that the constructor got. */
  onFailure(listener: OnMachineFailure): void {
    this.#failures.onFailure = listener;
  }

  /** Passes the soft states of this node to all later commands and queries. */
  setSoftStates(softStates: SoftStates): void {
    this.#runner.softStates = softStates;
  }

  /** Sets the listener that is notified of every change. */
  onChange(listener: ChangeListener): void {
    this.#onChange = listener;
    this.#machine.onChange(listener);
  }

  /** `missing` if this node lacks the option `machine`. See `CustomMachine`. */
  get customMachine(): "missing" | "inactive" | "active" {
    const { custom } = this.#machine;
    if (custom === undefined) return "missing";
    return custom.isActive ? "active" : "inactive";
  }

  /** The metrics of the machine's state. */
  get metrics(): readonly Metric[] {
    return this.#machine.metrics();
  }

  /** See `RawMachine.getTables`. */
  getTables(machine: string): unknown {
    return this.#machine.getTables?.(machine);
  }

  get version(): ClusterVersion {
    return this.#version;
  }

  /** True until a snapshot is restored, or an entry other than a tick is applied. */
  get isNew(): boolean {
    return this.#isNew;
  }

  /** The highest cluster version that this node supports. */
  get highestVersion(): number {
    return this.#machine.highestVersion ?? CLUSTER_VERSIONS.highest;
  }

  get revocations(): Pick<RevocationList, "size" | "has" | "after"> {
    return this.#revocations;
  }

  /** The estimated memory of the whole state. */
  get totalBytes(): number {
    const clientBytes = this.#sessions.bytes + this.#leases.bytes + this.#revocations.bytes;
    return this.#machine.bytes + clientBytes + this.#deadlines.sizes.bytes;
  }

  /** The part of `totalBytes` that counts toward the quota, which is all but the evictable data. */
  get stateBytes(): number {
    return this.totalBytes - this.#machine.evictableBytes();
  }

  get quota(): Quota {
    return this.#quota;
  }

  /** The limit of `stateBytes`. Infinity until a leader has set it. */
  get quotaBytes(): number {
    return this.#quota.bytes;
  }

  /** The size of the payloads in the state, whether they are in files yet or not. */
  get payloadBytes(): number {
    return this.#machine.payloadBytes;
  }

  /** The part of `payloadBytes` that belongs to failed jobs that can be evicted. */
  get evictablePayloadBytes(): number {
    return this.#machine.evictablePayloadBytes;
  }

  /** See `CommandRunner.addedPayloadBytes`. */
  get addedPayloadBytes(): number {
    return this.#runner.addedPayloadBytes;
  }

  /** Estimates the state's size on a disk, without evictable data: its payloads, and the rest as a snapshot. */
  get diskBytes(): number {
    return this.stateBytes + this.#usedPayloadBytes;
  }

  get #usedPayloadBytes(): number {
    return this.payloadBytes - this.evictablePayloadBytes;
  }

  /** The limit of `diskBytes`. */
  get diskQuotaBytes(): number {
    return this.#quota.disk.bytes;
  }

  get sessionCount(): number {
    return this.#sessions.size;
  }

  /** Returns the open sessions, with the number of the next command of each. */
  *sessions(): Iterable<{ readonly id: number; readonly next: number }> {
    for (const [id, { next }] of this.#sessions.entries()) yield { id, next };
  }

  hasSession(id: number): boolean {
    return this.#sessions.get(id) !== undefined;
  }

  /**
   * False if the session has ended, or belongs to another client. True for an id above the applied index, because the
   * entry that opens that session might not be applied yet.
   */
  canUseSession(id: number, secret = ""): boolean {
    const session = this.#sessions.get(id);
    return session === undefined ? id > this.#appliedIndex : isSameText(session.secret, secret);
  }

  /**
   * Applies the entry at `index`, which must be the one after `appliedIndex`.
   *
   * @param data null for an entry of Raft itself, such as a configuration
   * @param term the term of the entry
   * @throws ConclaveError `DATA_TOO_NEW`, `MACHINE_MISSING` if the entry activates code that this node lacks;
   * `MACHINE_FAILED` if the state can't be converted to a new version
   */
  apply(index: number, data: Uint8Array | null, term = 1): Applied | null {
    this.#checkUsable();
    if (index !== this.#appliedIndex + 1) {
      throw new RangeError(`can't apply entry ${index} after entry ${this.#appliedIndex}`);
    }
    this.#appliedIndex = index;
    this.#runner.warnings.length = 0;
    if (data === null) return null;
    const decoded = this.#decode(index, data);
    const times = timesOf(data);
    if (decoded === null || times === null) return null;
    this.#deadlines.sender = decoded.type === "commands" ? processOf(decoded.secret ?? "") : "";
    const tick = decoded.type === "tick" ? decoded : null;
    const last = this.time;
    this.#deadlines.time = advanceTime(last, term, times, tick?.readings ?? [], tick?.downtime);
    this.adjustTime?.(this.#deadlines, last);
    this.#runner.beginEntry(index, this.#version.active, this.#deadlines, this.#leases, this.#revocations);
    this.#leases.beginEntry(index, this.#quota.bytes);
    const { quotaBytes, diskQuotaBytes } = this;
    const applied = this.#applyData(index, decoded, times.timeMs);
    if (tick === null) this.#isNew = false;
    this.#quota.keepFailures(quotaBytes, diskQuotaBytes, this.time.elapsedMs);
    this.#runner.trim();
    // Without a history there is no timer, so a cluster that has nothing to forget writes nothing.
    if (!this.#deadlines.has("timer", HISTORY_TIMER) && this.#machine.hasHistory) {
      this.#deadlines.set("timer", HISTORY_TIMER, AGING_PERIOD_MS);
    }
    return applied;
  }

  #applyData(index: number, decoded: EntryData, timeMs: number): Applied | null {
    switch (decoded.type) {
      case "commands":
        return this.#applyBatch(decoded);
      case "open-session":
        this.#sessions.open(index, decoded.secret ?? "", decoded.principal ?? UNRESTRICTED);
        return { type: "session-opened", session: index };
      case "expire-sessions": {
        const idle = decoded.sessions.filter(({ id, next }) => this.#sessions.get(id)?.next === next);
        for (const { id } of idle) this.#sessions.end(id);
        return { type: "sessions-expired", count: idle.length };
      }
      case "tick":
        if (decoded.renewsAllLeases) this.#leases.renewAll();
        return this.#fireDue();
      case "end-processes": {
        const processes = new Set(decoded.ids);
        this.#sessions.endProcesses(processes);
        this.#deadlines.endProcesses(processes);
        return this.#fireDue();
      }
      case "renew-leases":
        for (const id of decoded.ids) this.#leases.renew(id);
        return { type: "leases-renewed" };
      case "support-version":
        this.#version = { ...this.#version, supported: decoded.version, supportedSinceMs: timeMs };
        return { type: "version-supported" };
      case "activate-version":
        return this.#activate(decoded.version);
      case "activate-machine":
        if (this.#machine.custom === undefined) throw customMachineMissing();
        this.#machine.custom.isActive = true;
        return { type: "machine-activated" };
      case "set-quota":
        return { type: "quota-set", hasChanged: this.#quota.set(decoded) };
      case "set-disk-quota":
        this.#quota.setDisk(decoded);
        return { type: "disk-quota-set" };
      case "revoke-secret": {
        const revocation = { id: decoded.id, expiresAt: decoded.expiresAt, index };
        this.#revocations.add(revocation);
        this.#sessions.endAllOf(decoded.id);
        return { type: "secret-revoked", revocation, isComplete: this.#leases.endAllOf(decoded.id, this.#runner.fire) };
      }
      case "record-backup":
        this.lastBackupMs = timeMs;
        return { type: "backup-recorded" };
      case "compare":
        return { type: "comparing" };
    }
  }

  #activate(version: number): Applied | null {
    checkClusterVersion(version, this.highestVersion);
    if (version <= this.#version.active) return null;
    for (let next = this.#version.active + 1; next <= version; next++) this.#runner.upgrade(next);
    this.#version = { ...this.#version, active: version, supported: version };
    return { type: "version-activated", version, isNewCluster: this.#isNew };
  }

  #fireDue(): Applied {
    for (const deadline of this.#deadlines.takeDue()) {
      if (deadline.kind === "lease") this.#leases.end(deadline.id, this.#runner.fire);
      else if (deadline.id === HISTORY_TIMER) this.#machine.ageHistory();
      else if (deadline.id.startsWith(REVOCATION_TIMER)) this.#revocations.fire(deadline.id);
      else this.#runner.fireTimer(deadline);
    }
    return { type: "ticked" };
  }

  /** Checks the commands of a batch before it enters the log. @throws ConclaveError as `RawMachine.checkCommand` */
  checkCommands(commands: readonly Uint8Array[], limits: Limits): void {
    for (const command of callsAmong(commands)) this.#machine.checkCommand(command, limits);
  }

  /**
   * @param ageMs the time since the last applied entry
   * @param holes see `ApplyContext.holes`
   */
  query(query: Uint8Array, ageMs = 0, holes?: Hole[]): Uint8Array {
    const { elapsedMs } = this.time;
    const time = {
      elapsedMs,
      nowMs: elapsedMs + ageMs,
      revocations: this.#revocations,
      softStates: this.#runner.softStates,
      quota: this.#quota,
      holes,
    };
    return this.#machine.query(query, time);
  }

  /** Returns null if the query has to wait. */
  poll(query: Uint8Array, quietUntil = 0): Uint8Array | null {
    // A restore replaces the state of the machine a moment before it reports that.
    return this.#machine.poll(query, this.#isRestoring ? 0 : quietUntil);
  }

  /** Returns the topic that a query to `poll` waits for, see `RawMachine.topicOf`. */
  topicOf(query: Uint8Array): Topic | null {
    return this.#machine.topicOf(query);
  }

  /**
   * Continues from this state in a new generation of the cluster, after a restore or a forced new cluster. The entries
   * after this state are lost, so all numbers skip ahead to `index`. All sessions end, because it is unknown whether
   * their last commands have taken effect.
   *
   * @param hasGracePeriod see `LeaseTable.revokeAll`
   */
  skipTo(index: number, hasGracePeriod = true): void {
    this.#checkUsable();
    if (index <= this.#appliedIndex) {
      throw new RangeError(`${index} is not after the applied index ${this.#appliedIndex}`);
    }
    this.#machine.skipNumbers(index);
    // Lost entries might have renewed leases, so the time since the last entry of this state must not count.
    this.#deadlines.time = { ...this.time, host: null };
    // The processes of the new generation might have another release.
    this.#version = { ...this.#version, supported: this.#version.active };
    this.#leases.revokeAll(index, hasGracePeriod);
    this.#sessions = new ClientSessions();
    this.#appliedIndex = index;
  }

  /**
   * Returns a snapshot of the current state. Entries can be applied while its pieces are read. The same log gives the
   * same bytes on every node.
   */
  snapshot(): StateSnapshot {
    this.#checkUsable();
    const index = this.#appliedIndex;
    const payloads: PayloadHandle[] = [];
    const parts = {
      version: this.#version,
      deadlines: this.#deadlines.snapshot(Tag.deadlines),
      leases: this.#leases.snapshot(Tag.leases),
      sessions: this.#sessions.snapshot(),
      revocations: this.#revocations.snapshot(Tag.revocations),
      quotaBytes: this.#quota.bytes,
      diskQuota: this.#quota.disk,
      kept: this.#quota.kept,
      lastBackupMs: this.lastBackupMs,
      machine: this.#machine.snapshot(payloads, this.#version.active),
    };
    return { index, pieces: snapshotPieces(index, parts, payloads) };
  }

  /**
   * Replaces the state and the applied index with those of a snapshot. No entry can be applied until this has finished.
   * If it fails, nothing has changed.
   *
   * @throws RangeError, or any error of the machine, if the pieces are not a snapshot of `index`, or can't be read
   */
  async restore(index: number, pieces: AsyncIterable<SnapshotPiece>): Promise<void> {
    if (index < this.#appliedIndex) {
      throw new RangeError(`snapshot ${index} is older than the applied index ${this.#appliedIndex}`);
    }
    this.#checkUsable();
    this.#isRestoring = true;
    const payloads: PayloadHandle[] = [];
    const iterator = withoutHandles(pieces, payloads);
    try {
      const head = await readHead(iterator, payloads, this.highestVersion);
      const { version, deadlines, leases, sessions, revocations } = head;
      await this.#machine.restore(readMachine(iterator, index), payloads);
      this.#version = version;
      this.#isNew = false;
      this.#sessions = new ClientSessions(sessions);
      this.#revocations = revocations;
      this.#quota.bytes = head.quotaBytes;
      this.#quota.disk = head.diskQuota;
      this.#quota.kept = head.kept;
      this.lastBackupMs = head.lastBackupMs;
      this.#appliedIndex = index;
      this.#deadlines = deadlines;
      this.#leases = leases;
      this.#onChange({ type: "replaced" });
    } finally {
      this.#isRestoring = false;
      await iterator.return(undefined);
    }
  }

  /** While a snapshot is restored, the machine's state and the sessions might belong to different entries. */
  #checkUsable(): void {
    if (this.#isRestoring) throw new RangeError("a snapshot is being restored");
  }

  /**
   * Returns null for invalid data, which every node then skips. A correct leader never proposes such data.
   */
  #decode(index: number, data: Uint8Array): EntryData | null {
    try {
      return decodeEntryData(data);
    } catch (error) {
      this.#failures.add(index, error);
      return null;
    }
  }

  #applyBatch(batch: CommandBatch): Applied {
    const { commands, traceparents, principal = UNRESTRICTED } = batch;
    const apply = (position: number): Outcome =>
      this.#runner.applyCommand(commands[position] as Uint8Array, traceparents?.[position] ?? "", principal);
    // Checks the secret again, because the leader might have proposed the batch before it applied the revocation. The
    // revocation has not ended the session if another secret opened it.
    const isRevoked = principal.secretIds.some((id) => this.#revocations.has(id));
    const isOwn = !isRevoked && this.canUseSession(batch.session, batch.secret);
    const outcomes = isOwn ? this.#sessions.applyBatch(batch, this.#quota.bytes, apply) : null;
    return outcomes === null ? { type: "session-unknown" } : { type: "outcomes", outcomes };
  }
}
