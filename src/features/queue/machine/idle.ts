/**
 * Tracks the takers that wait for jobs, and notifies them when jobs are available. A taker is a client's request for
 * jobs, see `OfTaker`.
 *
 * A notification reserves no job: the first request to arrive gets the job. A dead taker therefore blocks nothing, and
 * it is always safe to notify more takers.
 *
 * Clients are notified in turn. If a client does not answer in time, all its takers are skipped until it sends a
 * command again.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import type { Row, Table } from "../../../machine/typed/tables.ts";
import { emptyTree } from "../../../platform/runtime/collections/tree.ts";
import { joinNames } from "../../shared/checks.ts";

/**
 * The time in which a notified taker should ask for its job, before other takers are notified. A late request is still
 * served, so a timeout that is too short only causes unneeded requests.
 */
export const MAX_ANSWER_MS = 200;
/**
 * The number of takers that are notified in place of a late taker. With two, the number doubles in each round, so n
 * dead clients delay a job by only log n timeouts.
 */
const REPLACEMENTS = 2;

export interface IdleTaker extends Row {
  readonly client: string;
  /** The number of jobs that the taker has asked for and not yet got. */
  readonly count: number;
  /** Orders the takers of one client: the taker with the lowest position is notified first. */
  readonly position: number;
  readonly state: "waiting" | "notified" | "late";
}

export interface IdleClient extends Row {
  /** The number of this client's idle takers. */
  readonly size: number;
  /**
   * The client with the lowest turn is notified next. Null if it has no waiting taker, or is skipped for being late.
   */
  readonly turn: number | null;
}

type Context = Pick<
  CommandContext<{ readonly type: "available" }>,
  "emit" | "setTimer" | "clearTimer" | "fencingToken"
>;
type TakerKey = Pick<IdleTaker, "client" | "position">;

const compareTakers = (a: TakerKey, b: TakerKey): number =>
  a.client === b.client ? a.position - b.position : a.client < b.client ? -1 : 1;

/** The idle takers of one queue. */
export class IdleTakers {
  /** The number of jobs for which the notified takers wait. */
  notifiedJobs = 0;
  #notified = 0;
  readonly #queue: string;
  readonly #takers: Table<IdleTaker>;
  readonly #clients: Table<IdleClient>;
  readonly #waiting = emptyTree<TakerKey, undefined>(compareTakers);
  readonly #turns = emptyTree<number, IdleClient>();

  constructor(queue: string, takers: Table<IdleTaker>, clients: Table<IdleClient>) {
    this.#queue = queue;
    this.#takers = takers;
    this.#clients = clients;
  }

  get size(): number {
    return this.#takers.countOf(this.#queue);
  }

  /** Adds a waiting taker. The caller must ensure that the taker is not in the table yet. */
  add(id: string, client: string, count: number, context: Context): void {
    const position = context.fencingToken();
    const { size = 0, turn } = this.#clients.get(this.#queue, client) ?? {};
    this.#takers.put(this.#queue, { id, client, count, position, state: "waiting" });
    this.#clients.put(this.#queue, { id: client, size: size + 1, turn: turn ?? position });
  }

  /** Removes a taker. Its client has sent a command, so it is no longer skipped. Returns false for an unknown taker. */
  remove(id: string, context: Context): boolean {
    const taker = this.#takers.get(this.#queue, id);
    if (taker === undefined) return false;
    this.#takers.delete(this.#queue, id);
    if (taker.state === "notified") context.clearTimer(this.#timerOf(id));
    const client = this.#clients.get(this.#queue, taker.client) as IdleClient;
    const turn = this.#firstOf(client) === undefined ? null : (client.turn ?? context.fencingToken());
    if (client.size === 1) this.#clients.delete(this.#queue, client.id);
    else this.#clients.put(this.#queue, { ...client, size: client.size - 1, turn });
    return true;
  }

  /**
   * Returns the maximum number of jobs that a taker may take now. If several takers were notified, each gets an equal
   * share, so that a burst of jobs is spread over the workers.
   */
  shareOf(id: string, available: number): number {
    const isNotified = this.#takers.get(this.#queue, id)?.state === "notified";
    return isNotified && this.#notified > 1 ? Math.ceil(available / this.#notified) : Number.POSITIVE_INFINITY;
  }

  /**
   * Notifies takers until as many are notified as jobs are available. Notifies at least `minCount` more, if that many
   * wait.
   */
  notify(available: number, context: Context, minCount = 0): void {
    const queue = this.#queue;
    for (let left = Math.max(minCount, available - this.#notified); left > 0 && this.#turns.size > 0; left--) {
      const client = this.#turns.get(this.#turns.minKey() as number) as IdleClient;
      const taker = this.#firstOf(client) as IdleTaker;
      this.#takers.put(queue, { ...taker, state: "notified" });
      this.#clients.put(queue, { ...client, turn: this.#firstOf(client) ? context.fencingToken() : null });
      context.setTimer(this.#timerOf(taker.id), MAX_ANSWER_MS, "takerLate", { queue, taker: taker.id });
      context.emit({ type: "available" }, joinNames(queue, taker.id));
    }
  }

  /** Handles a notified taker that has not answered in time: skips its client, and notifies other takers instead. */
  passOver(id: string, available: number, context: Context): void {
    const taker = this.#takers.get(this.#queue, id);
    if (taker?.state !== "notified") return;
    this.#takers.put(this.#queue, { ...taker, state: "late" });
    this.#clients.put(this.#queue, { ...(this.#clients.get(this.#queue, taker.client) as IdleClient), turn: null });
    if (available > 0) this.notify(available, context, REPLACEMENTS);
  }

  /** Updates the indexes after a row of the table of takers has changed. */
  indexTaker(before: IdleTaker | undefined, after: IdleTaker | undefined): void {
    if (before?.state === "waiting") this.#waiting.delete(before);
    if (after?.state === "waiting") this.#waiting.set(after, undefined);
    if (before?.state === "notified") this.#countNotified(before, -1);
    if (after?.state === "notified") this.#countNotified(after, 1);
  }

  /** Updates the order of turns after a row of the table of clients has changed. */
  indexClient(before: IdleClient | undefined, after: IdleClient | undefined): void {
    if (typeof before?.turn === "number") this.#turns.delete(before.turn);
    if (typeof after?.turn === "number") this.#turns.set(after.turn, after);
  }

  #countNotified({ count }: IdleTaker, sign: 1 | -1): void {
    this.#notified += sign;
    this.notifiedJobs += sign * count;
  }

  /** Returns the taker of a client that is notified next. */
  #firstOf({ id }: IdleClient): IdleTaker | undefined {
    const taker = this.#waiting.nextHigherKey({ client: id, position: 0 });
    return taker?.client === id ? (taker as IdleTaker) : undefined;
  }

  #timerOf(taker: string): string {
    return `taker ${joinNames(this.#queue, taker)}`;
  }
}
