/** The lock, the fence and the errors of the storage in PostgreSQL. The features are in the suite of all backends. */

// @heavy
// @own-process: it listens for process warnings.

import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import pg from "pg";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { MAX_SILENCE_MS } from "../../../src/backends/postgres/epoch.ts";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { type ClusterNode, connect, createSecret, join, type StorageOptions, saveBackup } from "../../../src/index.ts";
import { connectByOptions } from "../../../src/tools/cli/processes/connect.ts";
import { whenAborted } from "../../features/clients.ts";
import { allowFailure } from "../../support/machines.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { HURRIED_START } from "./hurried-start.ts";
import { DatabaseProxy } from "./proxy.ts";

const test = suite("PostgreSQL: storage");
const getServer = sharedPostgres(test);
const folder = fs.mkdtempSync(path.join(os.tmpdir(), "conclave-"));
test.after(() => fs.rmSync(folder, { recursive: true, force: true }));
process.removeAllListeners("warning");

const LONG_TIMEOUT = { timeoutMs: 60_000 };
const TABLES = ["cluster", "epochs", "files", "blocks"];
let schemas = 0;

type Options = Omit<StorageOptions, "storage">;

/** Returns a new schema, and the functions that use it. */
async function createStore() {
  const server = await getServer();
  const schema = `s${++schemas}`;
  const sql = (text: string) => server.sql(text.replaceAll("$.", `${schema}.`));
  const forTables = (statement: (table: string) => string) => sql(TABLES.map(statement).join(";"));
  return {
    server,
    schema,
    sql,
    start: (options: Options = {}, database: Parameters<typeof postgres>[0] = server.url) =>
      join({ storage: postgres(database, { schema }), ...options }).then(allowFailure),
    /** Returns a function that takes the tables back to their current state. */
    async saveTables(): Promise<() => Promise<unknown>> {
      await sql(
        `LOCK $.cluster; ${TABLES.map((table) => `CREATE TABLE $.old_${table} AS TABLE $.${table}`).join(";")}`,
      );
      return () => forTables((table) => `TRUNCATE $.${table}; INSERT INTO $.${table} TABLE $.old_${table}`);
    },
  };
}

async function errorOf(promise: Promise<unknown>): Promise<string> {
  return `${await codeOf(promise)} ${await promise.catch(messageOf)}`;
}

const countLeaders = (nodes: readonly ClusterNode[]): number => nodes.filter((node) => node.isLeader).length;

test.slow("replicas that start together share one node, and keep their locks and data as it moves", async () => {
  const { start } = await createStore();
  let nodes: ClusterNode[] = await Promise.all([start(), start(), start()]);
  const last = await start();
  const lock = await last.client.lock("report");
  while (nodes.length > 0) {
    await Promise.all(nodes.map(({ client }) => client.counter("calls").add()));
    assert.is(countLeaders([...nodes, last]), 1);
    const next = nodes.find((node) => node.isLeader) ?? nodes[0];
    await next?.close();
    nodes = nodes.filter((node) => node !== next);
  }
  assert.is(await last.client.tryLock("report"), null);
  assert.ok(lock.isHeld);
  await lock.release();
  await last.close();
  await using again = await start();
  assert.is(await again.client.counter("calls").add(), 7);
});

test.slow("a holder that is cut off from the database neither writes, nor renews, nor serves a read", async () => {
  const { start, server } = await createStore();
  await using proxy = await DatabaseProxy.start(server.url);
  await using old = await start({}, proxy.url);
  await using next = await start();
  await old.client.put("owner", "old");
  const lock = await old.client.lock("report", { ttlMs: 2_000 });
  proxy.silence();
  await next.client.put("owner", "next", LONG_TIMEOUT);
  assert.ok(next.isLeader && old.isLeader, "the old holder knows nothing yet");
  const [read, written] = [old.client.get("owner", LONG_TIMEOUT), old.client.increment("writes", 1, LONG_TIMEOUT)];
  await using _taken = await next.client.lock("report");
  assert.not(lock.isHeld);
  assert.is(await next.client.get("writes"), null);
  proxy.reset();
  assert.is((await read)?.value, "next");
  await written;
  assert.is((await next.client.get("writes"))?.value, 1);
  assert.not(old.isLeader);
});

