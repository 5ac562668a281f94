/**
 * The takers that wait for a job. No job is reserved for them: they are only notified, and the first request gets the
 * job. So a taker that has died holds nothing, and others can be notified at any time without a loss of safety.
 *
 * Clients take turns. One that does not answer in time is passed over, with all its takers, until it is heard again.
 */

import type { CommandContext } from "../../machine/typed/definition.ts";
import { joinNames } from "../shared/checks.ts";
import { append, firstOf, newOrderedSet, type OrderedSet, remove, shift } from "../shared/ordered-set.ts";

/** An answer that is only late still counts. It costs the requests of the takers that were notified in its place. */
export const MAX_ANSWER_MS = 200;
/** The takers that are notified in place of a late one. So n dead clients delay a job by log n timeouts. */
const REPLACEMENTS = 2;

interface IdleTaker {
  readonly client: string;
  /** The position among the takers of its client, until it is notified. */
  position: number | "notified" | "late";
}

interface IdleClient {
  /** The takers that have not been notified. Never empty. */
  readonly takers: OrderedSet;
  /** The position in `turns`; null while the client is passed over. */
  position: number | null;
}

export interface IdleTakers {
  readonly takers: Map<string, IdleTaker>;
  readonly clients: Map<string, IdleClient>;
  readonly turns: OrderedSet;
  /** The takers that were notified, and are not late yet. */
  notified: number;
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
});

/** Adds a taker that is not idle. */
export function addIdle({ takers, clients, turns }: IdleTakers, taker: string, id: string): void {
  if (!clients.has(id)) clients.set(id, { takers: newOrderedSet(), position: null });
  const client = clients.get(id) as IdleClient;
  client.position ??= append(turns, id);
  takers.set(taker, { client: id, position: append(client.takers, taker) });
}

/** Removes a taker whose client was heard. Returns false if it is not idle. The caller has to call `notifyTakers`. */
export function removeIdle(queue: IdleQueue, taker: string, context: Context): boolean {
  const { idle } = queue;
  const found = idle.takers.get(taker);
  if (found === undefined) return false;
  idle.takers.delete(taker);
  if (found.position === "notified") {
    idle.notified--;
    context.clearTimer(timerOf(queue, taker));
  }
  const client = idle.clients.get(found.client);
  if (client === undefined) return true;
  if (typeof found.position === "number") remove(client.takers, found.position);
  if (client.takers.at.size > 0) client.position ??= append(idle.turns, found.client);
  else {
    if (client.position !== null) remove(idle.turns, client.position);
    idle.clients.delete(found.client);
  }
  return true;
}

/** Notifies takers until there is one for each waiting job, and at least `minCount` if any job waits. */
export function notifyTakers(queue: IdleQueue, context: Context, minCount = 0): void {
  const { name, idle, waiting } = queue;
  if (idle.turns.at.size === 0 || waiting.size === 0 || queue.isPaused) return;
  for (let left = Math.max(minCount, waiting.size - idle.notified); left > 0; left--) {
    const id = shift(idle.turns);
    if (id === null) return;
    const client = idle.clients.get(id) as IdleClient;
    const taker = shift(client.takers) as string;
    if (firstOf(client.takers) === null) idle.clients.delete(id);
    else client.position = append(idle.turns, id);
    (idle.takers.get(taker) as IdleTaker).position = "notified";
    idle.notified++;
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
  idle.notified--;
  const client = idle.clients.get(late.client);
  if (client !== undefined && client.position !== null) {
    remove(idle.turns, client.position);
    client.position = null;
  }
  notifyTakers(queue, context, REPLACEMENTS);
}
