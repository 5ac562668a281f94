/**
 * The lock in the database, as one process sees it. The process takes over if the holder has released the lock, has been
 * silent for `MAX_SILENCE_MS`, or no longer listens. A wrong guess is safe, because the fence stops the old holder.
 *
 * It also notices if the database goes back in time. Each holder records at which index it has found the log. A process
 * gets answers only from the holder that it has last seen in the tables, and remembers their highest index. If that holder
 * is missing, or a later one has started below that index, acknowledged writes are lost. The process then marks the
 * tables, which stops all others, too. The loss of mere heartbeats has no effect.
 */

import type { HeldNodeLock, Holder, NodeLock } from "../../join/takeover/takeover.ts";
import { ConclaveError } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { type Environment, type Network, NOTHING_LISTENS } from "../../platform/runtime/environment.ts";
import { CloseCode } from "../../transport/link/index.ts";
import { Epoch, MAX_SILENCE_MS } from "./epoch.ts";
import { isMissingTable } from "./errors.ts";
import { type ClusterRow, MAX_EPOCHS, type Tables } from "./tables.ts";

/** How often a process looks at the lock: while it is connected to the node, and while it is not. */
const POLL_MS = 500;
const SEARCH_MS = 100;
/** A holder that has run for this time without a connection from this process counts as unreachable. */
const UNREACHABLE_MS = 2_000;

export interface HeldDatabaseLock extends HeldNodeLock {
  readonly epoch: Epoch;
  /** An operator has accepted that the database has lost writes. */
  readonly isRecovery: boolean;
  /** At least this time has passed between the last write of another holder and the takeover. */
  readonly idleMs: number;
  /** Remembers the commit index with which the node has stopped. Its clients may not outlive it. */
  addCommitted(index: number): void;
}

/** The observations of this process about another one's node. */
interface Contact {
  readonly holder: string;
  readonly url: string;
  readonly sinceMs: number;
  /** When the database has last shown that it runs. */
  confirmedMs: number;
  hasConnected: boolean;
  isConnected: boolean;
  /** It has refused a connection since the last look at the lock. */
  hasRefused: boolean;
  closing: { readonly code: number; readonly reason: string } | null;
}

export class DatabaseLock implements NodeLock<HeldDatabaseLock> {
  readonly place: string;
  /** Returns the highest index that an answer to the client of this process has shown. */
  getSeenIndex = (): number => 0;
  readonly #tables: Tables;
  readonly #environment: Pick<Environment, "clock" | "random">;
  readonly #name: string;
  #row: ClusterRow | null = null;
  /** The row when it last had a running node. */
  #known: ClusterRow | null = null;
  /** The last commit index of a node in this process. */
  #committedIndex = 0;
  #contact: Contact | null = null;
  /** The name under which this process last had the lock. It looks for a holder only after its node has stopped. */
  #own: string | null = null;
  /** When this process has last seen a new write, by `clock.nowMs`. */
  #changedMs = Number.NEGATIVE_INFINITY;
  /** Ends the wait for the next look at the lock. */
  #wake = new AbortController();
  /** Why this process must not use the tables any more. */
  #failure: ConclaveError | null = null;

  /** @param name of this process, for operators */
  constructor(tables: Tables, environment: Pick<Environment, "clock" | "random">, name: string) {
    this.place = `schema ${tables.schema}`;
    this.#tables = tables;
    this.#environment = environment;
    this.#name = name;
  }

