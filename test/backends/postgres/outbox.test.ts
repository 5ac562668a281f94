/** `push` with `transaction`, on a real PostgreSQL. Faults are in `outbox-simulation.test.ts`. */

// @slow
// @own-process: it listens for process warnings.

import { readFileSync } from "node:fs";
import pg from "pg";
import * as assert from "uvu/assert";
import type { DatabaseConnection } from "../../../src/backends/postgres/connection.ts";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { OutboxTable } from "../../../src/backends/postgres/outbox.ts";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { tracing } from "../../../src/base/tracing.ts";
import { ROW_OPTIONS } from "../../../src/features/queue/options.ts";
import { type ChildJob, connect, join, type Queue, type StorageOptions } from "../../../src/index.ts";
import { encodeBase64 } from "../../../src/os/network/http.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";

const test = suite("PostgreSQL: outbox");
const getServer = sharedPostgres(test);
const warnings: string[] = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));
let schemas = 0;

const closers: (() => Promise<unknown>)[] = [];

/** Adds a test, and closes its connections before the next one starts or the server stops. */
const slow = (name: string, body: () => Promise<void>): void =>
  test.slow(name, async () => {
    try {
      await body();
    } finally {
      for (const close of closers.splice(0)) await close();
    }
  });

type Use = (transaction: object) => Promise<unknown>;

async function startUnused(options: Omit<StorageOptions, "storage"> = {}, database = "postgres") {
  const url = (await getServer()).url.replace(/postgres$/, database);
  const schema = `s${++schemas}`;
  const storage = postgres(url, { schema });
  const node = await join({ storage, ...options });
  const pool = new pg.Pool({ connectionString: url });
  closers.push(() => {
    node.client.work.giveUp(); // A test can leave a lock or a job behind.
    return node.close().then(() => pool.end());
  });
  const sql = async (text: string) => (await pool.query(text.replaceAll("conclave.", `${schema}.`))).rows;
  async function transact<T>(use: (transaction: pg.PoolClient) => Promise<T>): Promise<T> {
    const transaction = await pool.connect();
    try {
      await transaction.query("BEGIN");
      return await use(transaction);
    } catch (error) {
      await transaction.query("ROLLBACK");
      throw error;
    } finally {
      await transaction.query("COMMIT");
      transaction.release();
    }
  }
  const whenLeft = (states: string): Promise<unknown> =>
    eventually(`the rows "${states}"`, async () => {
      const rows = await sql("SELECT state FROM conclave.outbox ORDER BY position");
      return rows.map(({ state }) => state).join(" ") === states;
    });
  return { client: node.client, url, schema, storage, pool, sql, transact, whenLeft };
}

/** Marks the outbox as used, so that the test does not wait for the delay of the first commit. */
async function start(...given: Parameters<typeof startUnused>) {
  const store = await startUnused(...given);
  await store.sql("SELECT setval('conclave.outbox_use', 3); INSERT INTO conclave.outbox (queue) VALUES ('first')");
  await store.whenLeft("");
  return store;
}

const waitingIn = async <T>(queue: Queue<T>): Promise<T[]> =>
  (await queue.getJobs({ state: "waiting", limit: Number.POSITIVE_INFINITY })).map(({ data }) => data);

/** Hides the declarations of the libraries from the compiler, which would take long to check them. */
const load = (name: string) => import(name);

async function openTypeOrm(url: string) {
  const db = await new (await load("typeorm")).DataSource({ type: "postgres", url }).initialize();
  closers.push(() => db.destroy());
  return db;
}

/** Returns, for each library, its pool and a function that runs a transaction. Prisma is in `drivers.test.ts`. */
const LIBRARIES: Record<
  string,
  (store: Awaited<ReturnType<typeof start>>) => Promise<[object, (use: Use) => unknown]>
> = {
  pg: async ({ pool, transact }) => [pool, transact],
  async Drizzle({ pool }) {
    const db = (await load("drizzle-orm/node-postgres")).drizzle(pool);
    return [db, (use) => db.transaction(use)];
  },
  async Kysely({ pool }) {
    const { Kysely, PostgresDialect, CamelCasePlugin } = await load("kysely");
    const db = new Kysely({ dialect: new PostgresDialect({ pool }), plugins: [new CamelCasePlugin()] });
    return [db, (use) => db.transaction().execute(use)];
  },
  async Knex({ url }) {
    const db = (await load("knex")).default({ client: "pg", connection: url });
    closers.push(() => db.destroy());
    return [db, (use) => db.transaction(use)];
  },
  async "an EntityManager of TypeORM"({ url }) {
    const db = await openTypeOrm(url);
    return [db.manager, (use) => db.transaction(use)];
  },
  async "a QueryRunner of TypeORM"({ url }) {
    const runner = (await openTypeOrm(url)).createQueryRunner();
    return [runner, (use) => runner.manager.transaction(() => use(runner))];
  },
  async Sequelize({ url }) {
    const db = new (await load("sequelize")).Sequelize(url, { logging: false });
    closers.push(() => db.close());
    return [db, (use) => db.transaction(use)];
  },
  async "postgres.js"({ url }) {
    const db = (await load("postgres")).default(url);
    closers.push(() => db.end());
    return [db, (use) => db.begin(use)];
  },
};

