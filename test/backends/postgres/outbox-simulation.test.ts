/**
 * The outbox in virtual time, under random faults. `CONCLAVE_TEST_SEED=100 SEEDS=500` runs the seeds from 100 to 599.
 */

// @slow
// @own-process: it hides process warnings.

import * as assert from "uvu/assert";
import type { DatabaseConnection } from "../../../src/backends/postgres/connection.ts";
import { Mover } from "../../../src/backends/postgres/mover.ts";
import { OutboxTable } from "../../../src/backends/postgres/outbox.ts";
import { standardClock, standardRandom } from "../../../src/base/async/clock.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { Client } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { OutboxDatabase } from "./simulation/outbox.ts";
import { type Loss, Replica } from "./simulation/replica.ts";

const test = virtualSuite("PostgreSQL: outbox in simulation");
process.removeAllListeners("warning");

const FIRST_SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const SEEDS = Number(process.env["SEEDS"] ?? 2);
const FAULTS = 8;
const MAX_FREEZE_MS = 6_000;
const LONG_TIMEOUT = { timeoutMs: 120_000 };
const LOSSES: readonly Loss[] = ["request", "response", "delay"];
/** No worker runs during the faults, so the second queue is soon full. */
const MAX_JOBS = { a: 100_000, full: 20, z: 100_000 };
const NAMES = ["a", "full", "z"] as const;

type Name = (typeof NAMES)[number];

/** The call that has added a job, or might have. The times count events, because virtual time stands still within a step. */
interface Addition {
  readonly name: Name;
  readonly startedAt: number;
  /** Infinite if the call has not succeeded. */
  endedAt: number;
}

/** Starts a mover beside that of the holder, as a deposed holder has one. `around` runs each of its statements. */
function startMover(
  database: OutboxDatabase,
  client: Client,
  signal: AbortSignal,
  around: <T>(execute: () => Promise<T>, text: string) => Promise<T>,
): Mover {
  const run: DatabaseConnection["run"] = (_, use) =>
    use((text, values = []) => around(() => database.execute(text, values), text), false);
  const mover = new Mover(new OutboxTable({ connection: { run }, schema: "s" }), standardClock, "deposed");
  void mover.run(client, signal);
  return mover;
}

async function simulate(host: VirtualHost, prng: Prng): Promise<void> {
  Object.assign(standardRandom, { next: () => prng.next() });
  const database = new OutboxDatabase();
  const additions = new Map<number, Addition>();
  const replicas = new Set<Replica>();
  const ended = new AbortController();
  const missed: string[] = [];
  let [started, jobs, now] = [0, 0, 0];

  const queueOf = (client: Client, name: Name) => client.queue<number>(name, { maxJobs: MAX_JOBS[name] });
  const addedTo = (name: Name): number[] =>
    [...additions].flatMap(([job, addition]) => (addition.name === name && addition.endedAt <= now ? [job] : []));

  async function add(name: Name, numbers: readonly number[], call: () => Promise<unknown>): Promise<void> {
    const addition = { name, startedAt: ++now, endedAt: Number.POSITIVE_INFINITY };
    for (const job of numbers) additions.set(job, addition);
    await call();
    addition.endedAt = ++now;
  }

  async function transact(client: Client): Promise<void> {
    const name = prng.pick(NAMES);
    const numbers = Array.from({ length: prng.pick([1, 1, 2, 11, 14]) }, () => ++jobs);
    const transaction = database.begin();
    await queueOf(client, name).pushBulk(
      numbers.map((data) => ({ data })),
      { transaction },
    );
    await sleep(prng.skewed(0, 3_000));
    if (ended.signal.aborted || prng.chance(0.2)) return;
    await add(name, numbers, transaction.commit);
    if (prng.chance(0.7)) await follow(name).catch(() => {});
  }

  /** Makes a call right after a commit, in any process. */
  async function follow(name: Name): Promise<void> {
    const queue = queueOf((await pick().joined).client, name);
    if (name === "full" || prng.chance(0.5)) {
      const job = ++jobs;
      return add(name, [job], () => queue.push(job));
    }
    const expected = addedTo(name).length;
    const { waiting } = await queue.getJobCounts();
    if (waiting < expected && !ended.signal.aborted)
      missed.push(`${name} has ${waiting} jobs after ${expected} were added`);
  }

  async function run(replica: Replica): Promise<void> {
    const { client } = await replica.joined;
    const killed = new AbortController();
    const pause = (): Promise<void> => new Promise((resolve) => replica.setTimer(prng.between(0, 300), resolve));
    startMover(database, client, killed.signal, async (execute) => {
      await pause();
      const rows = await execute();
      await pause();
      if (prng.chance(0.1)) throw new Error("The response is lost.");
      return rows;
    });
    for (; replicas.has(replica) && !ended.signal.aborted; await sleep(prng.between(0, 1_000))) void transact(client);
    killed.abort();
  }

  function start(): void {
    const replica = new Replica(host, database, `r${++started}`, { onEvent: () => {} });
    replicas.add(replica);
    run(replica).catch(() => replicas.delete(replica) && start());
  }

  const pick = (): Replica => prng.pick([...replicas]);
  const lose = (victims: Iterable<Replica>, rate: number, losses: readonly Loss[]): void => {
    for (const replica of victims) replica.getLoss = () => (prng.chance(rate) ? prng.pick(losses) : null);
  };
  const replace = (replica: Replica): void => {
    replicas.delete(replica);
    replica.kill();
    start();
  };
  const faults: (() => void)[] = [
    () => lose(replicas, 0.2, LOSSES),
    () => lose([pick()], 1, [prng.pick([...LOSSES, "silence"])]),
    () => pick().freeze(prng.between(1_000, MAX_FREEZE_MS)),
    () => replace(pick()),
    () => {
      for (const replica of [...replicas]) replace(replica);
    },
  ];

  start();
  start();
  for (let i = 0; i < FAULTS; i++) {
    prng.pick(faults)();
    await sleep(prng.between(0, 8_000));
    if (prng.chance(0.6)) lose(replicas, 0, []);
  }
  ended.abort();
  lose(replicas, 0, []);
  await sleep(MAX_FREEZE_MS);
  const { client } = await new Replica(host, database, "worker", { onEvent: () => {} }).joined;
  while (database.rows.some(({ queue }) => queue !== "full")) await sleep(500);
  const taken = { a: [] as number[], full: [] as number[], z: [] as number[] };
  for (const name of NAMES) queueOf(client, name).work(({ data }) => void taken[name].push(data), { concurrency: 100 });
  // The full queue now repeatedly gets free capacity, which a later job must not take.
  for (; database.rows.length > 0; await sleep(prng.between(0, 500))) await follow("full").catch(() => {});
  await sleep(3_000);
  assert.equal(missed, []);
  for (const name of NAMES) {
    const once = new Set(taken[name]);
    assert.is(once.size, taken[name].length, `${name} has a job twice`);
    assert.equal(
      addedTo(name).filter((job) => !once.has(job)),
      [],
      `${name} has lost jobs`,
    );
    let lastStartedAt = 0;
    for (const job of taken[name]) {
      const addition = additions.get(job);
      assert.ok(addition?.name === name, `job ${job} was never committed for ${name}`);
      assert.ok(addition.endedAt > lastStartedAt, `a later job has overtaken job ${job} in ${name}`);
      lastStartedAt = Math.max(lastStartedAt, addition.startedAt);
    }
  }
  const { receipts } = await client.machine(queues).deleteReceipts({ receipts: [] }, LONG_TIMEOUT);
  assert.ok(receipts.length <= 36, `${receipts.length} receipts are left`);
}