  /** @throws ConclaveError `DATA_ROLLED_BACK`, `DATA_FOREIGN`, `ABORTED` */
  async findHolder(signal: AbortSignal): Promise<Holder | null> {
    const { clock } = this.#environment;
    this.#wake = new AbortController();
    const before = this.#row;
    const { holder, url, status, writes, ...row } = await this.#look(signal);
    const idleMs = Math.abs(row.idleMs);
    if (before !== null && before.writes !== writes) this.#changedMs = clock.nowMs();
    // `idleMs` includes slow commits, and steps of the clock. After an outage, the holder needs time to reconnect, too.
    const activeMs = Math.max(this.#changedMs - POLL_MS, this.#tables.connection.failedMs);
    const silentMs = Math.min(idleMs, clock.nowMs() - activeMs);
    const isFenced = status === "recover" && url !== null;
    const isFree = holder === null || holder === this.#own || isFenced || silentMs > MAX_SILENCE_MS;
    if (isFree || url === null) this.#contact = null;
    else if (this.#contact?.holder === holder) this.#contact.confirmedMs = clock.nowMs() - idleMs;
    else this.#contact = { ...NO_CONTACT, holder, url, sinceMs: clock.nowMs() };
    if (isFree) return null;
    if (this.#contact?.hasRefused) {
      this.#contact.hasRefused = false; // If it still writes, the takeover fails, and this process follows it again.
      return null;
    }
    const waitForChange = (given: AbortSignal): Promise<void> =>
      sleep(clock, this.#contact?.isConnected ? POLL_MS : SEARCH_MS, given, this.#wake.signal);
    return { name: holder, url, waitForChange };
  }

  async tryAcquire(signal: AbortSignal): Promise<HeldDatabaseLock | null> {
    const { clock, random } = this.#environment;
    const seen = this.#row;
    const holder = `${this.#name} (${random.id()})`;
    // A process that has seen the last write arrive does not need the clock of the database, which can be set.
    const measuredMs = Number.isFinite(this.#changedMs) ? clock.nowMs() - this.#changedMs : (seen?.idleMs ?? 0);
    const idleMs = Math.max(0, Math.floor(measuredMs));
    const epoch = seen && (await Epoch.acquire(this.#tables, clock, seen, holder, signal));
    if (epoch === null) return null;
    this.#own = holder;
    this.#contact = null;
    const publish = async (url: string): Promise<void> => {
      await epoch.confirm(); // After "begin".
      const row = await this.#look(epoch.lost);
      await epoch.write({ type: "publish", url });
      this.#known = row;
    };
    const addCommitted = (index: number): void => {
      if (this.#known?.holder === holder) this.#committedIndex = index;
    };
    const isRecovery = seen?.status === "recover";
    return { epoch, isRecovery, idleMs, lost: epoch.lost, publish, addCommitted, release: () => epoch.release() };
  }

  findObstacle(): ConclaveError | null {
    return this.#failure ?? this.#tables.connection.failure ?? (this.#contact && explainIfUnreachable(this.#contact));
  }

  close(): Promise<void> {
    return this.#tables.connection.close();
  }

  /** Returns a network that reports to this lock what happens to the connections to the holder. */
  observe(network: Network): Network {
    const connect: Network["connect"] = (url, options, handlers) => {
      const contact = this.#contact;
      if (contact?.url !== url) return network.connect(url, options, handlers);
      const closed = new AbortController();
      // The next holder may listen at the same address.
      const onOpen = async (): Promise<void> => {
        const row = await this.#tables.readCluster(null, closed.signal).catch(() => null);
        if (closed.signal.aborted) return;
        if (row?.holder !== contact.holder) return socket.terminate();
        contact.hasConnected = true;
        contact.isConnected = true;
        handlers.onOpen();
      };
      const onClose = (code: number, reason: string): void => {
        closed.abort();
        // Without an earlier connection, a refusal may mean that the address leads to another host.
        contact.hasRefused = contact.hasConnected && reason.startsWith(NOTHING_LISTENS);
        if (contact.hasRefused || contact.isConnected) this.#wake.abort();
        contact.isConnected = false;
        contact.closing = { code, reason };
        handlers.onClose(code, reason);
      };
      const socket = network.connect(url, options, { ...handlers, onOpen, onClose });
      return socket;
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

  /** The statement after which the next holder starts a new generation. */
  get #recovery(): string {
    return `UPDATE ${this.#tables.schema}.cluster SET status = 'recover'`;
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

/** @param row as it was read for `known`, whose holder or an earlier one has committed the index */
function hasLostWrites(row: ClusterRow, known: ClusterRow, committedIndex: number): boolean {
  const isKept = row.epoch - known.epoch < MAX_EPOCHS;
  return (isKept && !row.hasHolder) || (row.startIndex !== null && row.startIndex < committedIndex);
}

const NO_CONTACT = {
  confirmedMs: Number.NEGATIVE_INFINITY,
  hasConnected: false,
  isConnected: false,
  hasRefused: false,
  closing: null,
};

/** Returns an error if the holder goes on writing to the database, and this process is still not connected to it. */
function explainIfUnreachable(contact: Contact): ConclaveError | null {
  const { holder, url, sinceMs, confirmedMs, isConnected, closing } = contact;
  const hasWrongSecret = closing?.code === CloseCode.wrongSecret; // Each attempt is connected for a moment.
  if ((isConnected && !hasWrongSecret) || confirmedMs - sinceMs < UNREACHABLE_MS) return null;
  const problem = `The node runs in ${holder}, which this process can't reach at ${url}`;
  const failed = `${problem}: ${closing?.reason || "it does not answer"}.`;
  if (hasWrongSecret) {
    return new ConclaveError("WRONG_SECRET", `${failed} Give all replicas the same CONCLAVE_SECRET, or none.`);
  }
  const remedy =
    "Replicas have to reach each other. Pass the right address as the option `host` or `url` of join, and for a " +
    "firewall a fixed `port`.";
  return new ConclaveError("UNREACHABLE", `${failed} ${remedy}`);
}
