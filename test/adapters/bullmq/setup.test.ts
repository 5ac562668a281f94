/** Tests how the backend for BullMQ gets its client, and when it closes the client. */

// @node-only @other-packages

import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { type ConnectionOptions, FlowProducer, Queue, QueueEvents, Worker } from "bullmq";
import { Redis } from "ioredis";
import * as assert from "uvu/assert";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { type ClusterNode, ConclaveError, join } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../../support/network.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { freePort } from "../../support/systems.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = suite("BullMQ: the setup");

const OPTIONS = { connection: {} };
const closeAll = (...all: { close(): Promise<void> }[]) => Promise.all(all.map((one) => one.close()));
const collectFailures = (): string[] => collectWarningsStartingWith("The backend for BullMQ can't start");

/** `start` always joins with the same port and disk. `areOpen` has an item for each node that it has started. */
async function prepare() {
  const environment = { ...realEnvironment, disk: new MemoryDisk() };
  const peers = { a: `ws://127.0.0.1:${await freePort()}` };
  const nodes: ClusterNode[] = [];
  afterTest(() => void closeAll(...nodes));
  const start = async (): Promise<ClusterNode> => {
    const node = await join({ id: "a", peers, dataDir: "data", environment, thread: false });
    nodes.push(node);
    return node;
  };
  return { start, areOpen: () => nodes.map((node) => node.status().role !== "stopped") };
}

test("objects that are older than the node work, share the node, and the last one closes it", async () => {
  const { start, areOpen } = await prepare();
  const backend = createBackend(start);
  const queue = new Queue("q", OPTIONS, backend);
  const events = new QueueEvents("q", OPTIONS, backend);
  const flows = new FlowProducer(OPTIONS, backend);
  const worker = new Worker("q", async ({ name }) => name, OPTIONS, backend);
  const [[added], first, second, { job }] = await Promise.all([
    once(events, "added"),
    queue.add("first", {}),
    queue.add("second", {}),
    flows.add({ queueName: "q", name: "parent", children: [{ queueName: "q", name: "child" }] }),
  ]);
  assert.equal([added.name, first.id, second.id], ["first", "1", "2"]);
  assert.is(await job.waitUntilFinished(events), "parent");
  await closeAll(worker, events, flows);
  assert.equal(areOpen(), [true]);
  await queue.disconnect();
  assert.equal(areOpen(), [false]);
});

test("calls before close get their responses, and only a new queue joins again", async () => {
  const { start, areOpen } = await prepare();
  const backend = createBackend(start);
  const first = new Queue("q", OPTIONS, backend);
  await Promise.all([first.add("a", {}), first.close()]);
  assert.is(await codeOf(first.add("b", {})), "CLOSED");
  const second = new Queue("q", OPTIONS, backend);
  assert.equal(await Promise.all([second.count(), second.close()]), [1, undefined]);
  assert.equal(areOpen(), [false, false]);
});

test("a queue that is created while the node closes waits for the port of that node", async () => {
  const { start, areOpen } = await prepare();
  let next: Queue | undefined;
  const warnings = collectFailures();
  const backend = createBackend(async () => {
    const node = await start();
    const close = async (): Promise<void> => {
      next ??= new Queue("q", OPTIONS, backend);
      await node.client.put("closing", "takes time");
      await node.close();
    };
    return { client: node.client, close };
  });
  await new Queue("q", OPTIONS, backend).close();
  await next?.add("a", {});
  await next?.close();
  assert.equal([areOpen(), warnings], [[false, false], []]);
});

test("objects that are closed at once leave no node, also if the join fails", async () => {
  const { start, areOpen } = await prepare();
  collectFailures();
  for (const backend of [createBackend(start), createBackend(() => Promise.reject(new Error("no disk")))]) {
    const worker = new Worker("q", async () => {}, OPTIONS, backend).on("error", () => {});
    const events = new QueueEvents("q", OPTIONS, backend).on("error", () => {});
    await closeAll(worker, events, new Queue("q", OPTIONS, backend), new FlowProducer(OPTIONS, backend));
  }
  assert.equal(areOpen(), [false]);
});

test.slow(
  "a failed join rejects the waiting calls, and workers and listeners continue after the next join",
  async () => {
    const { start } = await prepare();
    const warnings = collectFailures();
    let attempts = 0;
    const backend = createBackend(() =>
      ++attempts === 1 ? Promise.reject(new ConclaveError("DATABASE_UNREACHABLE", "It is down.")) : start(),
    );
    const queue = new Queue("q", OPTIONS, backend);
    const events = new QueueEvents("q", OPTIONS, backend).on("error", () => {});
    const worker = new Worker("q", async () => "done", OPTIONS, backend).on("error", () => {});
    assert.is(await codeOf(queue.add("a", {})), "DATABASE_UNREACHABLE");
    assert.match(warnings.join(), "It is down.");
    const completed = new Promise((resolve) => events.on("completed", ({ returnvalue }) => resolve(returnvalue)));
    await queue.add("b", {});
    assert.equal([await completed, attempts], ["done", 2]);
    await closeAll(worker, events, queue);
  },
);