for (const [name, open] of Object.entries(LIBRARIES)) {
  slow(`with ${name}, a job is added by a commit, not by a rollback, and a pool is rejected`, async () => {
    const store = await start();
    const [pool, transact] = await open(store);
    const queue = store.client.queue("mails");
    const undone = transact((transaction) => queue.push("no", { transaction }).then(() => Promise.reject("undone")));
    assert.is(await Promise.resolve(undone).catch(String), "undone");
    assert.is(await codeOf(queue.push("no", { transaction: pool })), "INVALID_ARGUMENT");
    await transact((transaction) => queue.push("it's $1 ?", { transaction }));
    await store.whenLeft("");
    assert.equal(await waitingIn(queue), ["it's $1 ?"]);
  });
}

slow("a client of pg is rejected before its BEGIN and after its COMMIT", async () => {
  const { client, pool, transact } = await start();
  const push = (transaction: object) => codeOf(client.queue("mails").push("ann", { transaction }));
  const idle = await pool.connect();
  const beforeBegin = await push(idle).finally(() => idle.release());
  const afterCommit = await push(await transact(async (transaction) => transaction));
  assert.equal([beforeBegin, afterCommit], ["INVALID_ARGUMENT", "INVALID_ARGUMENT"]);
});

slow("all data arrives unchanged and in order, also from connect, and in more than one batch", async () => {
  const { storage, transact, whenLeft } = await start();
  await using client = await connect({ storage });
  const queue = client.queue("mails");
  const special = [undefined, null, "\0\ud800\\", { b: 1, a: "ü".repeat(500_000) }, new Map([[1n, new Date(0)]])];
  special.push({ small: Buffer.from("a"), large: Buffer.alloc(300), gone: undefined } as never);
  const all = [...special, ...Array.from({ length: 1_200 }, (_, i) => i)];
  const jobs = all.map((data) => ({ data }));
  const ids = await transact((transaction) => queue.pushBulk(jobs, { transaction }));
  await whenLeft("");
  assert.equal(await waitingIn(queue), all);
  assert.is((await queue.getJob(ids.at(-1) ?? ""))?.data, all.at(-1));
});

slow("a job whose transaction commits after that of a later job is added, too", async () => {
  const { client, transact, whenLeft } = await start();
  const queue = client.queue("mails");
  await transact(async (transaction) => {
    await queue.push("first", { transaction });
    await transact((other) => queue.push("second", { transaction: other }));
    await whenLeft("");
    assert.equal(await waitingIn(queue), ["second"]);
  });
  await whenLeft("");
  assert.equal(await waitingIn(queue), ["second", "first"]);
});

slow(
  "another process sees the first job that is ever committed, also from plain SQL, and can't overtake it",
  async () => {
    const { storage, sql } = await startUnused();
    await using client = await connect({ storage });
    const queue = client.queue("mails");
    await queue.push("before");
    await sql(`INSERT INTO conclave.outbox (queue, data) VALUES ('mails', '"committed"')`);
    await queue.push("after");
    assert.equal(await waitingIn(queue), ["before", "committed", "after"]);
  },
);

slow("if a timeout cancels the delay of the first commit, the holder ends that delay", async () => {
  const { client, sql, transact } = await startUnused();
  const queue = client.queue("mails");
  const push = (data: string): Promise<unknown> =>
    transact(async (transaction) => {
      await transaction.query("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL statement_timeout = '1s'");
      await queue.push(data, { transaction });
    });
  assert.match(await push("cancelled").then(String, messageOf), "statement timeout");
  await eventually("the delay ends", async () => (await sql("TABLE conclave.outbox_use"))[0].last_value === "3");
  await push("committed");
  assert.equal(await waitingIn(queue), ["committed"]);
});

