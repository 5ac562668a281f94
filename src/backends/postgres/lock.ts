/**
 * The lock in the database, as one process sees it. The process takes over if the holder has released the lock, or has
 * been silent for too long. Taking over from a holder that still runs is safe, because that holder's writes then fail
 * (`epoch.ts`).
 *
 * A start can be silent for long, as with a starved host or a slow link, and each new holder would then be replaced in
 * turn. So a process that was replaced during its start, although it was alive, writes into the lock how long it was
 * silent. The following starts get that time as a grace period, until one of them has ended (`Epoch.settle`). A dead
 * process writes nothing, so crashes never make a takeover slower. Neither does time in which a process was frozen,
 * because that time says nothing about the next start.
 *
 * This class also notices if the database goes back in time. Each new holder records in the table `epochs` at which
 * index the log ended when it took over. Each process remembers the most recent holder that it has seen, and the
 * highest index in that holder's responses. If that holder is missing from `epochs`, or a later holder has started
 * below that index, acknowledged writes are lost. The process then marks the tables, which stops all other processes
 * too. Losing only heartbeats has no effect.
 */

import { sleep } from "../../base/async/wait.ts";
import type { Environment, Network } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { HeldNodeLock, NodeHolder, NodeLock } from "../../join/takeover/takeover.ts";
import { preferDirectLinks } from "./direct.ts";
import { ENDED_SILENCE_MS, Epoch, MAX_SILENCE_MS } from "./epoch.ts";
import { isMissingTable } from "./errors.ts";
import { measureFrozenMs } from "./frozen-time.ts";
import { MessageTable } from "./messages.ts";
import { TableNetwork } from "./table-network.ts";
import { type ClusterRow, MAX_EPOCHS, type PostgresTables } from "./tables.ts";

/** How often a process looks at the lock: while it is connected to the node, and while it is not. */
const POLL_MS = 1_000;
const SEARCH_MS = 100;
/** A grace period is this many times the silence that has cost a start its lock, up to the maximum. */
const GRACE_FACTOR = 1.5;
const MAX_GRACE_MS = 300_000;

type LockEnvironment = Pick<Environment, "clock" | "random" | "network" | "getThreadCpuMs">;

export interface HeldDatabaseLock extends HeldNodeLock {
  readonly epoch: Epoch;
  /** An operator has accepted that the database has lost writes. */
  readonly isRecovery: boolean;
  /** A lower bound for the time between the previous holder's last write and the takeover. */
  readonly idleMs: number;
  /** The grace period at the time of the takeover. */
  readonly graceMs: number;
  /** Resolves when the start is over or the lock is lost, with the time for which this process was frozen until then. */
  readonly frozenMs: Promise<number>;
  /** Reports that the start is over: see `Epoch.settle`. */
  endStart(): void;
  /** Aborted when this process no longer wants to hold the lock. */
  readonly closing: AbortSignal;
  /**
   * Reports why the node can't write. The node might have its own connection to the database, whose failures this lock
   * does not see.
   */
  setNodeFailure(failure: ConclaveError | null): void;
  /**
   * Remembers the commit index at which the node has stopped, because the clients that have seen this index might stop
   * too.
   */
  addCommitted(index: number): void;
}

export class DatabaseLock implements NodeLock<HeldDatabaseLock> {
  readonly place: string;
  /** The network for the client of this process. Its URLs are those of `NodeHolder`. */
  readonly network: Network;
  /** Returns the highest index that a response to the client of this process has shown. */
  getSeenIndex = (): number => 0;
  readonly #tables: PostgresTables;
  readonly #environment: LockEnvironment;
  readonly #name: string;
  readonly #tableNetwork: TableNetwork;
  #row: ClusterRow | null = null;
  /** The row of `cluster` as it was when it most recently showed a running node. */
  #known: ClusterRow | null = null;
  /** The commit index at which this process's own node has most recently stopped. */
  #committedIndex = 0;
  /** The number of open connections to the node: that of the client, and those that this process relays. */
  #connectionCount = 0;
  #nodeFailure: ConclaveError | null = null;
  /**
   * The name under which this process most recently held the lock. If the row still has this name, the lock counts as
   * free, because the process looks for a holder only after its own node has stopped.
   */
  #own: string | null = null;
  /** The lock that this process has held since it last looked for a holder. */
  #held: HeldDatabaseLock | null = null;
  /** The most recent time at which this process has seen a new write, by `clock.nowMs`. */
  #changedMs = Number.NEGATIVE_INFINITY;
  /** The time (`clock.nowMs`) since which the current connection has shown a free lock; null while the lock is held. */
  #freeSinceMs: number | null = null;
  /** Ends the wait for the next look at the lock. */
  #wake = new AbortController();
  /** The reason why this process must no longer use the tables; null while there is no such reason. */
  #failure: ConclaveError | null = null;

