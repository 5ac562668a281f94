/** Settings of the database and of a pool, and what other users of both do. */

// @heavy
// @own-process: it changes the defaults of pg and of TLS.

import { once } from "node:events";
import { chownSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import * as path from "node:path";
import tls from "node:tls";
import pg from "pg";
import * as assert from "uvu/assert";
import { chooseSchema } from "../../../src/backends/postgres/choose-schema.ts";
import { DatabaseConnection } from "../../../src/backends/postgres/connection.ts";
import { openDriver } from "../../../src/backends/postgres/driver.ts";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { connect, join } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { createAuthority, hasOpenSsl } from "../../support/authority.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { PostgresServer, sharedPostgres } from "../../support/postgres.ts";
import { afterTest, suite } from "../../support/suite.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { DatabaseProxy } from "./proxy.ts";

const test = suite("PostgreSQL: settings");
const getServer = sharedPostgres(test);

const LONG_TIMEOUT = { timeoutMs: 60_000 };

const start = (database: Parameters<typeof postgres>[0], schema: string) =>
  join({ storage: postgres(database, { schema }) });

test("a session that is ended in the moment in which it starts does not end the process", async () => {
  const message = (type: string, text: string): Buffer =>
    Buffer.from(`${type}\0\0\0${String.fromCharCode(text.length + 4)}${text}`);
  const parts = [message("R", "\0\0\0\0"), message("Z", "I"), message("E", "SFATAL\0C57P01\0Mterminating\0\0")];
  const stop = new AbortController();
  let sessions = 0;
  const server = createServer((socket) => {
    socket.on("error", () => {}).once("data", () => socket.end(Buffer.concat(parts)));
    if (++sessions === 2) stop.abort();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const driver = await openDriver(`postgres://ann@127.0.0.1:${(server.address() as AddressInfo).port}/shop`);
  const connection = new DatabaseConnection(driver, "conclave", realEnvironment);
  assert.is(await codeOf(connection.run(stop.signal, (query) => query("SELECT 1"))), "ABORTED");
  await connection.close();
  server.close();
});

test.slow("replicas start together and take over with unusual settings and parsers", async () => {
  const { url } = await getServer();
  const settings =
    "default_transaction_isolation=serializable bytea_output=escape search_path=none statement_timeout=2s";
  const options = `${settings} extra_float_digits=-15`.replace(/\S+/g, "-c $&");
  const pool = new pg.Pool({ connectionString: url, options, types: { getTypeParser: () => String } });
  const nodes = await Promise.all([start(pool, "Odd-1"), start(pool, "Odd-1"), start(pool, "Odd-1")]);
  for (const [i, node] of nodes.toSorted((a, b) => Number(b.isLeader) - Number(a.isLeader)).entries()) {
    assert.is(await node.client.counter("calls").add(1, LONG_TIMEOUT), i + 1);
    await node.close();
  }
  await pool.end();
});

test.slow("a user who may not end sessions repeats a lost write", async () => {
  const server = await getServer();
  await server.sql(`
    CREATE ROLE shop LOGIN PASSWORD 'secret'; CREATE SCHEMA shop AUTHORIZATION shop;
    REVOKE EXECUTE ON FUNCTION pg_terminate_backend FROM PUBLIC`);
  await using proxy = await DatabaseProxy.start(server.url);
  await using node = await start(
    Object.assign(new URL(proxy.url), { username: "shop", password: "secret" }).href,
    "shop",
  );
  const lost = proxy.lose("request", "blocks SELECT");
  assert.is(await node.client.counter("calls").add(1, LONG_TIMEOUT), 1);
  await lost;
});

test.slow("while the synchronous standby is away, nothing is acknowledged, and no sessions pile up", async () => {
  const server = await getServer();
  const setStandby = async (name: string): Promise<void> => {
    await server.sql(`ALTER SYSTEM SET synchronous_standby_names = '${name}'`);
    await server.sql("SELECT pg_reload_conf()");
  };
  const findWaiting = async (event: string, other: unknown = 0): Promise<unknown> => {
    const text = "SELECT pid FROM pg_stat_activity WHERE wait_event = $1 AND pid <> $2";
    let pid: unknown;
    await eventually(event, async () => {
      pid = (await server.sql(text, [event, other]))[0]?.["pid"];
      return pid !== undefined;
    });
    return pid;
  };
  await using node = await start(server.url, "waiting");
  await setStandby("away");
  try {
    await findWaiting("SyncRep");
    let isAcknowledged = false;
    const written = node.client.put("kept", "yes", LONG_TIMEOUT).then(() => (isAcknowledged = true));
    // As a tool does that cancels slow statements. PostgreSQL then reports success, with a warning.
    for (let i = 0; i < 6; i++) await server.sql("SELECT pg_cancel_backend($1)", [await findWaiting("SyncRep")]);
    assert.not(isAcknowledged);
    const repeated = await findWaiting("transactionid");
    await findWaiting("transactionid", repeated);
    assert.equal(await server.sql("SELECT FROM pg_stat_activity WHERE pid = $1 AND state = 'active'", [repeated]), []);
    await setStandby("");
    await written;
  } finally {
    await setStandby("");
  }
});

test.slow("join warns if the database does not flush its commits", async () => {
  const server = await getServer();
  const warnings = collectWarningsStartingWith("PostgreSQL runs with");
  for (const fsync of ["off", "on"]) {
    await server.sql(`ALTER SYSTEM SET fsync = ${fsync}`);
    await server.sql("SELECT pg_reload_conf()");
    await eventually(fsync, async () => (await server.sql("SHOW fsync"))[0]?.["fsync"] === fsync);
    await (await start(server.url, "flushed")).close();
    assert.is(warnings.length, 1);
  }
});

test.slow("join does not warn about fsync on Neon, where other servers flush the commits", async () => {
  await using server = await PostgresServer.start({
    fsync: "off",
    "neon.timeline_id": "de200bd42b49cc1814412c7e592dd6e9",
  });
  const warnings = collectWarningsStartingWith("PostgreSQL runs with");
  await (await start(server.url, "neon")).close();
  assert.equal(warnings, []);
});

test.slow("a standby gets its remedy, whether or not it has the tables", async () => {
  const server = await getServer();
  await (await start(server.url, "copied")).close();
  await using standby = await server.startStandby(server.url);
  for (const schema of ["copied", "missing"]) {
    const storage = postgres(standby.url, { schema });
    for (const open of [join, connect])
      assert.match(await open({ storage }).then(String, messageOf), "it is a standby. Connect to the primary");
  }
});

test.slow("a driver that changes bytes is refused before any write", async () => {
  const server = await getServer();
  // `drivers.test.ts` has the real pg-native.
  class Client extends pg.Client {
    override query = ((text: string, values: unknown[] = []) => {
      const cut = values.map((value) => (value instanceof Uint8Array ? value.subarray(0, value.indexOf(0)) : value));
      return super.query(text, cut);
    }) as never;
  }
  assert.is(await codeOf(start(new pg.Pool({ connectionString: server.url, Client }), "cut")), "NOT_SUPPORTED");
  assert.equal(await server.sql("SELECT FROM pg_namespace WHERE nspname = 'cut'"), []);
});

test.slow("data survives a restart with `pg.defaults.binary`, with and without a thread", async () => {
  pg.defaults.binary = true;
  afterTest(() => void Object.assign(pg.defaults, { binary: false }));
  const storage = postgres((await getServer()).url, { schema: "binary" });
  for (const [i, thread] of [false, true].entries()) {
    await using node = await join({ storage, thread });
    assert.is(await node.client.counter("starts").add(1, LONG_TIMEOUT), i + 1);
  }
});

test
  .skipIf(hasOpenSsl ? null : "openssl is missing")
  .slow("the node's thread trusts the program's authorities", async () => {
    const server = await getServer();
    const { cert = "", key = "", ca = "" } = createAuthority("database")("primary", "DNS:localhost");
    for (const [file, name] of [
      [cert, "server.crt"],
      [key, "server.key"],
    ] as const) {
      const { uid, gid } = statSync(server.dataDir);
      writeFileSync(path.join(server.dataDir, name), readFileSync(file), { mode: 0o600 });
      chownSync(path.join(server.dataDir, name), uid, gid);
    }
    await server.sql("ALTER SYSTEM SET ssl = on");
    await server.restart();
    const before = tls.getCACertificates();
    afterTest(() => tls.setDefaultCACertificates(before));
    tls.setDefaultCACertificates([readFileSync(ca, "utf8")]);
    const storage = postgres(`${server.url}?sslmode=verify-full`.replace("127.0.0.1", "localhost"), {
      schema: "private",
    });
    await using node = await join({ storage, thread: true });
    assert.is(await node.client.counter("calls").add(1, LONG_TIMEOUT), 1);
  });

test("a connection that names a schema needs the option `schema`, and the error says how to keep the data", async () => {
  const url = "postgres://127.0.0.1:1/shop";
  const withOptions = (options: string): string => `${url}?options=${encodeURIComponent(options)}`;
  const choose = async (database: unknown, option?: string): Promise<string> =>
    chooseSchema(option, (await openDriver(database)).data);
  const named = [
    ...["schema", "currentSchema", "search_path"].map((name) => `${url}?sslmode=disable&${name}=staging`),
    ...["-c search_path=staging,public", "-csearch_path=staging", '--search-path="$user",\\ staging'].map(withOptions),
    `${url}?options=-c+jit=off+-c+SEARCH_PATH=staging`,
    new pg.Pool({ connectionString: `${url}?schema=staging` }),
    new pg.Pool({ options: "-c search_path=staging" }),
  ];
  for (const database of named) {
    assert.match(await choose(database).catch(messageOf), 'pass "conclave" to keep that data');
    assert.is(await choose(database, "conclave"), "conclave");
  }
  const usual = ["-c search_path=public,extensions", '-c search_path="$user",public', "-c search_path=conclave"];
  for (const database of [url, `${url}?schema=public`, ...usual.map(withOptions), new pg.Pool()])
    assert.is(await choose(database), "conclave");
  process.env["PGOPTIONS"] = "-c search_path=staging";
  afterTest(() => void delete process.env["PGOPTIONS"]);
  assert.is(await codeOf(choose(url)), "INVALID_ARGUMENT");
});

test("the error for a URL with a question mark in its password has no part of that", async () => {
  const message = await start("postgres://shop:secret?1@127.0.0.1:1/shop", "none").then(String, messageOf);
  assert.match(message, "encodeURIComponent");
  assert.not.match(message, "secret");
});

test.run();