slow("only the current holder can end the delay of the first commit", async () => {
  const { schema, sql, pool } = await startUnused();
  const run: DatabaseConnection["run"] = (_, use) => use(async (...args) => (await pool.query(...args)).rows, false);
  const outbox = new OutboxTable({ connection: { run }, schema });
  for (const [holder, expected] of [
    ["former", "1"],
    [(await sql("TABLE conclave.cluster"))[0].holder, "3"],
  ]) {
    await outbox.confirmUse(holder, new AbortController().signal);
    assert.is((await sql("TABLE conclave.outbox_use"))[0].last_value, expected);
  }
});

const HAS_TRANSACTION_TIMEOUT = Number(process.env["CONCLAVE_TEST_POSTGRES"]) >= 17;

if (HAS_TRANSACTION_TIMEOUT) {
  slow("the first job is committed although `transaction_timeout` is shorter than its delay", async () => {
    const server = await getServer();
    await server.sql("CREATE DATABASE short");
    await server.sql("ALTER DATABASE short SET transaction_timeout = '1s'");
    const { client, transact } = await startUnused({}, "short");
    const queue = client.queue("mails");
    await transact(async (transaction) => {
      await transaction.query("SET CONSTRAINTS ALL IMMEDIATE");
      await queue.push("first", { transaction });
      assert.equal((await transaction.query("SHOW transaction_timeout")).rows, [{ transaction_timeout: "1s" }]);
    });
    const other = await startUnused({}, "short");
    await other.sql(`INSERT INTO conclave.outbox (queue, data) VALUES ('mails', '"first"')`);
    for (const one of [queue, other.client.queue("mails")]) assert.equal(await waitingIn(one), ["first"]);
  });
} else test.skipSlow("`transaction_timeout`", "it needs CONCLAVE_TEST_POSTGRES=18");

slow("the first transaction commits although it holds the only connection of PgBouncer", async () => {
  await using bouncer = await (await getServer()).startPgBouncer({ default_pool_size: "1" });
  const node = await join({ storage: postgres(bouncer.url, { schema: "pooled" }) });
  const transaction = new pg.Client(bouncer.url);
  try {
    await transaction.connect();
    const queue = node.client.queue("mails");
    await transaction.query("BEGIN");
    await queue.push("committed", { transaction });
    await transaction.query("COMMIT");
    await queue.push("after");
    assert.equal(await waitingIn(queue), ["committed", "after"]);
  } finally {
    await Promise.all([transaction.end(), node.close()]);
  }
});

slow("each call right after a commit finds the job, although no notification arrives", async () => {
  const { client, storage, sql, transact } = await start();
  await sql("DROP TRIGGER wake_mover ON conclave.outbox");
  await using other = await connect({ storage });
  const calls: Record<string, readonly [(queue: Queue<unknown>) => Promise<unknown>, unknown]> = {
    getJob: [async (queue) => (await queue.getJob("a"))?.data, 1],
    getJobs: [async (queue) => (await queue.getJobs({ state: "delayed" })).length, 1],
    getJobCounts: [async (queue) => (await queue.getJobCounts()).delayed, 1],
    getFlow: [async (queue) => (await queue.getFlow("a"))?.state, "delayed"],
    getGroups: [async (queue) => (await queue.getGroups())[0]?.id, "g"],
    remove: [(queue) => queue.remove("a"), true],
    cancel: [(queue) => queue.cancel("a"), true],
    promote: [(queue) => queue.changeDelay("a", { delayMs: 0 }), true],
    updateData: [(queue) => queue.updateData("a", 2), true],
    drain: [(queue) => queue.drain({ states: ["delayed"] }), 1],
    id: [(queue) => queue.push(2, { id: "a" }).then(async () => (await queue.getJob("a"))?.data), 1],
    deduplication: [(queue) => queue.push(2, { deduplication: { id: "d" } }), "a"],
  };
  for (const [name, [call, expected]] of Object.entries(calls)) {
    const options = { id: "a", group: "g", delayMs: 60_000, deduplication: { id: "d" } };
    await transact((transaction) => client.queue(name).push(1, { ...options, transaction }));
    assert.is(await call(other.queue(name)), expected, name);
  }
});

slow("jobs are in the order of the commits, also if flows add children to their queue", async () => {
  const { client, sql, transact } = await start();
  await sql("DROP TRIGGER wake_mover ON conclave.outbox");
  const [queue, parents] = [client.queue("mails"), client.queue("parents")];
  await transact(async (transaction) => {
    await queue.push(2, { transaction });
    await parents.push(0, { children: [{ queue, data: 3 }], transaction });
    await queue.push(4, { transaction });
    await transact((other) => queue.push(1, { transaction: other }));
  });
  await parents.push(0, { children: [{ queue, data: 5 }] });
  assert.equal(await waitingIn(queue), [1, 2, 3, 4, 5]);
});