  /** @param name of this process, for operators */
  constructor(tables: PostgresTables, environment: LockEnvironment, name: string) {
    this.place = `schema ${tables.schema}`;
    this.#tables = tables;
    this.#environment = environment;
    this.#name = name;
    this.#tableNetwork = new TableNetwork(
      new MessageTable(tables.connection, tables.schema, environment.clock),
      environment,
    );
    this.network = this.#observe(preferDirectLinks(this.#tableNetwork, environment.network, environment.clock));
  }

  /** @throws ConclaveError `DATA_ROLLED_BACK`, `DATA_FOREIGN`, `ABORTED` */
  async findHolder(signal: AbortSignal): Promise<NodeHolder | null> {
    const { clock } = this.#environment;
    this.#wake = new AbortController();
    await this.#reportSlowStart(signal);
    const before = this.#row;
    const { holder, url, status, writes, hasSessionEnded, ...row } = await this.#look(signal);
    const idleMs = Math.abs(row.idleMs);
    if (before !== null && before.writes !== writes) this.#changedMs = clock.nowMs();
    // `idleMs` alone could be too large, because it includes slow commits and steps of the database's clock. So the
    // silence is also measured here. It counts from the end of an outage, because the holder needs time to reconnect.
    const { failedMs } = this.#tables.connection;
    const activeMs = Math.max(this.#changedMs - POLL_MS, failedMs);
    const silentMs = Math.min(idleMs, clock.nowMs() - activeMs);
    const isFenced = status === "recover" && url !== null;
    // An ended session is not a sign of a crash right after an outage, which ends the sessions of all processes.
    const hasEnded = hasSessionEnded && clock.nowMs() - failedMs > MAX_SILENCE_MS;
    const isSilent = silentMs > (hasEnded ? ENDED_SILENCE_MS : MAX_SILENCE_MS + row.graceMs);
    if (holder === null || holder === this.#own || isFenced || isSilent) return this.#handleFree();
    this.#freeSinceMs = null;
    const waitMs = (): number => (this.#connectionCount > 0 && !hasEnded && silentMs < POLL_MS ? POLL_MS : SEARCH_MS);
    return { name: holder, url, waitForChange: (given) => sleep(clock, waitMs(), given, this.#wake.signal) };
  }

  /** Raises the grace period if this process has just lost the lock during its start. */
  async #reportSlowStart(signal: AbortSignal): Promise<void> {
    const held = this.#held;
    this.#held = null;
    if (held === null || held.epoch.startSilenceMs === null) return;
    // The measurement can be too short, because it starts again when the node's thread gets the lock.
    const silenceMs = Math.max(held.epoch.startSilenceMs, MAX_SILENCE_MS + held.graceMs) - (await held.frozenMs);
    if (silenceMs < MAX_SILENCE_MS) return;
    const graceMs = Math.min(Math.ceil(GRACE_FACTOR * silenceMs), MAX_GRACE_MS);
    await this.#tables.raiseGrace(graceMs, signal).catch(() => {}); // The next look reports a missing table.
  }

  /**
   * Reconnects if the lock stays free for long, because the connection might lead to an old primary after a failover. A
   * script never tries to take the lock, so it would not notice that otherwise.
   */
  async #handleFree(): Promise<null> {
    const nowMs = this.#environment.clock.nowMs();
    this.#freeSinceMs ??= nowMs;
    if (nowMs - this.#freeSinceMs < MAX_SILENCE_MS) return null;
    this.#freeSinceMs = nowMs;
    await this.#tables.connection.close(); // The next statement connects again.
    return null;
  }

  async tryAcquire(signal: AbortSignal): Promise<HeldDatabaseLock | null> {
    const { clock, random } = this.#environment;
    const seen = this.#row;
    const holder = `${this.#name} (${random.id()})`;
    // If this process has seen the last write arrive, it uses its own monotonic clock, because the database's clock can
    // be set.
    const measuredMs = Number.isFinite(this.#changedMs) ? clock.nowMs() - this.#changedMs : (seen?.idleMs ?? 0);
    const idleMs = Math.max(0, Math.floor(measuredMs));
    const epoch = seen && (await Epoch.acquire(this.#tables, clock, seen, holder, signal));
    if (epoch === null) return null;
    this.#own = holder;
    this.#freeSinceMs = null;
    // Reads the lock again after the node has published its address. That checks for lost writes before this process's
    // client uses the node.
    const publish = async (): Promise<void> => void (await this.#look(epoch.lost));
    const { lost } = epoch;
    const setNodeFailure = (failure: ConclaveError | null): void => {
      this.#nodeFailure = lost.aborted ? null : failure;
    };
    const release = (): Promise<void> => epoch.release().then(() => setNodeFailure(null));
    const addCommitted = (index: number): void => {
      if (this.#known?.holder === holder) this.#committedIndex = index;
    };
    const facts = { isRecovery: seen?.status === "recover", idleMs, graceMs: seen?.graceMs ?? 0 };
    const started = new AbortController();
    const frozenMs = measureFrozenMs(this.#environment, lost, started.signal);
    const start = { frozenMs, endStart: () => started.abort() };
    this.#held = { ...facts, ...start, epoch, lost, closing: signal, publish, setNodeFailure, addCommitted, release };
    return this.#held;
  }

  findObstacle(): ConclaveError | null {
    return this.#failure ?? this.#tables.connection.failure ?? this.#nodeFailure;
  }

  close(): Promise<void> {
    return this.#tableNetwork.close();
  }

  /** Wraps a network, so that the lock is read again at once when the last connection to the node closes. */
  #observe(network: Network): Network {
    const connect: Network["connect"] = (url, options, handlers) => {
      let isOpen = false;
      const onOpen = (): void => {
        isOpen = true;
        this.#connectionCount++;
        handlers.onOpen();
      };
      const onClose = (code: number, reason: string): void => {
        if (isOpen && --this.#connectionCount === 0) this.#wake.abort();
        handlers.onClose(code, reason);
      };
      return network.connect(url, options, { ...handlers, onOpen, onClose });
    };
    return { listen: network.listen, connect };
  }

  /** Reads the lock, and checks that the database still has what this process has seen. */
  async #look(signal: AbortSignal): Promise<ClusterRow> {
    if (this.#failure !== null) throw this.#failure;
    const known = this.#known;
    const row = await this.#tables
      .readCluster(known, signal)
      .catch((error: unknown) => (isMissingTable(error) ? null : Promise.reject(error)));
    if (row === null && known === null) throw this.#stop(this.#incompleteError());
    if (row === null || (known !== null && row.foundedMs > known.foundedMs)) throw this.#stop(this.#replacedError());
    if (row.status === "rolled-back") throw this.#stop(this.#rolledBackError());
    if (known !== null && hasLostWrites(row, known, Math.max(this.#committedIndex, this.getSeenIndex()))) {
      const isCertain = row.status === "recover" || (await this.#tables.markRolledBack(known, row, signal));
      if (isCertain) throw this.#stop(this.#rolledBackError());
      return this.#look(signal);
    }
    if (row.url !== null && row.status === "running") this.#known = row;
    this.#row = row;
    return row;
  }

  #stop(failure: ConclaveError): ConclaveError {
    this.#failure = failure;
    return failure;
  }

  /** The SQL with which an operator accepts lost writes. The next holder then starts a new generation. */
  get #recovery(): string {
    return `UPDATE ${this.#tables.schema}.cluster SET status = 'recover'`;
  }

  #incompleteError(): ConclaveError {
    const problem = `The tables in ${this.place} are incomplete: a part of them was emptied or dropped, or is being restored.`;
    const drop = `To delete all data and start an empty cluster, run "DROP SCHEMA ${this.#tables.schema} CASCADE".`;
    return new ConclaveError("DATA_FOREIGN", `${problem} ${drop} Or restore a backup. Then start this process again.`);
  }

  #replacedError(): ConclaveError {
    const changed = `The tables in ${this.place} were dropped, replaced or recovered while this process used them.`;
    const restore = `If you restore a backup of the database, stop all replicas, finish that, and run "${this.#recovery}".`;
    return new ConclaveError("DATA_FOREIGN", `${changed} ${restore} Then start this process again.`);
  }

  #rolledBackError(): ConclaveError {
    return new ConclaveError(
      "DATA_ROLLED_BACK",
      `${this.#tables.connection.name} has gone back in time: ${this.place} lacks writes that were acknowledged. ` +
        "That happens when an asynchronous standby is promoted, or a backup of the database is restored. Return to the " +
        `old primary if you can. To go on without those writes, run "${this.#recovery}". Then start all replicas again.`,
    );
  }
}

/**
 * Whether the database has lost acknowledged writes.
 *
 * @param row the result of `readCluster(known)`
 * @param committedIndex an index that the holder of `known`, or an earlier holder, has committed
 */
function hasLostWrites(row: ClusterRow, known: ClusterRow, committedIndex: number): boolean {
  const isKept = row.epoch - known.epoch < MAX_EPOCHS;
  return (isKept && !row.hasHolder) || (row.startIndex !== null && row.startIndex < committedIndex);
}