test.slow("a holder that is replaced during its start gives the next start a grace period", async () => {
  const { start, server, sql } = await createStore();
  const first = await start();
  await using toOne = await DatabaseProxy.start(server.url);
  await using toOther = await DatabaseProxy.start(server.url);
  const silenced: DatabaseProxy[] = [];
  const startSlowly = (proxy: DatabaseProxy): Promise<ClusterNode> => {
    const onEvent: Options["onEvent"] = ({ type }) => {
      if (type !== "recovered" || silenced.length === 2) return;
      silenced.push(proxy);
      proxy.silence();
    };
    return start({ onEvent, thread: false }, proxy.url);
  };
  await using one = await startSlowly(toOne);
  await using other = await startSlowly(toOther);
  await first.close();
  const isGrace = async (test: string) => (await sql(`SELECT FROM $.cluster WHERE grace_ms ${test}`)).length > 0;
  await eventually("the second start replaces the first", () => silenced.length === 2);
  silenced[0]?.reset();
  await eventually("the first holder reports its silence", () => isGrace(`> ${MAX_SILENCE_MS}`));
  silenced[1]?.reset();
  for (const [i, { client }] of [one, other].entries())
    assert.is(await client.counter("calls").add(1, LONG_TIMEOUT), i + 1);
  await eventually("the grace period ends", () => isGrace("IS NULL"));
});

test.slow("a write takes effect once, and the holder goes on, wherever its connection breaks", async () => {
  const { start, server, sql } = await createStore();
  await using proxy = await DatabaseProxy.start(server.url);
  const acquired = proxy.lose("response", "epoch = epoch + 1");
  const node = await start({}, proxy.url);
  await acquired;
  for (const [i, loss] of (["request", "response", "sync"] as const).entries()) {
    const lost = proxy.lose(loss, "blocks SELECT");
    assert.is(await node.client.counter("calls").add(1, LONG_TIMEOUT), i + 1);
    await lost;
  }
  assert.equal(await sql("SELECT epoch::int FROM $.cluster"), [{ epoch: 1 }]);
  await node.close();
  await using next = await start();
  assert.is(await next.client.counter("calls").add(), 4);
});

test.slow(
  "through PgBouncer with one session, snapshots replace the old rows, and the next holder reads them",
  async () => {
    const { start, server, sql } = await createStore();
    await using bouncer = await server.startPgBouncer({ default_pool_size: "1" });
    const config = { limits: { maxLogBytes: 4 << 20 } };
    const first = await start({ config }, bouncer.url);
    await using second = await start({ config }, bouncer.url);
    const textOf = (i: number): string => `${i}`.padEnd(200_000, "x");
    for (let i = 0; i < 100; i++) await second.client.put(`k${i % 8}`, textOf(i), LONG_TIMEOUT);
    await eventually("the old rows are removed", async () => {
      const sizes = await sql(`
        SELECT coalesce(left(name, 3), 'removed') AS kind, count(DISTINCT id)::int AS files, sum(length(bytes))::int AS bytes
        FROM $.blocks LEFT JOIN $.files ON id = file GROUP BY kind ORDER BY kind`);
      const [removed, snapshots, log] = ["removed", "sna", "wal"].map((kind) =>
        sizes.find((row) => row["kind"] === kind),
      );
      return (
        removed === undefined && snapshots?.["files"] === 1 && Number(log?.["bytes"]) < 2 * config.limits.maxLogBytes
      );
    });
    await first.close();
    for (let i = 92; i < 100; i++) assert.is((await second.client.get(`k${i % 8}`, LONG_TIMEOUT))?.value, textOf(i));
  },
);

