/** The features of Conclave, with the default options, behind the interfaces of works.ts. */

import { mkdir } from "node:fs/promises";
import * as path from "node:path";
import Keyv from "keyv";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { type Client, connect, defineQueue, hasCode, join, type Queue, saveBackup } from "../../../src/index.ts";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { startProcesses } from "../compare/conclave.ts";
import { nextFolder } from "../systems.ts";
import { listedBacklogOf } from "./bullmq.ts";
import { cart, ORDER_SCHEMA, type Order } from "./data.ts";
import type { Setting } from "./servers.ts";
import * as works from "./works.ts";

type Use<Api> = (client: Client, setting: Setting) => Api;

const REMOVED = { defaultJobOptions: { removeOnComplete: true } };

export const keys: Use<works.Store> = (client) => ({
  put: (key, order) => client.put(key, order),
  get: async (key) => (await client.get<Order>(key))?.value,
});

export const keyv: Use<works.Store> = (client) => {
  const cache = new Keyv<Order>({ store: keyvStore(client) });
  return { put: (key, order) => cache.set(key, order), get: (key) => cache.get(key) };
};

export const actor: Use<works.Cart> = (client) => client.actor(cart, "ann");

export const topic: Use<works.Channel> =
  (client, { cleanUp }) =>
  async (onOrder) => {
    cleanUp.use(await client.subscribe("orders", onOrder));
    return (order) => client.publish("orders", order);
  };

export const watch: Use<works.Channel> =
  (client, { cleanUp }) =>
  async (onOrder) => {
    const { signal } = cleanUp.adopt(new AbortController(), (controller) => controller.abort());
    const follow = async (): Promise<void> => {
      for await (const change of client.watch<Order>("watched", { signal })) {
        if (change.type === "put") onOrder(change.value);
      }
    };
    follow().catch((error: unknown) => hasCode(error, "ABORTED") || fail(error));
    return (order) => client.put("watched", order);
  };

export const lock: Use<works.WithLock> = (client) => (run) => client.withLock("shared", run);

export const rateLimiter: Use<works.TakeRequest> = (client) => {
  const limiter = client.rateLimiter("api", works.RATE_LIMIT);
  return async (user) => (await limiter.take(user)).remaining;
};

const channelOf =
  (queue: Pick<Queue<Order>, "work" | "push">, { cleanUp }: Setting): works.Channel =>
  async (onOrder) => {
    cleanUp.use(queue.work(() => {}, { concurrency: works.CONCURRENCY, onCompleted: ({ data }) => onOrder(data) }));
    return (order) => queue.push(order);
  };

export const jobs: Use<works.Channel> = (client, setting) => channelOf(client.queue("orders", REMOVED), setting);

export const typedJobs: Use<works.Channel> = (client, setting) =>
  channelOf(client.queue(defineQueue({ name: "typed", data: ORDER_SCHEMA }), REMOVED), setting);

export const streams: Use<works.Streams> =
  (client, { cleanUp }) =>
  async (askModel) => {
    const queue = client.queue<null>("answers");
    const concurrency = works.CONCURRENCY;
    cleanUp.use(queue.work(async (job) => void (await job.stream("answer", askModel())), { concurrency }));
    return async function* () {
      for await (const { items } of queue.readStreams<string>(await queue.push(null))) yield items;
    };
  };

export const workflows: Use<works.Workflows> =
  (client, { cleanUp }) =>
  async (workflow) => {
    const queue = client.queue<null>("workflows");
    cleanUp.use(queue.work((job) => workflow(job)));
    return async () => queue.result(await queue.push(null));
  };

const backlogOf = (queue: Queue<number>): works.Backlog => ({
  add: (numbers) => queue.pushBulk(numbers.map((data) => ({ data }))),
});

export const batches: Use<works.WorkedBacklog> = (client) => {
  const queue = client.queue<number>("batches", REMOVED);
  const options = { size: works.BATCH_SIZE, concurrency: works.PARALLEL_BATCHES };
  return {
    ...backlogOf(queue),
    async work(run) {
      const worker = queue.workBatch((batch) => run(batch.map(({ data }) => data)), options);
      return () => worker.close();
    },
    async countUnfinished() {
      const { waiting, delayed, active } = await queue.getJobCounts();
      return waiting + delayed + active;
    },
  };
};

export const bullmqPages: Use<works.ListedBacklog> = (client, { cleanUp }) =>
  listedBacklogOf({ connection: {}, backend: createBackend(client) }, cleanUp);

/** This program runs the built package, because the sources take much longer to load. */
const BUILT_NODE_PROGRAM = path.join(import.meta.dirname, "..", "backlog", "node-process.js");

/** The backlog gets a new cluster, so that the backup has nothing else. */
export async function backups({ cleanUp }: Setting): Promise<works.SavedBacklog> {
  const folder = nextFolder();
  await mkdir(folder, { recursive: true });
  const file = path.join(folder, "backlog.backup");
  const node = cleanUp.use(await join({ oneHost: true, dataDir: nextFolder() }));
  return {
    ...backlogOf(node.client.queue("saved")),
    saveBackup: () => saveBackup(node.client, file),
    async restore() {
      const dataDir = nextFolder();
      // Each start would warn that it has restored a backup.
      const variables = { OPTIONS: JSON.stringify({ oneHost: true, dataDir, restore: file }), NODE_NO_WARNINGS: "1" };
      const { stop } = await startProcesses(dataDir, BUILT_NODE_PROGRAM, [{}], variables);
      const client = await connect({ dataDir });
      const { waiting } = await client.queue("saved").getJobCounts();
      return { waiting, stop: () => client.close().then(stop) };
    },
  };
}
