/**
 * A cluster with a small memory quota. Clients flood a cache, and also one queue, machine, rate limiter or the
 * key-value store. In some runs, failed jobs fill the free memory, and the quota falls when a node restarts. All other
 * calls still have to succeed, and the values of a small namespace stay in their cache.
 */

import { keyvStore } from "../../../../src/adapters/keyv.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import type { Client } from "../../../../src/client.ts";
import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload } from "./feature.ts";
import { createFullActorWorkload } from "./full-actor-workload.ts";

/** The share of runs that fill the quota with actors instead. */
const FULL_ACTOR_CHANCE = 0.25;
/** Large enough that the 25 % which a flooded queue leaves hold another queue, and the sessions that open later. */
const QUOTAS_BYTES = [156, 157, 158, 159, 160].map((kib) => kib * 1024);
const FLOOD_BATCH = 5;
/** Small in a snapshot, unlike a text of the same size in memory. */
const VALUE = new Uint8Array(8);
const CACHED = "x".repeat(250);
const CACHED_BATCH = 13;
const WAIT_MS = 500;
/** The window is so long that a key which has reached its limit stays at the limit for the whole run. */
const RATE = { limit: 1, windowMs: 365 * 24 * 60 * 60 * 1_000 };
const LIMITED_BATCH = 20;
const FAILED_BATCH = 8;
/** This many failed jobs need more than the lower quota. */
const FAILED_BEFORE_FALL = 200;

class Shelves extends Tables {
  readonly items = this.addTable<{ readonly id: string; readonly sets: readonly Set<number>[] }>("items", {
    isExempt: true,
  });
}

/** Its items are large in memory, and small in snapshots. */
const shelves = defineMachine({
  name: "shelves",
  state: () => new Shelves(),
  commands: {
    add: ({ items }, id: string) => items.put(NO_NAME, { id, sets: [new Set([1]), new Set(), new Set()] }),
    remove: ({ items }, id: string) => items.delete(NO_NAME, id),
  },
});

/** Something that has its own limit in the quota: the key-value store, a machine, or one queue. */
interface Name {
  add(client: Client, id: string): Promise<unknown>;
  /** Returns whether the item existed. */
  remove(client: Client, id: string): Promise<boolean>;
}

const queueName = (queue: string): Name => ({
  add: (client, id) => client.queue(queue).push(0, { id }),
  remove: (client, id) => client.queue(queue).remove(id),
});

const FLOODED_QUEUE = "flooded";
const NAMES: readonly Name[] = [
  { add: (client, id) => client.put(id, VALUE), remove: async (client, id) => (await client.delete(id)).existed },
  { add: (client, id) => client.machine(shelves).add(id), remove: (client, id) => client.machine(shelves).remove(id) },
  queueName(FLOODED_QUEUE),
  queueName("other"),
];

export const createQuotaWorkload: CreateFeatureWorkload = (context) =>
  context.prng.chance(FULL_ACTOR_CHANCE) ? createFullActorWorkload(context) : createFloodWorkload(context);