slow(
  "a push follows a transaction with more jobs than one read returns, and the calls of its client keep their order",
  async () => {
    const { client, sql } = await start();
    const queue = client.queue("mails");
    await sql("INSERT INTO conclave.outbox (queue, data) SELECT 'mails', to_json(i) FROM generate_series(0, 1999) i");
    const pushes = [];
    for (let i = 2_000; i < 2_010; i++, await client.get("a")) pushes.push(queue.push(i, { timeoutMs: 60_000 }));
    await Promise.all(pushes);
    assert.equal(
      await waitingIn(queue),
      Array.from({ length: 2_010 }, (_, i) => i),
    );
  },
);

slow("serializable transactions that add jobs do not conflict with each other", async () => {
  const { client, sql, transact } = await start();
  await sql("VACUUM ANALYZE conclave.outbox");
  const queue = client.queue("mails");
  const push = async (transaction: pg.PoolClient): Promise<void> => {
    await transaction.query("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET CONSTRAINTS ALL IMMEDIATE");
    await queue.push(1, { transaction });
  };
  await transact((transaction) => push(transaction).then(() => transact(push)));
  assert.equal(await waitingIn(queue), [1, 1]);
});

slow("a push with `from` waits behind a committed job that waits for capacity", async () => {
  const { client, transact } = await start();
  const [small, senders] = [client.queue("full", { maxJobs: 1 }), client.queue("senders")];
  await transact((transaction) => small.pushBulk([{ data: "a" }, { data: "b" }], { transaction }));
  await using _worker = senders.work((from) => client.queue("full").push("late", { from }));
  const id = await senders.push(0, { attempts: 1 });
  await eventually("the wait", () => warnings.some((text) => text.startsWith('Queue "senders": Active jobs wait')));
  await (await small.take()).ack();
  await senders.result(id);
  assert.equal([(await small.take()).data, (await small.take()).data], ["b", "late"]);
});

slow("while a committed job waits for capacity, no push overtakes it, and calls for it say where it is", async () => {
  const { client, schema, sql, transact } = await start();
  const [small, large] = [client.queue("full", { maxJobs: 1 }), client.queue("full")];
  await transact((transaction) =>
    small.pushBulk(
      ["a", "b", "c"].map((id) => ({ id, data: id })),
      { transaction },
    ),
  );
  const flow = () => client.queue("other").push(0, { children: [{ queue: large, data: "late" }] });
  await client.queue("parents").push(0);
  const parent = await client.queue("parents").take();
  const calls = [
    large.push("late"),
    flow(),
    parent.waitForChildren([{ queue: large, data: "late" }]),
    large.getJob("c"),
    large.remove("b"),
    large.cancel("c"),
    large.getJobLogs("c"),
    large.changePriority("c", 1),
    large.send("c", "approval", true),
    large.getJobSteps("c"),
  ];
  const [others, result] = [Promise.all([client.queue("other").push(1), client.put("a", "b")]), large.result("c")];
  for (const error of await Promise.all(calls.map((call) => call.catch((error) => error)))) {
    assert.is(error.code, "BUSY");
    assert.match(error.message, `in the table "${schema}".outbox for capacity in the queue "full"`);
  }
  await others;
  assert.equal([await large.getJob("unknown"), (await large.getJob("a"))?.data], [null, "a"]);
  await sql("DELETE FROM conclave.outbox WHERE id = 'b'");
  assert.ok(await large.remove("a"));
  await large.push("late");
  assert.equal(await waitingIn(large), ["c", "late"]);
  await using _ = large.work(({ data }) => data);
  assert.is(await result, "c");
});

slow("the options of a job and the defaults of its queue apply, and a delay counts from the push", async () => {
  const { client, sql, transact, whenLeft } = await start();
  const queue = client.queue("mails", { defaultJobOptions: { name: "mail", removeOnFail: false } });
  await transact(async (transaction) => {
    await queue.push("late", { transaction, id: 7, priority: 5, delayMs: 3_600_000, backoff: 10 });
    for (const data of ["a", "b"]) await queue.push(data, { transaction, id: "same" });
    for (const data of ["c", "d"]) await queue.push(data, { transaction, deduplication: { id: "x", replace: true } });
  });
  await sql(`INSERT INTO conclave.outbox (queue, data, options, created_at)
    VALUES ('mails', '"due"', '{"delayMs": 3600000}', now() - interval '1 hour')`);
  await whenLeft("");
  const { name, priority, state } = (await queue.getJob(7)) ?? {};
  assert.equal([name, priority, state, await waitingIn(queue)], ["mail", 5, "delayed", ["a", "d", "due"]]);
});