test.slow("a process connects again while the program has taken all connections of its pool", async () => {
  const { start, server, sql } = await createStore();
  const settings = { max: 1, statement_timeout: 1, query_timeout: 1, options: "-c statement_timeout=1" };
  const pool = new pg.Pool({ connectionString: server.url, application_name: "shop", ...settings });
  const taken = await pool.connect();
  const node = await start({ thread: true }, pool);
  await sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'conclave'");
  assert.is(await node.client.counter("calls").add(1, LONG_TIMEOUT), 1);
  assert.is(pool.totalCount, 1);
  taken.release();
  await pool.end();
  await node.close();
});

test.slow("emptied tables start an empty cluster, and incomplete ones name a remedy that works", async () => {
  const { start, sql } = await createStore();
  const countStarts = async (): Promise<number> => {
    await using node = await start();
    return await node.client.counter("starts").add();
  };
  await countStarts();
  await sql(`TRUNCATE $.settings, $.outbox, $.messages, ${TABLES.map((table) => `$.${table}`)}`);
  assert.is(await countStarts(), 1);
  await sql("TRUNCATE $.settings");
  assert.is(await countStarts(), 2);
  for (const damage of ["TRUNCATE $.cluster", "TRUNCATE $.cluster, $.settings", "DROP TABLE $.messages"]) {
    await sql(damage);
    const [remedy = ""] = /DROP SCHEMA \S+ CASCADE/.exec(await errorOf(start())) ?? [];
    await sql(remedy);
    assert.is(await countStarts(), 1);
  }
});

test.slow(
  "all processes stop if the database has lost a write, and go on with higher tokens after a recovery",
  async () => {
    const { start, saveTables, sql, schema } = await createStore();
    await using holder = await start({ ttlMs: 1_000 });
    await using idle = await start();
    await holder.client.put("kept", "yes");
    const goBack = await saveTables();
    const lock = await holder.client.lock("report");
    await goBack();
    for (const node of [holder, idle]) assert.is((await node.stopped)?.code, "DATA_ROLLED_BACK");
    await whenAborted(lock.signal);
    assert.match(await errorOf(idle.client.get("kept", { timeoutMs: 100 })), "has gone back in time");
    const [, remedy = ""] = /run "(UPDATE .*')"/.exec(await errorOf(start())) ?? [];
    assert.is(remedy, `UPDATE "${schema}".cluster SET status = 'recover'`);
    await sql(remedy);
    await using recovered = await start({ ttlMs: 1_000 });
    await using other = await start();
    assert.is((await other.client.get("kept"))?.value, "yes");
    assert.ok(await recovered.client.withLock("report", ({ fencingToken }) => fencingToken > lock.fencingToken));
  },
);

test.slow("a client notices the loss of its write, although the holder has ended without noticing it", async () => {
  const { start, saveTables, server } = await createStore();
  await using toHolder = await DatabaseProxy.start(server.url);
  await using toWitness = await DatabaseProxy.start(server.url);
  const [secret, [port]] = [createSecret(), await freePorts(1)];
  const holder = await start({ secret, port, host: "127.0.0.1" }, toHolder.url);
  await using witness = await start({ secret }, toWitness.url);
  await witness.client.put("kept", "yes");
  const goBack = await saveTables();
  toWitness.silence();
  await witness.client.put("lost", "yes");
  await holder.close();
  await goBack();
  await using unaware = await start();
  for (let i = 0; i < 10; i++) await unaware.client.put("later", "yes");
  toWitness.reset();
  for (const node of [witness, unaware]) assert.is((await node.stopped)?.code, "DATA_ROLLED_BACK");
});

