/** Replicas on PostgreSQL under load, through faults in random order. `CONCLAVE_TEST_SEED=2` chooses others. */

// @full-tier @node-only @alone

import { setTimeout as sleep } from "node:timers/promises";
import {
  assertCompacted,
  checkFaults,
  FAULTS,
  type Fault,
  freezeDatabase,
  OUTAGE_MS,
  replaceAtOnce,
  type Scene,
} from "../backends/postgres/faults/faults.ts";
import type { Loss } from "../backends/postgres/proxy.ts";
import { POLL_MS } from "../end-to-end/cluster.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { PostgresServer } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";

const test = suite("deployments: faults with PostgreSQL");

const SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const LONG = { timeoutMs: 600_000 };

/** Resolves when a write of the log has been lost. */
const loseAppend = ({ replicas }: Scene, loss: Loss): Promise<void> =>
  Promise.race(replicas.current.map(({ proxy }) => proxy.lose(loss, "blocks SELECT")));

/** Returns faults that overlap, or that end while a takeover may be under way. */
function moreFaults(prng: Prng): Record<string, Fault> {
  const anyDurationMs = (): number => OUTAGE_MS * (0.5 + prng.next() * 0.7);
  return {
    "all replicas are closed at once": ({ replicas }) => replaceAtOnce(replicas, "SIGTERM"),
    "the holder is frozen for about the time of a takeover": async ({ holder }) => {
      holder.signal("SIGSTOP");
      await sleep(anyDurationMs());
      holder.signal("SIGCONT");
    },
    "all replicas are frozen": async ({ holder, others }) => {
      for (const replica of [holder, ...others]) replica.signal("SIGSTOP");
      await sleep(OUTAGE_MS);
      for (const replica of [...others, holder]) {
        replica.signal("SIGCONT");
        await sleep(prng.next() * 100);
      }
    },
    "all open connections become silent": async ({ replicas }) => {
      for (const { proxy } of replicas.current) proxy.silenceOpenConnections();
    },
    "the database ends all sessions, again and again": async (scene) => {
      for (let i = 0; i < 20; i++)
        await FAULTS["the database ends all sessions"](scene).then(() => sleep(prng.next() * 200));
    },
    "the database is away for some seconds": async ({ server }) => {
      await server.stop("immediate");
      await sleep(2 * anyDurationMs());
      await server.start();
    },
    "the holder is killed while the database crashes": async ({ server, replicas, load, holder, others }) => {
      await Promise.all([holder.end("SIGKILL"), server.restart("immediate")]);
      await load.untilServed(others);
      await replicas.replace(holder);
    },
    "the holder is killed while the database is frozen": async ({ server, replicas, load, holder, others }) => {
      const durationMs = anyDurationMs();
      await Promise.all([freezeDatabase(server, durationMs), sleep(durationMs / 2).then(() => holder.end("SIGKILL"))]);
      await load.untilServed(others);
      await replicas.replace(holder);
    },
    "the holder is killed, and the next one while it takes over": async ({
      server,
      replicas,
      load,
      holder,
      others,
    }) => {
      const readEpoch = async () => (await server.sql("SELECT epoch FROM conclave.cluster"))[0]?.["epoch"];
      const before = await readEpoch();
      await holder.end("SIGKILL");
      while ((await readEpoch()) === before) await sleep(POLL_MS);
      await Promise.all(others.map((other) => other.end("SIGKILL"))); // The test does not know which one it is.
      await Promise.all([holder, ...others].map((old) => replicas.replace(old)));
      await load.untilServed();
    },
    "a write is lost": (scene) => loseAppend(scene, "request"),
    "the response to a commit is lost": (scene) => loseAppend(scene, "response"),
    "the holder is killed in the middle of a write": async (scene) => {
      await loseAppend(scene, "sync");
      await scene.holder.end("SIGKILL");
      await scene.load.untilServed(scene.others);
      await scene.replicas.replace(scene.holder);
    },
  };
}

/** Returns each fault once. */
function shuffleFaults(run: number): [string, Fault][] {
  const prng = new Prng(1_000 * SEED + run);
  return Object.entries<Fault>({ ...FAULTS, ...moreFaults(prng) })
    .map((fault) => ({ fault, rank: prng.next() }))
    .sort((a, b) => a.rank - b.rank)
    .map(({ fault }) => fault);
}

test.slow(
  "nothing acknowledged is lost and no lock has two holders, with leases that outlast a takeover",
  async () => {
    await using server = await PostgresServer.start();
    test.note([await checkFaults({ server, ttlMs: 5_000, hasThread: true, faults: shuffleFaults(1) })]);
    await assertCompacted(server);
  },
  LONG,
);

test.slow(
  "nothing acknowledged is lost and no lock has two holders, through PgBouncer",
  async () => {
    await using server = await PostgresServer.start();
    // By default, PgBouncer waits for 15 s after it has failed to connect.
    const { url } = await server.startPgBouncer({ default_pool_size: "2", server_login_retry: "1" });
    test.note([await checkFaults({ server, url, ttlMs: 1_000, faults: shuffleFaults(2) })]);
    await assertCompacted(server);
  },
  LONG,
);

test.slow(
  "nothing acknowledged is lost and no lock has two holders, with direct links",
  async () => {
    await using server = await PostgresServer.start();
    test.note([await checkFaults({ server, ttlMs: 2_000, hasDirectLinks: true, faults: shuffleFaults(3) })]);
  },
  LONG,
);

test.run();
