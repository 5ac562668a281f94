/** Redis, redlock and BullMQ behind the interfaces of works.ts. */

import { createRedisBackend, type Processor, Queue, Worker } from "bullmq";
import { Redis } from "ioredis";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { freePorts } from "../ports.ts";
import { createRedlock, DEFAULTS, RedisProcess } from "../redis/redis.ts";
import { LOCK_TTL_MS } from "../redis/system.ts";
import { nextFolder } from "../systems.ts";
import { backlogOf, listedBacklogOf } from "./bullmq.ts";
import { ORDER_SCHEMA, type Order } from "./data.ts";
import type { Setting } from "./servers.ts";
import * as works from "./works.ts";

/** Opens connections to one server, and closes them when the feature has been measured. */
export class RedisClients {
  readonly address: { readonly host: string; readonly port: number };
  readonly cleanUp: AsyncDisposableStack;

  constructor({ port }: RedisProcess, cleanUp: AsyncDisposableStack) {
    this.address = { host: "127.0.0.1", port };
    this.cleanUp = cleanUp;
  }

  connect(): Redis {
    return this.cleanUp.adopt(new Redis(this.address), (redis) => redis.disconnect());
  }

  queue(name: string): Queue {
    const queue = new Queue(name, { connection: this.address, defaultJobOptions: { removeOnComplete: true } });
    return this.cleanUp.adopt(queue, () => queue.close());
  }

  worker(name: string, run: Processor, concurrency = works.CONCURRENCY): Worker {
    const worker = new Worker(name, run, { connection: this.address, concurrency });
    return this.cleanUp.adopt(
      worker.on("failed", (_, error) => fail(error)),
      () => worker.close(),
    );
  }
}

type Use<Api> = (clients: RedisClients) => Api;

export const keys: Use<works.Store> = (clients) => {
  const redis = clients.connect();
  return {
    put: (key, order) => redis.set(key, JSON.stringify(order)),
    get: async (key) => JSON.parse((await redis.get(key)) ?? "null"),
  };
};

export const state: Use<works.Cart> = (clients) => {
  const { put, get } = keys(clients);
  return { set: (order) => put("cart", order), countLines: async () => (await get("cart"))?.lines.length ?? 0 };
};

const channelOf =
  (send: (redis: Redis, text: string) => Promise<unknown>): Use<works.Channel> =>
  (clients) =>
  async (onOrder) => {
    const [redis, subscriber] = [clients.connect(), clients.connect()];
    await subscriber.on("message", (_, text) => onOrder(JSON.parse(text))).subscribe("orders");
    return (order) => send(redis, JSON.stringify(order));
  };

export const topic = channelOf((redis, text) => redis.publish("orders", text));
export const watch = channelOf((redis, text) => redis.multi().set("watched", text).publish("orders", text).exec());

/** With its default settings, redlock waits 200 ms between its attempts, and gives up after ten. */
export const lock: Use<works.WithLock> = (clients) => {
  const redlock = createRedlock([clients.connect()], { retryCount: -1, retryDelay: 10, retryJitter: 5 });
  return (run) => redlock.using(["shared"], LOCK_TTL_MS, run);
};

const jobsOf =
  (name: string, parse: (order: Order) => Order): Use<works.Channel> =>
  (clients) =>
  async (onOrder) => {
    const queue = clients.queue(name);
    clients.worker(name, async ({ data }) => void parse(data)).on("completed", ({ data }) => onOrder(data));
    return (order) => queue.add("order", parse(order));
  };

export const jobs = jobsOf("orders", (order) => order);
/** Like `defineQueue`, it checks the data in the producer and in the worker. */
export const typedJobs = jobsOf("typed", (order) => ORDER_SCHEMA.parse(order));

/**
 * A job of BullMQ appends its tokens to a Redis Stream, without waiting for each write. An empty entry ends the stream.
 *
 * @param chunkMs the time for which the job collects tokens for one entry
 */
export const streams =
  (chunkMs: number): Use<works.Streams> =>
  (clients) =>
  async (askModel) => {
    const name = `answers-${chunkMs}`;
    const [queue, writer] = [clients.queue(name), clients.connect()];
    clients.worker(name, async ({ id }) => {
      const [tokens, writes]: [string[], Promise<unknown>[]] = [[], []];
      let writtenMs = performance.now();
      const write = (): void => {
        writes.push(writer.xadd(`${name}/${id}`, "*", "tokens", JSON.stringify(tokens.splice(0))));
        writtenMs = performance.now();
      };
      for await (const token of askModel()) {
        tokens.push(token);
        if (performance.now() - writtenMs >= chunkMs) write();
      }
      if (tokens.length > 0) write();
      write();
      await Promise.all(writes);
    });
    // A read blocks its connection, so each caller needs one.
    const readers = Array.from({ length: works.CONCURRENCY }, () => clients.connect());
    return async function* (caller) {
      const key = `${name}/${(await queue.add("question", null)).id}`;
      yield* readStream(readers[caller] as Redis, key);
      writer.unlink(key).catch(fail);
    };
  };

async function* readStream(reader: Redis, key: string): AsyncGenerator<string[]> {
  for (let cursor = "0"; ;) {
    const [[, entries = []] = []] = (await reader.xread("BLOCK", 0, "STREAMS", key, cursor)) ?? [];
    for (const [id, [, text = ""]] of entries) {
      const tokens: string[] = JSON.parse(text);
      if (tokens.length === 0) return;
      cursor = id;
      yield tokens;
    }
  }
}

/** Only the commercial edition of BullMQ has batches, so the worker runs single jobs. */
export const singleJobs: Use<works.WorkedBacklog> = (clients) => {
  const queue = clients.queue("batches");
  return {
    ...backlogOf(queue),
    async work(run) {
      const worker = clients.worker("batches", async ({ data }) => run([data]), works.BATCH_SIZE);
      return () => worker.close();
    },
    countUnfinished: () => queue.getJobCountByTypes("waiting", "delayed", "active"),
  };
};

export const bullmqPages: Use<works.ListedBacklog> = ({ address, cleanUp }) =>
  listedBacklogOf({ connection: address, backend: createRedisBackend }, cleanUp);

/** The backlog gets a new server, so that the snapshot has nothing else. Each start loads that snapshot. */
export async function backups({ cleanUp }: Setting): Promise<works.SavedBacklog> {
  const [port = 0] = await freePorts(1);
  const server = cleanUp.adopt(new RedisProcess(nextFolder(), port, DEFAULTS), (started) => started.kill());
  await server.start();
  const filling = cleanUp.use(new AsyncDisposableStack());
  const clients = new RedisClients(server, filling);
  return {
    ...backlogOf(clients.queue("saved")),
    async saveBackup() {
      await clients.connect().save();
      await filling.disposeAsync();
      await server.kill();
    },
    async restore() {
      await server.start();
      await using counting = new AsyncDisposableStack();
      const waiting = await new RedisClients(server, counting).queue("saved").getWaitingCount();
      return { waiting, stop: () => server.kill() };
    },
  };
}