slow("a job whose `at` is decades away enters its queue, although such a `delayMs` would be a mistake", async () => {
  const { client, transact, whenLeft } = await start();
  const queue = client.queue("mails");
  const at = new Date(Date.now() + 60 * 365 * 24 * 3_600_000);
  await transact((transaction) => queue.push("late", { transaction, id: 7, at }));
  await whenLeft("");
  const dueAt = (await queue.getJob(7))?.dueAt ?? 0;
  assert.ok(Math.abs(dueAt - at.getTime()) < 60_000);
});

slow("the jobs of a flow keep the trace context of their push, and the priority of the parent", async () => {
  const { client, transact } = await start();
  const queue = client.queue("mails");
  const traceparent = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`;
  const stopTracing = tracing.command.subscribe("start", (command) => Object.assign(command, { traceparent }));
  const options = {
    id: "parent",
    priority: 3,
    maxRunMs: 60_000,
    mayOverlap: true,
    children: [{ id: "child", data: 0 }],
  };
  await transact((transaction) => queue.push(1, { ...options, transaction }).finally(stopTracing));
  assert.is((await queue.getJob("child"))?.priority, 3);
  const seen: unknown[] = [];
  closers.push(async () => stopListening());
  const stopListening = tracing.job.subscribe("start", (job) => seen.push(job.traceparent));
  for (let i = 0; i < 2; i++) await (await queue.take()).ack();
  assert.equal(seen, [traceparent, traceparent]);
});

slow("result waits for a job that is still in the table, also if an earlier one had its id", async () => {
  const { client, transact } = await start();
  const queue = client.queue<number>("numbers");
  queue.work(({ data }) => 2 * data);
  for (const n of [1, 2]) {
    assert.is(await queue.result(await transact((transaction) => queue.push(n, { transaction, id: "a" }))), 2 * n);
  }
  assert.is(await codeOf(queue.result("b")), "JOB_NOT_FOUND");
});

slow("push rejects what the cluster would reject, inserts nothing, and leaves the transaction usable", async () => {
  const { client, transact } = await start();
  const queue = client.queue("mails", { maxBytes: 100 });
  await transact(async (transaction) => {
    const invalid = [{ priority: -1 }, { id: "" }, { onDuplicate() {} }, { timeoutMs: 1 }, { transaction: {} }];
    for (const options of invalid) {
      assert.is(await codeOf(queue.push(1, { transaction, ...options })), "INVALID_ARGUMENT", Object.keys(options)[0]);
    }
    assert.is(await codeOf(client.queue("\0").push(1, { transaction })), "INVALID_ARGUMENT");
    assert.is(await codeOf(queue.pushBulk([{ data: 1 }, { data: "x".repeat(100) }], { transaction })), "TOO_LARGE");
    assert.is((await transaction.query("SELECT txid_current_if_assigned() AS id")).rows[0].id, null);
  });
});

slow("jobs in a transaction keep their limit, whatever maxValueBytes is", async () => {
  const large = "x".repeat(2_000_000);
  const high = await start({ maxValueBytes: 3_000_000 });
  const queue = high.client.queue("mails");
  assert.ok((await queue.getJob(await queue.push(large)))?.data === large);
  await high.transact(async (transaction) => {
    assert.is(await codeOf(queue.push(large, { transaction })), "TOO_LARGE");
    assert.is(await codeOf(queue.push(1, { transaction, children: [{ data: large }] })), "TOO_LARGE");
  });
  const low = await start({ maxValueBytes: 100 });
  await low.sql("INSERT INTO conclave.outbox (queue, data) VALUES ('mails', to_json(repeat('x', 1000)))");
  await low.whenLeft("");
});

slow("a user needs only the right to insert, and other errors of the database keep their codes", async () => {
  const { client, schema, sql, transact } = await start();
  const pushAfter = (statement: string) =>
    transact((transaction) => transaction.query(statement).then(() => client.queue("mails").push(1, { transaction })));
  await sql(`CREATE ROLE shop; GRANT USAGE ON SCHEMA ${schema} TO shop`);
  assert.match(await pushAfter("SET LOCAL ROLE shop").catch(messageOf), "a user with the right INSERT");
  await sql("GRANT INSERT ON conclave.outbox TO shop");
  await pushAfter("SET LOCAL ROLE shop");
  assert.is(await pushAfter("SET TRANSACTION READ ONLY").catch(({ code }) => code), "25006");
});

slow("the jobs of a full queue wait in the table, in order, while other queues go on", async () => {
  const { client, sql, transact, whenLeft } = await start();
  const [full, other] = [client.queue("full", { maxJobs: 2 }), client.queue("other")];
  const all = Array.from({ length: 12 }, (_, i) => i);
  await transact(async (transaction) => {
    for (const data of all) await full.push(data, { transaction });
    await other.push("passes", { transaction });
  });
  await whenLeft(`waiting${" new".repeat(9)}`);
  assert.equal(await waitingIn(other), ["passes"]);
  assert.match((await sql("SELECT max(reason) FROM conclave.outbox"))[0].max, "no capacity");
  await eventually("a warning", () => warnings.some((text) => text.includes('"full" wait in')));
  for (const data of all) {
    const job = await full.take();
    assert.is(job.data, data);
    await job.ack();
  }
});

slow("jobs beyond the quota wait in the table until workers have freed capacity", async () => {
  const { client, sql, whenLeft } = await start({ diskQuotaBytes: 4 << 20 });
  await sql(`INSERT INTO conclave.outbox (queue, data, options)
    SELECT 'large', to_json(repeat('x', 100000)), '{"removeOnComplete": true}' FROM generate_series(1, 60)`);
  await eventually(
    "a job that waits",
    async () => (await sql("SELECT FROM conclave.outbox WHERE reason ~ 'quota'")).length > 0,
  );
  await sql("INSERT INTO conclave.outbox (queue) VALUES ('small')");
  await client.queue("small").take();
  for (let i = 0; i < 60; i++) await (await client.queue("large").take()).ack();
  await whenLeft("");
});

slow("an invalid row stays with its reason, holds up no other job, and is added once it is corrected", async () => {
  const { client, sql, whenLeft } = await start();
  await sql(`INSERT INTO conclave.outbox (queue, data, encoded, options) VALUES
    ('mails', '1', NULL, '{"delay": 5}'), ('mails', '2', NULL, '{"\\u0000": 5}'), ('mails', '3', NULL, 'null'),
    ('mails', '4', NULL, '{"priority": -1}'), ('mails', NULL, 'junk', '{}'),
    ('mails', (repeat('[', 600) || repeat(']', 600))::json, NULL, '{}'), ('mails', '"valid"', NULL, '{}')`);
  await whenLeft(Array(6).fill("rejected").join(" "));
  assert.match((await sql("SELECT reason FROM conclave.outbox WHERE data::text = '1'"))[0].reason, 'mean "delayMs"');
  await eventually("a warning", () => warnings.some((text) => text.includes(`can't be added to the queue "mails"`)));
  await sql("UPDATE conclave.outbox SET options = '{}', state = 'new' WHERE data::text = '1'");
  await whenLeft(Array(5).fill("rejected").join(" "));
  assert.equal(await waitingIn(client.queue("mails")), ["valid", 1]);
});