test.slow("a database that has lost only heartbeats stops no process", async () => {
  const { start, sql } = await createStore();
  await using holder = await start();
  await using other = await start();
  await other.client.put("kept", "yes");
  await sql("UPDATE $.cluster SET writes = writes - 1");
  for (const { client } of [holder, other]) assert.is((await client.get("kept", LONG_TIMEOUT))?.value, "yes");
  assert.equal(await sql("SELECT epoch > 1 AS has_moved, status FROM $.cluster"), [
    { has_moved: true, status: "running" },
  ]);
});

test.slow("a process whose tables are replaced stops, and leaves the new ones alone", async () => {
  const { start, sql, schema, server } = await createStore();
  await using proxy = await DatabaseProxy.start(server.url);
  await using holder = await start();
  await using late = await start({}, proxy.url);
  proxy.silence();
  await sql(`DROP SCHEMA ${schema} CASCADE`);
  assert.is((await holder.stopped)?.code, "DATA_FOREIGN");
  await using fresh = await start();
  proxy.reset();
  assert.is((await late.stopped)?.code, "DATA_FOREIGN");
  assert.is(await fresh.client.counter("calls").add(), 1);
});

test.slow("a replica with a changed cluster name fails at its start, also while another runs the node", async () => {
  const { start, schema } = await createStore();
  const expected = (name: string): string =>
    `DATA_FOREIGN The schema "${schema}" holds the data of the cluster "shop", but this process has the cluster name "${name}"`;
  const errorWith = (options: Options) => errorOf(start(options).then((node) => node.close()));
  {
    await using holder = await start({ cluster: "shop" });
    await holder.client.counter("calls").add();
    assert.match(await errorWith({ cluster: "store" }), expected("store"));
  }
  assert.match(await errorWith({}), expected("conclave"));
  await using again = await start({ cluster: "shop" });
  assert.is(await again.client.counter("calls").add(), 2);
});

test.slow("a command runs the node of a cluster that has a name, and a restore changes that name", async () => {
  const [old, renamed] = [await createStore(), await createStore()];
  const file = path.join(folder, "renamed.backup");
  {
    await using node = await old.start({ cluster: "shop" });
    await node.client.counter("calls").add();
  }
  {
    const storage = postgres(old.server.url, { schema: old.schema });
    await using command = await storage.join({ storage, command: true, thread: false });
    assert.is((await saveBackup(command.client, file)).cluster, "shop");
  }
  await using node = await renamed.start({ cluster: "store", restore: file });
  assert.is(await node.client.counter("calls").add(), 2);
});

test.slow("a backup moves all state to the database and back, with rising tokens", async () => {
  const { start } = await createStore();
  const [there, back] = [path.join(folder, "there"), path.join(folder, "back")];
  const tokens: number[] = [];
  const use = async (starting: Promise<ClusterNode>, backup?: string): Promise<void> => {
    await using node = await starting;
    const { client } = node;
    assert.is(await client.counter("moves").add(), tokens.length + 1);
    await client.queue("mails").push(tokens.length);
    assert.is((await client.queue("mails").getJobCounts()).waiting, tokens.length + 1);
    const lock = await client.lock("report");
    assert.ok(tokens.every((token) => token < lock.fencingToken));
    tokens.push(lock.fencingToken);
    await lock.release();
    if (backup !== undefined) await saveBackup(client, backup);
  };
  const ttlMs = 1_000; // A restored cluster waits that long for the leases of the old one.
  await use(join({ dataDir: path.join(folder, "a"), ttlMs }), there);
  await use(start({ restore: there, ttlMs }));
  await use(start({ restore: there, ttlMs }), back);
  await use(join({ dataDir: path.join(folder, "b"), restore: back, ttlMs }));
});

