/**
 * Counts the log entries, flushes and messages of common calls. Unlike times, these counts have no noise, so a small
 * increase can't hide. The expected values are the table in `costs.txt`. `COSTS=write` updates that table.
 */

// @node-only @other-packages

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { Queue, Worker, type WorkerOptions } from "bullmq";
import * as assert from "uvu/assert";
import { createBackend } from "../src/adapters/bullmq.ts";
import type { Network, Socket } from "../src/base/environment.ts";
import { UnrecoverableError } from "../src/features/queue/worker/unrecoverable.ts";
import { type Client, connect, defineActor, type Job, join } from "../src/index.ts";
import { realEnvironment } from "../src/os/real-environment.ts";
import { Prng } from "./simulator/engine/prng.ts";
import { virtualSuite } from "./support/suite.ts";
import { choosePorts, sleep, type VirtualHost } from "./support/virtual-time.ts";

const test = virtualSuite("costs");

const FILE = path.join(import.meta.dirname, "costs.txt");
const COUNTED = ["entries", "flushes", "messages"] as const;
type Costs = Record<(typeof COUNTED)[number], number>;

/** A call is repeated, so that a heartbeat that happens to fall into its time does not change the rounded count. */
const REPETITIONS = 20;
/** Long enough for the last acknowledgements of a call, and for a worker to wait again. */
const PAUSE_MS = 2;

const REAL_DATE = Date;

const counter = defineActor({ name: "counter", state: () => ({ n: 0 }), methods: { add: ({ state }) => ++state.n } });

function countMessages(network: Network, costs: Costs): Network {
  const count = <S extends Socket>(socket: S): S => {
    const { send } = socket;
    socket.send = (message) => {
      costs.messages++;
      send(message);
    };
    return socket;
  };
  return {
    connect: (url, options, handlers) => count(network.connect(url, options, handlers)),
    listen: (options, accept) => network.listen(options, (socket) => accept(count(socket))),
  };
}

/** Starts nodes with the default settings. Their timeouts do not depend on `CONCLAVE_TEST_SEED`. */
async function start({ disk }: VirtualHost, size: number) {
  globalThis.Date = REAL_DATE; // With a virtual `Date`, the backend for BullMQ would poll, to follow fake timers.
  const total: Costs = { entries: 0, flushes: 0, messages: 0 };
  disk.onOperation = (operation) => {
    if (operation === "sync") total.flushes++;
  };
  const prng = new Prng(1);
  const random = { ...realEnvironment.random, next: () => prng.next() };
  const environment = { ...realEnvironment, random, network: countMessages(realEnvironment.network, total) };
  const peers = Object.fromEntries((await choosePorts(size)).map((port) => [`n${port}`, `ws://127.0.0.1:${port}`]));
  const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir: `/${id}`, environment })));
  const opened: { close(): Promise<void> }[] = [...nodes];
  const open = <T extends (typeof opened)[number]>(one: T): T => opened[opened.push(one) - 1] as T;
  const read = (): Costs => ({ ...total, entries: Math.max(...nodes.map((node) => node.status().lastIndex)) });

  return {
    open,
    connect: async (options = {}) => open(await connect({ nodes: Object.values(peers), environment, ...options })),
    /** Returns the average costs of a call. A first call, which opens sessions and leases, does not count. */
    async measure(call: () => Promise<unknown>, repetitions = REPETITIONS): Promise<Costs> {
      await call();
      await sleep(PAUSE_MS);
      const before = read();
      for (let i = 0; i < repetitions; i++) await call().then(() => sleep(PAUSE_MS));
      const costs = read();
      for (const name of COUNTED) costs[name] = (costs[name] - before[name]) / repetitions;
      return costs;
    },
    async [Symbol.asyncDispose]() {
      for (const one of opened.toReversed()) await one.close();
    },
  };
}

type Cluster = Awaited<ReturnType<typeof start>>;

/** Starts a worker, and returns a function that adds a job and waits for its end. */
type StartWorker = (
  cluster: Cluster,
  client: Client,
  run: () => Promise<unknown>,
  options: Pick<WorkerOptions, "concurrency">,
) => () => Promise<unknown>;

const startOwnWorker: StartWorker = (_, client, run, options) => {
  const queue = client.queue("own");
  let end = (): void => {};
  queue.work(run, { ...options, onCompleted: () => end(), onError: () => end() });
  return () => Promise.all([queue.push(null), new Promise<void>((resolve) => (end = resolve))]);
};

const startBullWorker: StartWorker = ({ open }, client, run, options) => {
  const backend = createBackend(client);
  const queue = open(new Queue("bull", { connection: {} }, backend));
  let end = (): void => {};
  const worker = open(new Worker("bull", run, { connection: {}, ...options }, backend));
  worker.on("completed", () => end()).on("failed", () => end());
  return () => Promise.all([queue.add("job", {}), new Promise<void>((resolve) => (end = resolve))]);
};