slow("a queue gets its jobs although more queues than one read returns are full", async () => {
  const { client, sql } = await start();
  await sql(`INSERT INTO conclave.outbox (queue, options)
    SELECT 'full ' || i / 2, '{"maxJobs": 1}' FROM generate_series(0, 1199) i`);
  const countWaiting = async () => (await sql("SELECT FROM conclave.outbox WHERE state = 'waiting'")).length;
  await eventually("600 full queues", async () => (await countWaiting()) === 600);
  await sql("INSERT INTO conclave.outbox (queue) VALUES ('last')");
  await client.queue("last").take();
});

slow("the statements of the guide add jobs, and a commit notifies the channel of the schema", async () => {
  const { client, url, schema, sql } = await start();
  const listener = new pg.Client(url);
  await listener.connect();
  closers.push(() => listener.end());
  await listener.query(`LISTEN ${schema}`);
  const notified = new Promise((resolve) =>
    listener.on("notification", ({ payload }) => payload === "outbox" && resolve(null)),
  );
  const guide = readFileSync(
    new URL("../../../src/guides/how-to/add-a-job-in-a-transaction.md", import.meta.url),
    "utf8",
  );
  for (const [, statements = ""] of guide.matchAll(/^```sql\n([^`]+)/gm)) await sql(statements);
  await notified;
  const mails = client.queue("mails");
  assert.equal([(await mails.take()).data, (await mails.take()).id], [{ to: "ann@example.org" }, "reminder 7"]);
});