test.slow("each mistake in the access to the database has its own error, without the password", async () => {
  const { start, server, sql, schema } = await createStore();
  const urlWith = (fields: Partial<URL>): string => Object.assign(new URL(server.url), fields).href;
  const [closedPort] = await freePorts(1);
  const unreachable = errorOf(
    start({ environment: HURRIED_START }, urlWith({ port: `${closedPort}`, password: "secret" })),
  );
  await sql("CREATE ROLE shop LOGIN PASSWORD 'secret'");
  const shop = urlWith({ username: "shop", password: "secret" });
  const expect = async (url: string, pattern: RegExp): Promise<void> => {
    const error = await errorOf(start({}, url));
    assert.match(error, pattern);
    assert.not.match(error, "secret");
  };
  await expect(urlWith({ password: "secret" }), /^DATABASE_REJECTED .*Check the user and the password/);
  await expect(urlWith({ pathname: "/none" }), /^DATABASE_REJECTED .*Create the database/);
  await expect(`${shop}?sslmode=verify-full`, /^DATABASE_REJECTED .*sslmode/);
  await expect(`${shop}?sslrootcert=none.pem`, /^DATABASE_REJECTED .*Correct the path/);
  const followRemedy = async (missing: string): Promise<void> => {
    const error = await errorOf(start({}, shop));
    assert.match(error, new RegExp(`^DATABASE_REJECTED .*permission denied for ${missing}`));
    await sql(error.replace(/.*as an administrator: /, ""));
    await (await start({}, shop)).close();
  };
  await followRemedy("database");
  await sql(`DROP SCHEMA ${schema} CASCADE; CREATE SCHEMA ${schema}`);
  await followRemedy("schema");
  await expect(`${shop}?options=-cdefault_transaction_read_only%3Don`, /^DATABASE_REJECTED .*Connect to the primary/);
  await sql("REVOKE INSERT ON $.blocks FROM shop");
  await followRemedy("table blocks");
  await sql("UPDATE $.settings SET version = 2");
  await expect(shop, /^DATA_TOO_NEW /);
  assert.match(await unreachable, /^DATABASE_UNREACHABLE PostgreSQL at 127.0.0.1:\d+\/postgres .*ECONNREFUSED/);
  assert.not.match(await unreachable, "secret");
});

test.slow("replicas have a direct link if they can, and otherwise use the database", async () => {
  const [secret, [port = 0, closedPort]] = [createSecret(), await freePorts(2)];
  const direct = { secret, port, host: "127.0.0.1" };
  const cases: readonly (readonly [ofHolder: Options, ofOther: Options, isDirect: boolean])[] = [
    [direct, { secret }, true],
    [direct, { secret: createSecret() }, false],
    [direct, {}, false],
    [{ ...direct, url: `ws://127.0.0.1:${closedPort}` }, { secret }, false],
    [{ ...direct, secret: undefined }, { secret }, false],
  ];
  for (const [ofHolder, ofOther, isDirect] of cases) {
    const { start, sql } = await createStore();
    await using _holder = await start(ofHolder);
    await using other = await start(ofOther);
    await other.client.put("kept", "yes");
    await sql(`
      CREATE TABLE $.seen (size int);
      CREATE FUNCTION $.note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO $.seen VALUES (length(NEW.bytes)); RETURN NULL; END';
      CREATE TRIGGER note AFTER INSERT ON $.messages FOR EACH ROW EXECUTE FUNCTION $.note()`);
    await other.client.put("long", "x".repeat(10_000));
    assert.is((await sql("SELECT FROM $.seen WHERE size > 10000")).length === 0, isDirect);
  }
});

test.slow("the warning about a port that stays silent, as behind a firewall, says so", async () => {
  const [secret, [port = 0, silentPort]] = [createSecret(), await freePorts(2)];
  const silent = net.createServer((socket) => socket.resume()).listen(silentPort, "127.0.0.1");
  afterTest(() => void silent.close());
  const url = `ws://127.0.0.1:${silentPort}`;
  const warnings = collectWarningsStartingWith(`This process has no direct link to the node at ${url}`);
  const { start } = await createStore();
  await using _holder = await start({ secret, port, host: "127.0.0.1", url });
  await using other = await start({ secret });
  await other.client.put("kept", "yes", LONG_TIMEOUT);
  assert.match(warnings.join(), "it has not responded within 2 s");
});