/** Starts a worker for a workflow, and returns a function that starts some runs and waits for their end. */
function startWorkflow(client: Client, name: string, run: (job: Job<null>) => Promise<unknown>, runs = 1) {
  const queue = client.queue<null>(name);
  let [left, end] = [0, (): void => {}];
  queue.work(run, { concurrency: runs, onCompleted: () => void (--left === 0 && end()) });
  return () => {
    left = runs;
    const jobs = Array.from({ length: runs }, () => ({ data: null }));
    return Promise.all([queue.pushBulk(jobs), new Promise<void>((resolve) => (end = resolve))]);
  };
}

async function runTenSteps(job: Job<null>): Promise<void> {
  for (let i = 0; i < 10; i++) await job.step("step", () => i);
}

async function measureTable(host: VirtualHost, size: number): Promise<Record<string, Costs>> {
  await using cluster = await start(host, size);
  const { measure } = cluster;
  const client = await cluster.connect();
  const ownJob = startOwnWorker(cluster, client, async () => {}, { concurrency: 5 });
  const bullJob = startBullWorker(cluster, client, async () => {}, { concurrency: 5 });
  return {
    "an idle minute, with a worker of each API": await measure(() => sleep(60_000), 1),
    "`put`": await measure(() => client.put("key", "value")),
    "`get`": await measure(() => client.get("key")),
    "a job of `client.queue`": await measure(ownJob),
    "a job of BullMQ": await measure(bullJob),
    "a job with ten steps": await measure(startWorkflow(client, "steps", runTenSteps), 3),
    "eight such jobs at the same time": await measure(startWorkflow(client, "together", runTenSteps, 8), 1),
    "a job with one `sleep`": await measure(
      startWorkflow(client, "sleep", (job) => job.sleep("nap", 10)),
      3,
    ),
    "`lock` and `release`": await measure(async () => (await client.lock("door")).release()),
    "a call that changes an actor in another process": await cluster
      .connect({ actors: [counter] })
      .then(() => measure(() => client.actor(counter, "a").add())),
  };
}

test(
  "an idle minute and the common calls cost what costs.txt says",
  async (host) => {
    const [one, three] = [await measureTable(host, 1), await measureTable(host, 3)];
    const rows = Object.keys(one).map((name) => {
      const cells = COUNTED.map((what) =>
        [one, three].map((table) => Math.round(table[name]?.[what] ?? 0)).join(" / "),
      );
      return `| ${name} | ${cells.join(" | ")} |\n`;
    });
    const text = readFileSync(FILE, "utf8");
    const measured = text.replace(/(?<=--- \|\n)(\|.*\n)+/, rows.join(""));
    if (process.env["COSTS"] === "write") writeFileSync(FILE, measured);
    else assert.fixture(measured, text, "the costs have changed. If that is intended, run this file with COSTS=write");
  },
  { timeoutMs: 600_000 },
);

const RUNS = {
  "takes a while": () => sleep(100),
  "has a large result": async () => "x".repeat(10_000),
  fails: () => Promise.reject(new UnrecoverableError("on purpose")),
};

for (const [api, startWorker] of Object.entries({ "client.queue": startOwnWorker, BullMQ: startBullWorker })) {
  for (const [what, run] of Object.entries(RUNS)) {
    test(`a job of ${api} that ${what} takes three entries, with any concurrency`, async (host) => {
      for (const concurrency of [1, 5]) {
        await using cluster = await start(host, 1);
        const job = startWorker(cluster, await cluster.connect(), run, { concurrency });
        assert.is((await cluster.measure(job, 3)).entries, 3, `with a concurrency of ${concurrency}`);
      }
    });
  }

  test(`idle workers of ${api} take equal shares of a burst, also if their slots became free one by one`, async (host) => {
    await using cluster = await start(host, 1);
    const started = [0, 0, 0, 0];
    const run = (i: number): Promise<void> => {
      started[i] = (started[i] ?? 0) + 1;
      return sleep(10 * started[i]);
    };
    const clients = await Promise.all(started.map(() => cluster.connect()));
    const [add] = clients.map((client, i) => startWorker(cluster, client, () => run(i), { concurrency: 10 }));
    for (const share of [10, 4]) {
      await sleep(1_000);
      started.fill(0);
      for (let i = 0; i < share * started.length; i++) void add?.();
      await sleep(1_000);
      assert.equal(started, [share, share, share, share]);
    }
  });
}

test("a job takes three entries if a loop waits for it with take", async (host) => {
  await using cluster = await start(host, 1);
  const queue = (await cluster.connect()).queue("q");
  const job = () => Promise.all([queue.take().then((one) => one.ack()), sleep(PAUSE_MS).then(() => queue.push(null))]);
  assert.is((await cluster.measure(job, 3)).entries, 3);
});

test.run();
