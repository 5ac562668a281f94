/** The faults of replicas and of their database. Each one has ended when its function resolves. */

import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { MAX_SILENCE_MS } from "../../../../src/backends/postgres/epoch.ts";
import type { PostgresServer } from "../../../support/postgres.ts";
import { afterTest } from "../../../support/suite.ts";
import { Load } from "./load.ts";
import { canIsolate, type Replica, type ReplicaSettings, Replicas } from "./replicas.ts";

export interface Scene {
  readonly server: PostgresServer;
  readonly replicas: Replicas;
  readonly load: Load;
  /** The replica that runs the node. It also has a lock, for which the others wait. */
  readonly holder: Replica;
  readonly others: readonly Replica[];
  /** Resolves when one of the others has acquired that lock. */
  readonly lockMoved: Promise<unknown>;
}

export type Fault = (scene: Scene) => Promise<unknown>;

/** Long enough for a takeover, and for the timeout of a statement. */
export const OUTAGE_MS = MAX_SILENCE_MS + 500;

/** Waits until the others have replaced a holder that is away. That gets new calls before it returns. */
export async function outlastHolder({ load, holder, others, lockMoved }: Scene, bringBack: () => void): Promise<void> {
  await load.untilWritten(others[0] as Replica);
  const early = load.probe(holder);
  await Promise.all([load.untilServed(others), lockMoved]);
  const late = load.probe(holder);
  bringBack();
  await Promise.all([early, late]);
}

/**
 * Makes the others take over at once. Only an early takeover shows stale reads: once a lease is overdue, the reads of
 * the old holder wait in any case.
 */
const hastenTakeover = (server: PostgresServer): Promise<unknown> =>
  server.sql("UPDATE conclave.cluster SET holder = NULL, url = NULL");

export async function replaceAtOnce(replicas: Replicas, signal: "SIGKILL" | "SIGTERM"): Promise<void> {
  await Promise.all(replicas.current.map((replica) => replica.end(signal)));
  await Promise.all(replicas.current.map((replica) => replicas.replace(replica)));
}

export const OF_REPLICAS = "FROM pg_stat_activity WHERE application_name = 'conclave'";

export async function freezeDatabase(server: PostgresServer, durationMs: number): Promise<void> {
  const rows = await server.sql<{ pid: number }>("SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()");
  const signalAll = (signal: NodeJS.Signals): void => {
    for (const pid of [server.pid as number, ...rows.map((row) => row.pid)]) {
      try {
        process.kill(pid, signal);
      } catch {} // Its session has ended.
    }
  };
  signalAll("SIGSTOP");
  await sleep(durationMs);
  signalAll("SIGCONT");
}

export const FAULTS = {
  "the holder is frozen for a moment, and replaced": async ({ server, load, holder, others }) => {
    holder.signal("SIGSTOP");
    await hastenTakeover(server);
    await load.untilWritten(others[0] as Replica);
    const probed = load.probe(holder);
    holder.proxy.silence(); // Otherwise it learns of the takeover before it gets to the reads.
    holder.signal("SIGCONT");
    await load.probe(others[0] as Replica);
    holder.proxy.reset();
    await probed;
  },
  "the holder can't reach the database": async (scene) => {
    scene.holder.proxy.silence();
    await hastenTakeover(scene.server);
    await outlastHolder(scene, () => scene.holder.proxy.reset());
  },
  "the holder is killed": async ({ replicas, holder }) => {
    await holder.end("SIGKILL");
    await replicas.replace(holder);
  },
  "the holder is frozen until its lock has moved": (scene) => {
    scene.holder.signal("SIGSTOP");
    return outlastHolder(scene, () => scene.holder.signal("SIGCONT"));
  },
  "the database restarts": ({ server }) => server.restart("fast"),
  "the database ends all sessions": ({ server }) => server.sql(`SELECT pg_terminate_backend(pid) ${OF_REPLICAS}`),
  "all replicas are replaced, one by one": async ({ replicas, holder, others }) => {
    for (const old of [holder, ...others]) {
      await replicas.replace(old);
      await old.end("SIGTERM");
    }
  },
  "the database crashes": ({ server }) => server.restart("immediate"),
  "the database is frozen": ({ server }) => freezeDatabase(server, OUTAGE_MS),
  "all replicas are killed": ({ replicas }) => replaceAtOnce(replicas, "SIGKILL"),
} satisfies Record<string, Fault>;

export interface Run extends ReplicaSettings {
  readonly server: PostgresServer;
  /** Default: that of the server. */
  readonly url?: string;
  readonly faults: readonly (readonly [name: string, fault: Fault])[];
}

/** Starts replicas, and checks their calls through faults. They have to work again after each. @returns a summary */
export async function checkFaults({ server, url = server.url, faults, ...settings }: Run): Promise<string> {
  await using replicas = await Replicas.start(url, settings);
  let started: string[] = [];
  afterTest(() => started.length > 0 && console.log(`The faults before the failure: ${started.join("; ")}`));
  const summary = await Load.check(replicas, async (load) => {
    for (const [name, fault] of faults) {
      const lock = `fault ${started.push(name)}`;
      const { holder, others } = await replicas.findHolder();
      await holder.call("lock", lock);
      const lockMoved = Promise.any(others.map((other) => other.call("lock", lock)));
      lockMoved.catch(() => {});
      await fault({ server, replicas, load, holder, others, lockMoved });
      await load.untilServed();
    }
  });
  started = [];
  return `${summary}; ${settings.hasDirectLinks || !canIsolate() ? "in one network" : "each replica without a network"}`;
}

/** Checks that snapshots have replaced the start of the log, and that its rows are gone. */
export async function assertCompacted(server: PostgresServer): Promise<void> {
  const [row] = await server.sql<{ created: number; kept: number }>(
    "SELECT max(file)::int AS created, count(DISTINCT file)::int AS kept FROM conclave.blocks",
  );
  assert.ok(row !== undefined && row.kept < row.created / 2, JSON.stringify(row));
}