test.slow("the other replicas get their responses while the program of the holder is blocked", async () => {
  const { start, server, schema, sql } = await createStore();
  await using holder = await start({ thread: true });
  await holder.client.put("kept", "yes");
  const sources = new URL("../../../src/", import.meta.url).href;
  // It waits longer than the others would need to take over.
  const program = `
    import { setTimeout as sleep } from "node:timers/promises";
    import pg from "pg";
    import { postgres } from "${sources}backends/postgres/index.ts";
    import { join } from "${sources}index.ts";
    const node = await join({ storage: postgres("${server.url}", { schema: "${schema}" }) });
    await sleep(${MAX_SILENCE_MS + 1_000});
    const pool = new pg.Pool({ connectionString: "${server.url}" });
    await pool.query("INSERT INTO ${schema}.outbox (queue, data) VALUES ('mails', '1')");
    await new Promise((resolve) => node.client.queue("mails").work(resolve));
    process.exit();`;
  const flags = "Deno" in globalThis ? ["eval"] : ["--input-type=module", "-e"];
  execFileSync(process.execPath, [...flags, program]);
  assert.equal(await sql("SELECT epoch::int FROM $.cluster"), [{ epoch: 1 }]);
});

test.slow("with a secret and a port, other programs connect as clients, and can't add members", async () => {
  const { start } = await createStore();
  const [secret, [port]] = [createSecret(), await freePorts(1)];
  await using node = await start({ secret, port, host: "127.0.0.1" });
  const client = await connect({ nodes: [`ws://127.0.0.1:${port}`], secret });
  try {
    await client.put("from", "outside");
    assert.is((await node.client.get("from"))?.value, "outside");
    assert.is(await codeOf(client.cluster.change([{ type: "remove", id: node.id }])), "NOT_SUPPORTED");
  } finally {
    await client.close();
  }
});

test.slow("commands reach the node through the database, and create neither tables nor a cluster", async () => {
  const { start, server, schema } = await createStore();
  const options = { postgres: server.url, schema };
  assert.match(await errorOf(connectByOptions(options)), "No program has stored data");
  const first = await start();
  const second = await start();
  const { client } = await connectByOptions(options);
  await first.close();
  assert.is(await client.counter("calls").add(), 1);
  await client.close();
  await second.close();
  await server.sql(`TRUNCATE ${schema}.files, ${schema}.blocks`);
  assert.match(await errorOf(connectByOptions(options)), "No program has stored data");
});

test("arguments that can't work are rejected before any connection", async () => {
  const url = "postgres://127.0.0.1:1/none";
  const storage = postgres(url);
  const mistakes: readonly (readonly [object, string])[] = [
    [{ storage: postgres(undefined) }, "DATABASE_URL"],
    [{ storage: postgres("db.internal:5432") }, "has to look like"],
    [{ storage: postgres("postgres://shop:a/b@db/shop") }, "encodeURIComponent"],
    [{ storage: postgres(new pg.Client(url) as never) }, "not a Client"],
    [{ storage: postgres(new pg.Pool({ password: () => "" })), thread: true }, "its pool has a function"],
    [{ storage: postgres(url, { schema: 'a"; DROP' }) }, "A schema has"],
    [{ storage: postgres(`${url}?schema=staging`) }, "has no effect on Conclave"],
    [{ storage: url }, "the result of `postgres`"],
    [{ storage, dataDir: "data" }, '"dataDir" of join has no effect'],
    [{ storage, port: 70_000 }, '"port"'],
    [{ storag: storage }, 'Did you mean "storage"?'],
  ];
  for (const [options, text] of mistakes) {
    const error = await errorOf(join(options));
    assert.match(error, /^INVALID_ARGUMENT /);
    assert.match(error, text);
  }
});

test.run();