slow("other calls go on while the outbox is locked, and its readers do not pile up", async () => {
  const { client, schema, sql, transact } = await start();
  const findReaders = () =>
    sql(`SELECT pid FROM pg_locks WHERE relation = 'conclave.outbox'::regclass AND NOT granted`);
  await transact(async (transaction) => {
    await transaction.query(`LOCK ${schema}.outbox`);
    const readers = new Set<unknown>();
    await eventually("the mover has tried twice", async () => {
      for (const { pid } of await findReaders()) readers.add(pid);
      return readers.size > 1;
    });
    assert.ok((await findReaders()).length <= 1);
    await client.put("kept", "yes");
    const error = await client.queue("mails").getJobCounts({ timeoutMs: 4_500 }).catch(messageOf);
    assert.match(String(error), "outbox are added. That table has many rows, is locked");
  });
  const pushed = await transact((transaction) => client.queue("mails").push("ann", { transaction }));
  await eventually("the job is moved", async () => (await client.queue("mails").getJob(pushed)) !== null);
});

slow(
  "a flow with groups and binary data is added by a commit, and one that can never fit is rejected before",
  async () => {
    const { client, transact, whenLeft } = await start();
    const [albums, photos] = [client.queue("albums"), client.queue("photos", { maxJobs: 2 })];
    const child = { queue: photos, data: new Uint8Array(450_000), group: 7, ordered: true };
    const add = (children: ChildJob[]) => transact((transaction) => albums.push("a", { children, transaction }));
    assert.is(await codeOf(add([child, child, { ...child, data: 1 }])), "TOO_LARGE");
    const id = await add([child, child]);
    await using _photos = photos.work(({ group, data }) => `${group} ${(data as Uint8Array).length}`);
    await using _albums = albums.work((job) => job.getChildrenValues());
    assert.equal(await albums.result(id), ["7 450000", "7 450000"]);
    await whenLeft("");
  },
);

const CHILD = {
  id: "c",
  queue: "c",
  data: "1",
  delayMs: 0,
  maxJobs: 999,
  maxBytes: 2 ** 32,
  parent: -1,
  isOptional: false,
};
const LARGE_CHILD = { ...CHILD, data: new Uint8Array(1_000_000) };
const ODD_FLOWS = [
  0,
  "x",
  [null],
  new Map(),
  [CHILD, CHILD],
  [{ ...CHILD, parent: 7 }],
  [{ ...CHILD, extra: 1n }],
  [LARGE_CHILD, { ...CHILD, id: "d", data: new Uint8Array(1_040_000) }],
  Array.from({ length: 499 }, (_, i) => ({ ...CHILD, id: `${i}`, parent: i - 1 })),
];
const ODD_JSON = [
  '"\\u0000"',
  '"\\ud800"',
  "1e999",
  "-1e999",
  "0.5",
  "null",
  "[]",
  '""',
  '{"__proto__": {"id": 1}}',
  '{"id": "\\ud800", "ttlMs": 1e999}',
  '{"toString": 1}',
];
const DEEP_JSON = "(repeat('[', 5000) || repeat(']', 5000))::json";

/** SQL expressions for each column that an `INSERT` can set. */
const ODD_VALUES: Record<string, readonly string[]> = {
  "position, data": ["1", "-9223372036854775808", "9223372036854775807"].map(
    (at) => `${at}, to_json(repeat('x', 250000))`,
  ),
  id: ["repeat(chr(128512), 512)", "'__proto__'"],
  data: [...ODD_JSON.map((json) => `'${json}'`), DEEP_JSON, "to_json(repeat('x', 1060000))"],
  encoded: ["''", "'\\xffffffffff'"],
  created_at: ["'infinity'", "'-infinity'", "'294276-01-01'", "'4713-01-01 BC'"],
  "state, reason": ["'waiting', repeat('x', 5000000)"],
  options: [
    DEEP_JSON,
    ...ODD_JSON.map((json) => `'${json}'`),
    ...Object.keys(ROW_OPTIONS).flatMap((name) => ODD_JSON.map((json) => `'{"${name}": ${json}}'`)),
    ...ODD_FLOWS.map((flow) => `'{"descendants": "${encodeBase64(encodeValue(flow))}"}'`),
  ],
};