test("the backend closes a client that its function returns, and no other client", async () => {
  const { client } = await (await prepare()).start();
  collectFailures();
  const add = (source: Parameters<typeof createBackend>[0]) => {
    const queue = new Queue("q", OPTIONS, createBackend(source));
    return queue.add("a", {}).finally(() => queue.close());
  };
  for (const source of [client, Promise.resolve(client), async () => client]) await add(source);
  assert.match(await add(async () => client).then(String, String), "calls `join` each time");
  assert.is(await codeOf(add(async () => undefined as never)), "INVALID_ARGUMENT");
});

test("the function does not run in the context of the request that creates the first queue", async () => {
  const { start } = await prepare();
  const tenant = new AsyncLocalStorage<string>();
  let seen: unknown;
  const backend = tenant.run("setup", createBackend, () => {
    seen = tenant.getStore();
    return start();
  });
  await tenant.run("request", () => new Queue("q", OPTIONS, backend).close());
  assert.is(seen, "setup");
});

const isRefusal = ({ code, message }: ConclaveError): boolean =>
  code === "INVALID_ARGUMENT" && /its own `prefix`/.test(message) && !message.includes("hunter2");

test("a constructor throws only if its connection names another database than an earlier one for its queue", async () => {
  const { client } = await (await prepare()).start();
  const first = new Queue("first", OPTIONS, createBackend(client));
  const pairs: readonly [ConnectionOptions, ConnectionOptions, boolean][] = [
    [{ db: 1 }, { db: 2 }, false],
    [{ host: "a" }, { host: "b", password: "hunter2" }, false],
    [{ url: "redis://:hunter2@a/1" }, { url: "redis://:hunter2@a/2" }, false],
    [{}, new Redis({ port: 6380, lazyConnect: true }), false],
    [{}, new Redis({ lazyConnect: true }), true],
    [{}, { host: "127.0.0.1", port: 6379, db: 0, maxRetriesPerRequest: null }, true],
    [{ url: "redis://ann:hunter2@a:1/2" }, { host: "a", port: 1, db: 2 }, true],
    [{ host: "a" }, (await first.getBackend().client) as ConnectionOptions, true],
  ];
  for (const [i, [earlier, connection, isSame]] of pairs.entries()) {
    for (const backend of [createBackend(client), createBackend(Promise.resolve(client))]) {
      const name = `database${i}`;
      const all = [{ connection: earlier }, { connection: { db: 9 }, prefix: "database" }];
      const queues = all.map((options) => new Queue(name, options, backend));
      if (isSame) queues.push(new Queue(name, { connection }, backend));
      else {
        assert.throws(() => new Queue(name, { connection }, backend), isRefusal);
        assert.throws(() => new Worker(name, async () => {}, { connection }, backend), isRefusal);
      }
      await closeAll(...queues);
    }
  }
  await first.close();
});

test("flows, and backends that turn out to have one client, fail their calls for a queue of another database", async () => {
  const { client } = await (await prepare()).start();
  const backend = createBackend(Promise.resolve(client));
  const queue = new Queue("q", { connection: { db: 1 } }, backend);
  const flows = new FlowProducer({ connection: { db: 2 } }, backend);
  assert.ok(await flows.add({ name: "a", queueName: "q" }).then(() => false, isRefusal));
  const other = createBackend(Promise.resolve(client));
  const refused = new Queue("q", { connection: { db: 2 } }, other).on("error", () => {});
  const unrelated = new Queue("unrelated", OPTIONS, other);
  assert.ok(await refused.add("a", {}).then(() => false, isRefusal));
  assert.equal([await queue.count(), await unrelated.count()], [0, 0]);
  await closeAll(queue, flows, refused, unrelated);
});

test("a limit for the stream of events causes no warning", async () => {
  const warnings = collectWarningsStartingWith('Queue "limited": ');
  const options = { ...OPTIONS, streams: { events: { maxLen: 100 } } };
  const queue = new Queue("limited", options, createBackend((await prepare()).start));
  await queue.add("a", {});
  await queue.close();
  assert.equal(warnings, []);
});

test("add warns of the option repeat of BullMQ 5, but not for a copy of a scheduler's job", async () => {
  const warnings = collectWarningsStartingWith('Queue "repeated": ');
  const queue = new Queue("repeated", OPTIONS, createBackend((await prepare()).start));
  const { opts } = await queue.upsertJobScheduler("daily", { every: 86_400_000 });
  await queue.add("copy", {}, { ...opts, jobId: "copy" });
  assert.equal(warnings, []);
  await queue.add("old", {}, { repeat: { every: 1_000 } } as object);
  await queue.close();
  assert.match(warnings.join(), /upsertJobScheduler/);
});

test("a worker with a lower maxValueBytes continues a scheduler", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = new Queue("scheduled", OPTIONS, createBackend(cluster.client));
  await queue.upsertJobScheduler("often", { every: 10, limit: 2 }, { data: "x".repeat(2_000) });
  const worker = new Worker(
    "scheduled",
    async () => {},
    OPTIONS,
    createBackend(await cluster.connect({ maxValueBytes: 1_000 })),
  );
  try {
    for (let i = 0; i < 2; i++) await once(worker, "completed");
  } finally {
    await closeAll(worker, queue);
  }
});

test.run();