const createFloodWorkload: CreateFeatureWorkload = ({ prng, report, count }) => {
  const flooder = prng.pick(NAMES.slice(0, -1));
  /**
   * True if a rate limiter is flooded in place of `flooder`. If both were flooded, the sessions of crashed clients
   * could fill the rest of this small quota.
   */
  const isLimiterFlooded = prng.chance(0.25);
  const callsPerKey = prng.pick([1, 2]);
  const hasOutage = prng.chance(0.5);
  /** Only beside a flooded limiter, because other floods would exceed the lower quota. */
  const canFall = isLimiterFlooded && hasOutage;
  const quotas = new Map<string, number>();
  const added: string[] = [];
  const rejected: string[] = [];
  let created = 0;
  let failedCount = 0;
  let isGuesserDenied = false;
  let hasSession = false;

  /** Called at each start of a node. */
  const quotaOf = (node: string): number => {
    const factor = canFall && failedCount < FAILED_BEFORE_FALL ? 1.5 : 1;
    if (!quotas.has(node) || canFall) quotas.set(node, factor * prng.pick(QUOTAS_BYTES));
    return quotas.get(node) as number;
  };

  /** The flooded cache has the same `space`, and no namespace. A full cluster can empty both, so it must not be full. */
  const keepSession = async ({ client }: Worker): Promise<void> => {
    const sessions = Object.assign(keyvStore(client), { namespace: "sessions" });
    if (!hasSession) hasSession = await sessions.set("ann", "logged in");
    else if (!(await sessions.has("ann")) && isLimiterFlooded) report("quota-shared", "a flood has evicted a session");
  };

  const flood = async ({ client }: Worker): Promise<void> => {
    const id = `item ${++created}`;
    try {
      await flooder.add(client, id);
      added.push(id);
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
      count("quotaRejections");
      rejected.push(id);
    }
  };

  /** A key that was denied stays denied, however many other keys follow. */
  const guessAndFlood = async ({ client }: Worker): Promise<void> => {
    const limiter = client.rateLimiter("logins", RATE);
    const guess = async (): Promise<void> => {
      const wasDenied = isGuesserDenied;
      if (!(await limiter.take("guesser")).allowed) isGuesserDenied = true;
      else if (wasDenied) report("rate-limit", "a flood has reset the limit of a key");
    };
    await Promise.all([guess(), guess()]);
    const keyOf = (): number => Math.floor(++created / callsPerKey);
    await Promise.all(Array.from({ length: LIMITED_BATCH }, () => limiter.take(keyOf())));
  };

  /** Cancelled jobs count as failed. A single job waits at a time, because its queue can be the flooded queue. */
  const failJobs = async ({ client, prng }: Worker): Promise<void> => {
    const queue = client.queue(prng.pick([FLOODED_QUEUE, "other"]));
    try {
      for (let i = 0; i < FAILED_BATCH; i++) {
        const id = `failed ${++created}`;
        await queue.push(VALUE, { id, delayMs: RATE.windowMs });
        await queue.cancel(id);
        failedCount++;
      }
    } catch (error) {
      if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
    }
  };

  /** Operations that must never fail with `QUOTA_EXCEEDED`. */
  const others: readonly ((worker: Worker) => Promise<unknown>)[] = [
    async ({ client, prng }) => {
      const [name, id] = [prng.pick(NAMES.filter((name) => name !== flooder)), `other ${prng.below(2)}`];
      await name.remove(client, id);
      await name.add(client, id);
    },
    ({ client }) => flooder.remove(client, added.pop() ?? "none"),
    async ({ client }) => {
      const id = rejected.pop() ?? "none";
      if (await flooder.remove(client, id)) report("quota-respected", `"${id}" exists, although it was rejected`);
    },
    async (worker) => {
      const job = await worker.client.queue(FLOODED_QUEUE).take({ signal: abortAfter(worker, WAIT_MS) });
      await job.ack();
    },
    async (worker) =>
      (await worker.client.lock("lock", { signal: abortAfter(worker, WAIT_MS), ttlMs: 1_000 })).release(),
    keepSession,
    ({ client, prng }) =>
      keyvStore(client).setMany(
        Array.from({ length: CACHED_BATCH }, () => ({
          key: `${++created}`,
          value: CACHED,
          ttl: prng.pick([0, 0, 0, 2_000]),
        })),
      ),
  ];

  return {
    machines: [shelves],
    quotaOf,
    work: async (worker) => {
      if (canFall && failedCount < FAILED_BEFORE_FALL) {
        await Promise.all(Array.from({ length: FAILED_BATCH }, () => failJobs(worker)));
        return;
      }
      if (hasOutage && worker.prng.chance(0.3)) return failJobs(worker);
      const isFlooding = worker.prng.chance(0.5);
      if (isFlooding && !isLimiterFlooded) {
        await Promise.all(Array.from({ length: FLOOD_BATCH }, () => flood(worker)));
        return;
      }
      try {
        await (isFlooding ? guessAndFlood : worker.prng.pick(others))(worker);
      } catch (error) {
        if (!hasCode(error, "QUOTA_EXCEEDED")) throw error;
        report("quota-shared", `a call of ${worker.name} that must fit into the quota fails: ${error.message}`);
      }
    },
    findUnreleased: async ({ client }) => {
      const lowest = Math.min(...(await client.cluster.members()).map(({ id }) => quotas.get(id) ?? 0));
      const wrong = (await client.cluster.status()).find((node) => "error" in node || node.quotaBytes !== lowest);
      return wrong === undefined ? null : `the quota of ${wrong.id} is not ${lowest}, that of the smallest member`;
    },
  };
};