for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
  const addTest = seed === FIRST_SEED ? test : test.virtual.slow;
  addTest(`each committed job is added once and before every later call, and no other job: seed ${seed}`, (host) =>
    simulate(host, new Prng(seed)),
  );
}

test("an idle cluster reads the outbox once a second, and a mover that is woken reads it at once", async (host) => {
  const database = new OutboxDatabase();
  const [{ client }] = [await new Replica(host, database, "a").joined, await new Replica(host, database, "b").joined];
  database.reads = 0;
  await sleep(10_000);
  assert.ok(database.reads >= 9 && database.reads <= 10, `${database.reads} reads in 10 s`);
  let reads = 0;
  const ended = new AbortController();
  const mover = startMover(database, client, ended.signal, (execute) => execute().finally(() => reads++));
  await sleep(10);
  mover.wake();
  await sleep(10);
  ended.abort();
  assert.is(reads, 2);
});

test("calls do not read the outbox until a transaction has used it, and then calls that arrive together share a read", async (host) => {
  const database = new OutboxDatabase();
  const { client } = await new Replica(host, database, "a").joined;
  const queue = client.queue<number>("mails");
  await queue.push(0);
  const [before, startMs] = [database.reads, standardClock.nowMs()];
  for (let i = 0; i < 50; i++, await sleep(130)) await queue.getJob(await queue.push(i));
  assert.ok(
    database.reads - before <= 1 + (standardClock.nowMs() - startMs) / 1_000,
    "only the reads of an idle mover",
  );
  await database.begin().commit();
  await sleep(5_000);
  database.reads = 0;
  await Promise.all(Array.from({ length: 100 }, (_, i) => queue.push(i)));
  assert.ok(database.reads >= 1 && database.reads <= 2, `${database.reads} reads`);
});

for (const phaseMs of [0, 300, 600, 900]) {
  test(`a call sees the first job that is ever committed, ${phaseMs} ms after a read of the outbox`, async (host) => {
    const database = new OutboxDatabase();
    const queue = (await new Replica(host, database, "a").joined).client.queue("mails");
    await queue.getJobCounts();
    await sleep(phaseMs);
    const transaction = database.begin();
    await queue.push(1, { transaction });
    await transaction.commit();
    assert.is((await queue.getJobCounts()).waiting, 1);
  });
}

test("a client without the storage in PostgreSQL rejects the option, and names the remedy", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("mails");
  const transaction = new OutboxDatabase().begin();
  assert.is(await codeOf(queue.pushBulk([{ data: 1 }], { transaction })), "NOT_SUPPORTED");
  assert.match(await queue.push(1, { transaction }).catch(String), "storage: postgres(url)");
});

test("a new job does not wait until all full queues were tried again, and each full queue gets its turn", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const database = new OutboxDatabase();
  const insert = async (names: readonly string[]): Promise<void> => {
    const transaction = database.begin();
    const rows = names.map((queue, i) => ({ queue, id: `${i}`, data: "1", options: '{"maxJobs": 1}' }));
    await transaction.query("", [JSON.stringify(rows)]);
    await transaction.commit();
  };
  const ended = new AbortController();
  startMover(database, cluster.client, ended.signal, (execute) => sleep(300).then(execute));
  await insert(Array.from({ length: 240 }, (_, i) => `full ${i % 120}`));
  while (database.rows.some(({ state }) => state !== "waiting")) await sleep(100);
  for (const name of ["z", "y", "x"]) {
    const before = database.reads;
    await insert([name]);
    await cluster.client.queue(name).take();
    assert.ok(database.reads - before <= 3, `${database.reads - before} reads`);
  }
  for (let i = 0; i < 2; i++) await (await cluster.client.queue("full 99").take()).ack();
  ended.abort();
});

test.run();
