/**
 * The takers that wait for jobs. No job is reserved for them: they are only notified, and the first request gets the
 * job. So a taker that has died holds nothing, and others can be notified at any time without a loss of safety.
 *
 * Clients take turns. One that does not answer in time is passed over, with all its takers, until it is heard again.
 */

import type { CommandContext } from "../../machine/typed/definition.ts";
import { joinNames } from "../shared/checks.ts";
import { append, newOrderedSet, type OrderedSet, remove, shift } from "../shared/ordered-set.ts";

/** An answer that is only late still counts. It costs the requests of the takers that were notified in its place. */
export const MAX_ANSWER_MS = 200;
/** The takers that are notified in place of a late one. So n dead clients delay a job by log n timeouts. */
const REPLACEMENTS = 2;

interface IdleTaker {
  readonly client: string;
  /** The number of jobs for which it waits. */
  readonly count: number;
  /** The position among the takers of its client, until it is notified. */
  position: number | "notified" | "late";
}

interface IdleClient {
  /** The number of its takers. */
  size: number;
  /** Those that have not been notified. */
  readonly takers: OrderedSet;
  /** The position in `turns`; null while all its takers are notified, or it is passed over. */
  position: number | null;
}

export interface IdleTakers {
  readonly takers: Map<string, IdleTaker>;
  readonly clients: Map<string, IdleClient>;
  readonly turns: OrderedSet;
  /** The takers that were notified, and are not late yet. */
  notified: number;
  /** The number of jobs for which these wait. */
  notifiedJobs: number;
}

interface IdleQueue {
  readonly name: string;
  readonly idle: IdleTakers;
  readonly waiting: { readonly size: number };
  readonly isPaused: boolean;
}

type Context = Pick<CommandContext<{ readonly type: "available" }>, "emit" | "setTimer" | "clearTimer">;

const timerOf = (queue: IdleQueue, taker: string): string => `taker ${joinNames(queue.name, taker)}`;

export const newIdleTakers = (): IdleTakers => ({
  takers: new Map(),
  clients: new Map(),
  turns: newOrderedSet(),
  notified: 0,
  notifiedJobs: 0,
});

/** Adds a taker that is not idle. */
export function addIdle({ takers, clients, turns }: IdleTakers, taker: string, id: string, count: number): void {
  if (!clients.has(id)) clients.set(id, { size: 0, takers: newOrderedSet(), position: null });
  const client = clients.get(id) as IdleClient;
  client.size++;
  client.position ??= append(turns, id);
  takers.set(taker, { client: id, count, position: append(client.takers, taker) });
}

/** Removes a taker whose client was heard. Returns false if it is not idle. The caller has to call `notifyTakers`. */
export function removeIdle(queue: IdleQueue, taker: string, context: Context): boolean {
  const { idle } = queue;
  const found = idle.takers.get(taker);
  if (found === undefined) return false;
  idle.takers.delete(taker);
  if (found.position === "notified") {
    countNotified(idle, found, -1);
    context.clearTimer(timerOf(queue, taker));
  }
  const client = idle.clients.get(found.client) as IdleClient;
  if (typeof found.position === "number") remove(client.takers, found.position);
  if (client.takers.at.size > 0) client.position ??= append(idle.turns, found.client);
  else endTurns(idle, client);
  if (--client.size === 0) idle.clients.delete(found.client);
  return true;
}

/** Returns the most jobs that a taker gets. If it was notified, it leaves the other notified ones their shares. */
export const shareOf = ({ idle, waiting }: IdleQueue, taker: string): number =>
  idle.takers.get(taker)?.position === "notified" ? Math.ceil(waiting.size / idle.notified) : waiting.size;

/** Notifies takers until there is one for each waiting job, and at least `minCount` if any job waits. */
export function notifyTakers(queue: IdleQueue, context: Context, minCount = 0): void {
  const { idle } = queue;
  if (idle.takers.size === idle.notified || queue.waiting.size === 0 || queue.isPaused) return;
  const { name, waiting } = queue;
  for (let left = Math.max(minCount, waiting.size - idle.notified); left > 0; left--) {
    const id = shift(idle.turns);
    if (id === null) return;
    const client = idle.clients.get(id) as IdleClient;
    const taker = shift(client.takers) as string;
    client.position = client.takers.at.size > 0 ? append(idle.turns, id) : null;
    const found = idle.takers.get(taker) as IdleTaker;
    found.position = "notified";
    countNotified(idle, found, 1);
    context.setTimer(timerOf(queue, taker), MAX_ANSWER_MS, "takerLate", { queue: name, taker });
    context.emit({ type: "available" }, joinNames(name, taker));
  }
}

/** Passes over the client of a late taker, until that taker asks for a job or leaves. */
export function passOver(queue: IdleQueue, taker: string, context: Context): void {
  const { idle } = queue;
  const late = idle.takers.get(taker);
  if (late?.position !== "notified") return;
  late.position = "late";
  countNotified(idle, late, -1);
  endTurns(idle, idle.clients.get(late.client) as IdleClient);
  notifyTakers(queue, context, REPLACEMENTS);
}

function countNotified(idle: IdleTakers, { count }: IdleTaker, sign: 1 | -1): void {
  idle.notified += sign;
  idle.notifiedJobs += sign * count;
}

function endTurns({ turns }: IdleTakers, client: IdleClient): void {
  if (client.position !== null) remove(turns, client.position);
  client.position = null;
}
