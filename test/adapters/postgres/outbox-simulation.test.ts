/**
 * The outbox in virtual time, under random faults. `CONCLAVE_TEST_SEED=100 SEEDS=500` runs the seeds from 100 to 599.
 */

// @deno-in-full @bun-in-full
// @own-process: it hides process warnings.

import * as assert from "uvu/assert";
import type { Connection } from "../../../src/adapters/postgres/connection.ts";
import { Mover } from "../../../src/adapters/postgres/mover.ts";
import { OutboxTable } from "../../../src/adapters/postgres/outbox.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { Client } from "../../../src/index.ts";
import { standardClock, standardRandom } from "../../../src/platform/runtime/clock.ts";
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
const LOSSES: readonly Loss[] = ["request", "answer", "delay"];
/** No worker runs during the faults, so the second queue is soon full. */
const MAX_ITEMS = { a: 100_000, full: 20, z: 100_000 };
const NAMES = ["a", "full", "z"] as const;

/** Starts a mover beside that of the holder, as a deposed holder has one. `around` runs each of its statements. */
function startMover(
  database: OutboxDatabase,
  client: Client,
  signal: AbortSignal,
  around: <T>(execute: () => Promise<T>, text: string) => Promise<T>,
): Mover {
  const run: Connection["run"] = (_, use) =>
    use((text, values = []) => around(() => database.execute(text, values), text), false);
  const mover = new Mover(new OutboxTable({ connection: { run }, schema: "s" }), client, standardClock);
  void mover.run(signal);
  return mover;
}

async function simulate(host: VirtualHost, prng: Prng): Promise<void> {
  Object.assign(standardRandom, { next: () => prng.next() });
  const database = new OutboxDatabase();
  const committed = { a: [] as number[], full: [] as number[], z: [] as number[] };
  const replicas = new Set<Replica>();
  const ended = new AbortController();
  let [started, jobs] = [0, 0];

  async function transact(client: Client): Promise<void> {
    const name = prng.pick(NAMES);
    const numbers = Array.from({ length: prng.pick([1, 1, 2, 11]) }, () => ++jobs);
    const transaction = database.begin();
    const queue = client.queue(name, { maxItems: MAX_ITEMS[name] });
    await queue.pushBulk(
      numbers.map((data) => ({ data })),
      { transaction },
    );
    await sleep(prng.skewed(0, 3_000));
    if (ended.signal.aborted || prng.chance(0.2)) return;
    transaction.commit();
    committed[name].push(...numbers);
  }

  async function run(replica: Replica): Promise<void> {
    const { client } = await replica.joined;
    const killed = new AbortController();
    const pause = (): Promise<void> => new Promise((resolve) => replica.setTimer(prng.between(0, 300), resolve));
    startMover(database, client, killed.signal, async (execute) => {
      await pause();
      const rows = await execute();
      await pause();
      if (prng.chance(0.1)) throw new Error("The answer is lost.");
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
  const taken = { a: [] as unknown[], full: [] as unknown[], z: [] as unknown[] };
  for (const name of NAMES) client.queue(name).work(({ data }) => void taken[name].push(data), { concurrency: 100 });
  while (database.rows.length > 0) await sleep(500);
  await sleep(3_000);
  for (const name of NAMES) assert.equal(taken[name].toSorted(), committed[name].toSorted(), name);
  const { receipts } = await client.machine(queues).deleteReceipts({ receipts: [] }, LONG_TIMEOUT);
  assert.ok(receipts.length <= 36, `${receipts.length} receipts are left`);
}

for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
  test(`each committed job is added once, and no other: seed ${seed}`, (host) => simulate(host, new Prng(seed)));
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
    const rows = names.map((queue, i) => ({ queue, id: `${i}`, data: "1", options: '{"maxItems": 1}' }));
    await transaction.query("", [JSON.stringify(rows)]);
    transaction.commit();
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
