/** Finds the lasting state of a cluster that `conclave copy` does not move, because etcd can't carry it. */

import { hasCode, shorten } from "../../base/errors.ts";
import { actors } from "../../features/actors/machine/machine.ts";
import type { Client } from "../../features/client.ts";
import { custom } from "../../features/custom/machine.ts";
import { RATE_LIMITS } from "../../features/key-value/spaces.ts";
import { queues } from "../../features/queue/machine/machine.ts";
import { isSharedKey } from "../../features/rate-limit/placement.ts";
import { firstNameOf } from "../../features/shared/checks.ts";
import { readPages, readPrefix } from "../../features/shared/watch-state.ts";
import { KEY_START } from "./records.ts";

/** Returns a number with its noun, such as "2 jobs". */
export const counted = (count: number, one: string, many = `${one}s`): string => `${count} ${count === 1 ? one : many}`;

const MAX_KEY_SHOWN = 200;

const quote = (name: string): string => JSON.stringify(name);

/** Returns a line for each key that the target has rejected, with its reason. */
export const describeTooLarge = (noun: string, reasons: ReadonlyMap<string, string>): string[] =>
  [...reasons].map(([key, reason]) => `${noun} ${quote(shorten(key, MAX_KEY_SHOWN))}: ${reason.replace(/\.$/, "")}`);

/**
 * Returns a line for each thing that can't be moved. Locks and leases are not listed, because they end with their
 * processes.
 */
export async function findLeftBehind(client: Client): Promise<string[]> {
  const finders = [findQueues, findActors, findSentCalls, findStateMachine, findReservedKeys, findSharedCounters];
  return (await Promise.all(finders.map((find) => find(client)))).flat();
}

const MAX_NAMED_SCHEDULES = 10;

async function findQueues(client: Client): Promise<string[]> {
  const machine = client.machine(queues);
  const { entries } = await readPages(async (after) => {
    const { items, more } = await machine.list({ queue: "", after, limit: 1_000 });
    return { entries: items.map((queue) => ({ ...queue, key: queue.name })), more, revision: 0 };
  });
  const lines: string[] = [];
  for (const { name, counts, schedules, isPaused, limits } of entries) {
    const jobs = counts.waiting + counts.delayed + counts["waiting-children"] + counts.active;
    const named = schedules === 0 ? [] : await client.queue(name).getSchedules({ limit: MAX_NAMED_SCHEDULES });
    const parts = [
      ...(jobs > 0 ? [counted(jobs, "job")] : []),
      ...(counts.failed > 0 ? [counted(counts.failed, "failed job")] : []),
      ...named.map(({ id }) => `the schedule ${quote(id)}`),
      ...(schedules > named.length ? [counted(schedules - named.length, "more schedule")] : []),
      ...(Object.keys(limits).length > 0 ? ["its limits"] : []),
      ...(isPaused ? ["it is paused"] : []),
    ];
    if (parts.length > 0) lines.push(`queue ${quote(name)}: ${parts.join(", ")}`);
  }
  return lines;
}

const findActors = async (client: Client): Promise<string[]> =>
  (await client.machine(actors).counts())
    .filter(({ count }) => count > 0)
    .map(({ type, count }) => `actors of the type ${quote(type)}: ${count} with a saved state`);

const findSentCalls = async (client: Client): Promise<string[]> =>
  (await client.machine(actors).sentCounts()).map(
    ({ type, count }) => `actors of the type ${quote(type)}: ${counted(count, "one-way call")} without effect so far`,
  );

const findStateMachine = (client: Client): Promise<string[]> =>
  client
    .machine(custom)
    .exists()
    .then(
      () => ["the state of the option `machine`"],
      (error: unknown) => (hasCode(error, "MACHINE_INACTIVE") ? [] : Promise.reject(error)),
    );

async function findReservedKeys(client: Client): Promise<string[]> {
  const { entries } = await readPages(async (after) => {
    const page = await client.list("", { after, limit: 100 });
    const reserved = page.entries.filter(({ key }) => key < KEY_START);
    return { ...page, entries: reserved, more: page.more && reserved.length === page.entries.length };
  });
  const reason = "in etcd, a key must not be empty, nor begin with the byte 0x00 or 0x01";
  return entries.filter(({ isLeased }) => !isLeased).map(({ key }) => `key ${quote(key)}: ${reason}`);
}

async function findSharedCounters(client: Client): Promise<string[]> {
  const entries = await readPrefix(client.space(RATE_LIMITS), "", {});
  const names = new Set(entries.filter(({ key }) => isSharedKey(key)).map(({ key }) => firstNameOf(key)));
  return [...names].map((name) => `rate limiter ${quote(name)}: the counters that keys share after a flood`);
}
