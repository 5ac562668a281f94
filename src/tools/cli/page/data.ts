/** Reads the data of a cluster for the live page: keys, locks, queues, services, machines, and virtual actors. */

import { inspect } from "node:util";
import type { Client } from "../../../client.ts";
import { actors } from "../../../features/actors/machine.ts";
import { SERVICES } from "../../../features/key-value/spaces.ts";
import { locks } from "../../../features/lock/machine.ts";
import { BUILT_IN_MACHINES } from "../../../features/machines.ts";
import { queues } from "../../../features/queue/machine.ts";
import { decodeInstance } from "../../../features/registry/client.ts";
import { nameOf } from "../../../features/shared/checks.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../../platform/errors.ts";
import { findMissingScope, type Identity, KEY_VALUE_STORE, scopeOf } from "../../../platform/security/rights.ts";
import type { ActorProcessView, LiveData, Part, QueueView } from "../../../transport/protocol/live-data.ts";
import { readablePrefixes } from "./identity.ts";

const KEYS_MAX = 200;
const OTHERS_MAX = 50;
/** The most dead letters of each queue. */
const DEAD_JOBS_MAX = 5;
/** The most actors of each process. */
const BUSIEST_MAX = 10;
const TEXT_LENGTH_MAX = 300;
const TIMEOUT = { timeoutMs: 2_000 };

interface DataRequest {
  /** The start of the names of keys, locks, queues and services. */
  readonly prefix: string;
  /** The last key of the page before; "" for the first page. */
  readonly after: string;
}

export async function readData(client: Client, identity: Identity, request: DataRequest): Promise<LiveData> {
  const { prefix, after } = request;
  const prefixesOf = (name: string): readonly string[] => readablePrefixes(identity, name, prefix);
  const [keys, lockPart, queuePart, instances, machines, actorPart] = await Promise.all([
    readPart(prefixesOf(KEY_VALUE_STORE), KEYS_MAX, async (prefix, limit) => {
      const { entries, more } = await client.list(prefix, { after, limit, ...TIMEOUT });
      return { items: entries.map((entry) => ({ ...entry, value: textOf(entry.value) })), more };
    }),
    readPart(prefixesOf(locks.name), OTHERS_MAX, async (name, limit) => {
      const { items, more } = await client.machine(locks).list({ name, after: "", limit }, TIMEOUT);
      const withTexts = items.map((lock) => ({
        ...lock,
        holders: lock.holders.map(({ token, value }) => ({ token, value: value === null ? null : textOf(value) })),
      }));
      return { items: withTexts, more };
    }),
    readPart(prefixesOf(queues.name), OTHERS_MAX, async (queue, limit) => {
      const { items, more } = await client.machine(queues).list({ queue, after: "", limit }, TIMEOUT);
      const withDeadJobs = items.map(async (queue) => {
        const mayRead = findMissingScope(identity, [scopeOf(queues.name, "manage", queue.name)]) === null;
        return { ...queue, deadJobs: queue.dead > 0 && mayRead ? await readDeadJobs(client, queue.name) : [] };
      });
      return { items: await Promise.all(withDeadJobs), more };
    }),
    readPart(prefixesOf(SERVICES), OTHERS_MAX, async (prefix, limit) => {
      const { entries, more } = await client.space(SERVICES).list(prefix, { limit, ...TIMEOUT });
      const items = entries.flatMap((entry) => {
        const instance = decodeInstance(entry);
        if (instance === undefined) return [];
        const { id, address, meta } = instance;
        return { service: nameOf(entry.key), id, address: textOf(address), meta: meta === null ? null : textOf(meta) };
      });
      return { items, more };
    }),
    readPart([""], Number.POSITIVE_INFINITY, async () => {
      const all = await client.machines(TIMEOUT);
      return { items: all.filter(({ name }) => !BUILT_IN_MACHINES.some((own) => own.name === name)), more: false };
    }),
    readPart(
      readablePrefixes(identity, actors.name, "", ["host"]).includes("") ? [prefix] : [],
      BUSIEST_MAX,
      async (prefix, limit) => {
        const processes = await client.actors.status(TIMEOUT);
        const items = processes.map((one) => ({
          ...one,
          busiest: one.busiest
            .map(withActorTexts)
            .filter(({ name }) => name.startsWith(prefix))
            .slice(0, limit),
        }));
        return { items, more: false };
      },
    ),
  ]);
  return { keys, locks: lockPart, queues: queuePart, instances, machines, actors: actorPart };
}

/** Reads the first items whose names start with one of the prefixes, which are sorted. */
async function readPart<Item>(
  prefixes: readonly string[],
  limit: number,
  read: (prefix: string, limit: number) => Promise<{ readonly items: readonly Item[]; readonly more: boolean }>,
): Promise<Part<Item>> {
  if (prefixes.length === 0) return { items: null, reason: "The key of this page does not allow to read them." };
  const items: Item[] = [];
  try {
    for (const [i, prefix] of prefixes.entries()) {
      const page = await read(prefix, limit - items.length);
      items.push(...page.items);
      const isLast = i === prefixes.length - 1;
      if (page.more || items.length >= limit) return { items, more: page.more || !isLast };
    }
    return { items, more: false };
  } catch (error) {
    return { items: null, reason: reasonOf(error) };
  }
}

type ActorView = ActorProcessView["busiest"][number];

/** Other processes send these values, so they can have any type and length. */
const withActorTexts = ({ name, running, waiting, calls, lastError }: ActorView): ActorView => ({
  name: textOf(name),
  running: running === null ? null : textOf(running),
  waiting: Number(textOf(waiting)),
  calls: Number(textOf(calls)),
  lastError: lastError === null ? null : textOf(lastError),
});

async function readDeadJobs(client: Client, queue: string): Promise<QueueView["deadJobs"]> {
  const found: { id: string; item: string; attempts: number }[] = [];
  for await (const { id, item, attempts } of client.queue(queue).dead(TIMEOUT)) {
    found.push({ id, item: textOf(item), attempts });
    if (found.length === DEAD_JOBS_MAX) break;
  }
  return found;
}

/** Runs a query of any machine, and returns its result as text. @throws ConclaveError, Rejection, SyntaxError */
export async function runQuery(client: Client, name: string, query: string, args: string): Promise<string> {
  const found = (await client.machines(TIMEOUT)).find((each) => each.name === name);
  if (found === undefined || !found.queries.includes(query)) {
    throw invalidArgument(`There is no query "${query}" of a machine "${name}".`);
  }
  const result = await client.queryMachine(found, query, args.trim() === "" ? undefined : JSON.parse(args), TIMEOUT);
  return inspect(result, { depth: 8 });
}

/** @throws the error if it is unexpected */
export function reasonOf(error: unknown): string {
  if (error instanceof ConclaveError || error instanceof Rejection || error instanceof SyntaxError) {
    return messageOf(error);
  }
  throw error;
}

/** Returns a value as a short text: bytes as hexadecimal digits, objects as JavaScript shows them. */
export function textOf(value: unknown): string {
  const text =
    value instanceof Uint8Array
      ? `0x${Buffer.from(value.subarray(0, TEXT_LENGTH_MAX)).toString("hex")}`
      : typeof value === "string"
        ? value
        : inspect(value, { breakLength: Number.POSITIVE_INFINITY, depth: 8 });
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)} …` : text;
}