slow("rows with odd values in any column are added or rejected with a reason, and hold up no other job", async () => {
  const { client, sql } = await start();
  for (const [columns, all] of Object.entries(ODD_VALUES)) {
    const rows = all.flatMap((values) => [`('mails', ${values})`, `('mails', ${values})`]);
    await sql(`INSERT INTO conclave.outbox (queue, ${columns}) OVERRIDING SYSTEM VALUE VALUES ${rows.join()}`);
  }
  await sql(
    "INSERT INTO conclave.outbox (queue) VALUES (chr(1)), (chr(65279)), (repeat(chr(1114111), 512)), ('__proto__')",
  );
  await sql("INSERT INTO conclave.outbox (queue, id) VALUES ('mails', 'valid'), ('other', 'valid')");
  const open = "SELECT FROM conclave.outbox WHERE state <> 'rejected' OR reason IS NULL";
  await eventually("only rejected rows", async () => (await sql(open)).length === 0);
  for (const name of ["mails", "other"]) assert.ok(await client.queue(name).getJob("valid"));
});

const CHECK_VIOLATION = "23514";

slow("the table rejects a huge row, whichever columns it has", async () => {
  const { sql } = await start();
  const huge = "to_json(repeat('x', 4000000))";
  for (const values of [`${huge}, NULL, '{}'`, `${huge}, '', '{}'`, `NULL, '', ${huge}`]) {
    const inserted = sql(`INSERT INTO conclave.outbox (queue, data, encoded, options) VALUES ('a', ${values})`);
    assert.is(await inserted.catch(({ code }) => code), CHECK_VIOLATION);
  }
});

for (const encoding of ["SQL_ASCII", "WIN1252"]) {
  slow(`in a database with the encoding ${encoding}, the table rejects text that can't be read as UTF-8`, async () => {
    await (await getServer()).sql(`CREATE DATABASE "${encoding}" ENCODING '${encoding}' TEMPLATE template0`);
    const { client, sql } = await start({}, encoding);
    const insert = (values: string) => sql(`INSERT INTO conclave.outbox (queue, id, data, options) VALUES (${values})`);
    const [text, json] = ["chr(129)", "to_json(chr(129))"];
    for (const values of [
      `${text}, 'a', '1', '{}'`,
      `'a', ${text}, '1', '{}'`,
      `'a', 'a', ${json}, '{}'`,
      `'a', 'a', '1', ${json}`,
    ]) {
      assert.match(await insert(values).then(String, messageOf), "UTF8");
    }
    await insert(`'ü', 'ü', '"ü"', '{}'`);
    assert.is((await client.queue("ü").take()).data, "ü");
    await insert(`'ü', 'a', '1', '{"maxJobs": 1}'`);
    assert.equal([await client.queue("ж").getJob("a"), await client.queue("ü").getJob("ж")], [null, null]);
  });
}

slow(
  "a transaction and plain SQL keep the order of a key, and no key is stored that no node has confirmed",
  async () => {
    const { client, storage, sql, transact } = await start();
    const hooks = client.queue("hooks");
    const jobs = ["x", "x", "y"].map((orderKey, data) => ({ data, group: "acme", orderKey }));
    await transact((transaction) => hooks.pushBulk(jobs, { transaction }));
    await sql(
      `INSERT INTO conclave.outbox (queue, data, options) VALUES ('hooks', '3', '{"group": "acme", "orderKey": "y"}')`,
    );
    const waiting = await hooks.getJobs({ state: "waiting" });
    assert.equal(
      waiting.map(({ data, orderKey, waitingFor }) => `${data} ${orderKey} ${waitingFor}`),
      ["0 x worker", "2 y worker", "1 x earlier-job", "3 y earlier-job"],
    );
    await transact((transaction) => hooks.push(4, { transaction, group: "acme" }));
    assert.is(await hooks.purge({ group: "acme" }), 5);
    await client.close();
    await using script = await connect({ storage });
    assert.is(
      await codeOf(transact((transaction) => script.queue("hooks").pushBulk(jobs, { transaction }))),
      "NO_LEADER",
    );
  },
);

slow("a transaction stores Temporal, and does not wait for long while no node can confirm that", async () => {
  const { client, storage, transact, whenLeft } = await start();
  const due = Temporal.Now.instant().add({ hours: 1 });
  const children = [{ data: 0, at: due }];
  const id = await transact((transaction) => client.queue("a").push({ due }, { transaction, children }));
  await whenLeft("");
  assert.ok(due.equals((await client.queue<{ due: Temporal.Instant }>("a").getJob(id))?.data.due ?? ""));
  await client.close();
  await using script = await connect({ storage });
  const push = (data: unknown) => transact((transaction) => script.queue("a").push(data, { transaction, children }));
  assert.equal(await Promise.all([codeOf(push({ due })), push(0).then(() => "added")]), ["NO_LEADER", "added"]);
});

test.run();
