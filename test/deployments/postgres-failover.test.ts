/** Replicas on a PostgreSQL whose standby is promoted. */

// @full-tier @node-only @alone

import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import {
  checkFaults,
  type Fault,
  OF_REPLICAS,
  outlastHolder,
  replaceAtOnce,
} from "../backends/postgres/faults/faults.ts";
import { checkLocks } from "../backends/postgres/faults/load.ts";
import { type Replica, Replicas } from "../backends/postgres/faults/replicas.ts";
import { DatabaseProxy } from "../backends/postgres/proxy.ts";
import { POLL_MS } from "../end-to-end/cluster.ts";
import { PostgresServer } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";

const test = suite("deployments: failover of PostgreSQL");

const TTL_MS = 1_000;
const LONG_TIMEOUT = { timeoutMs: 60_000 };

async function untilRow(server: PostgresServer, text: string, values: unknown[] = []): Promise<void> {
  while ((await server.sql(text, values)).length === 0) await sleep(POLL_MS);
}

const promote = (standby: PostgresServer): Promise<unknown> => standby.sql("SELECT pg_promote()");

for (const isHolderKilled of [false, true]) {
  const when = isHolderKilled ? "the holder dies with the primary" : "the primary dies";
  test.slow(`if ${when} and its standby lags, all replicas stop, and go on after the remedy`, async () => {
    await using primary = await PostgresServer.start();
    await using replication = await DatabaseProxy.start(primary.url);
    await using standby = await primary.startStandby(replication.url);
    await using replicas = await Replicas.start(primary.url, { ttlMs: TTL_MS });
    const { holder, others } = await replicas.findHolder();
    const writer = others[0] as Replica;
    await writer.call("store", "put", "kept", "yes", LONG_TIMEOUT);
    const [{ lsn } = {}] = await primary.sql("SELECT pg_current_wal_lsn() AS lsn");
    await untilRow(standby, "SELECT WHERE pg_last_wal_replay_lsn() >= $1", [lsn]);
    replication.silence();
    const lost = await writer.call<{ revision: number }>("store", "put", "lost", "yes", LONG_TIMEOUT);
    const token = await writer.call<number>("lock", "report");

    await Promise.all([primary.stop("immediate"), isHolderKilled && holder.end("SIGKILL")]);
    replicas.redirect(standby.url);
    await promote(standby);
    const running = isHolderKilled ? others : replicas.current;
    const stops = await Promise.all(running.map((replica) => replica.line(({ type }) => type === "stopped")));
    for (const { code } of stops) assert.is(code, "DATA_ROLLED_BACK");
    assert.match(await replicas.replace(holder).then(String, String), "DATA_ROLLED_BACK", "new replicas do not start");

    const [, remedy = ""] = /run "(UPDATE .*')"/.exec(String(stops[0]?.["message"])) ?? [];
    await standby.sql(remedy);
    await replaceAtOnce(replicas, "SIGTERM");
    const next = replicas.current[0] as Replica;
    assert.is((await next.call<{ value: string }>("store", "get", "kept", LONG_TIMEOUT)).value, "yes");
    assert.is(await next.call("store", "get", "lost", LONG_TIMEOUT), null);
    assert.ok((await next.call<typeof lost>("store", "put", "later", "yes", LONG_TIMEOUT)).revision > lost.revision);
    assert.ok((await next.call<number>("lock", "report")) > token);
    checkLocks(replicas);
  });
}

/** Each gets the standby, and makes it the database of all replicas. */
const FAILOVERS: Readonly<Record<string, (standby: PostgresServer, replication: DatabaseProxy) => Fault>> = {
  "the primary dies":
    (standby) =>
    async ({ server, replicas }) => {
      await server.stop("immediate");
      replicas.redirect(standby.url);
      await promote(standby);
    },
  "the primary loses the standby, ends the sessions that wait for it, and dies":
    (standby, replication) =>
    async ({ server, replicas }) => {
      replication.silence();
      for (const _ of [1, 2, 3]) {
        // Their commits become visible, although the standby does not have them.
        await untilRow(server, `SELECT pg_terminate_backend(pid) ${OF_REPLICAS} AND wait_event = 'SyncRep'`);
      }
      await server.stop("immediate");
      replicas.redirect(standby.url);
      await promote(standby);
    },
  "the holder dies with the primary":
    (standby) =>
    async ({ server, replicas, load, holder, others }) => {
      await Promise.all([server.stop("immediate"), holder.end("SIGKILL")]);
      replicas.redirect(standby.url);
      await promote(standby);
      await load.untilServed(others);
      await replicas.replace(holder);
    },
  "the old primary keeps its connections":
    (standby) =>
    async ({ replicas }) => {
      await promote(standby);
      replicas.redirect(standby.url);
    },
  "the holder stays with the old primary": (standby) => async (scene) => {
    await promote(standby);
    scene.replicas.redirect(standby.url, scene.others);
    await outlastHolder(scene, () => scene.replicas.redirect(standby.url));
  },
  "a replica later reaches the old primary once more":
    (standby) =>
    async ({ server, replicas, load, holder }) => {
      await promote(standby);
      replicas.redirect(standby.url);
      for (const { proxy } of replicas.current) proxy.reset();
      await holder.end("SIGKILL");
      await replicas.replace(holder);
      await load.untilServed();
      const next = await replicas.findHolder();
      const stray = next.others[0] as Replica;
      const since = new Date();
      stray.proxy.redirect(server.url);
      stray.proxy.reset();
      await untilRow(server, `SELECT ${OF_REPLICAS} AND backend_start > $1 AND query <> ''`, [since]);
      stray.proxy.redirect(standby.url);
      await next.holder.end("SIGKILL"); // From now on, it is served only after it has left the old primary.
      await replicas.replace(next.holder);
    },
};

for (const [name, failOver] of Object.entries(FAILOVERS)) {
  test.slow(`a synchronous standby takes over under load, and nothing is lost or stops, if ${name}`, async () => {
    // Conclave has to wait for the standby although other programs do not.
    await using server = await PostgresServer.start({ synchronous_commit: "local" });
    await using replication = await DatabaseProxy.start(server.url);
    await using standby = await server.startStandby(replication.url);
    await server.sql("ALTER SYSTEM SET synchronous_standby_names = '*'");
    await server.sql("SELECT pg_reload_conf()");
    await untilRow(server, "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'");
    test.note([await checkFaults({ server, ttlMs: TTL_MS, faults: [[name, failOver(standby, replication)]] })]);
  });
}

test.run();
