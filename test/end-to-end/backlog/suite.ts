/** The tests of a backlog that each deployment has to pass. `BACKLOG_KILLS` sets the number of kills in each step. */

import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { saveBackup } from "../../../src/index.ts";
import type { Suite } from "../../support/suite.ts";
import { POLL_MS, untilMembers } from "../cluster.ts";
import { Backlog, JOB_BYTES, JOBS, LONG, type OnProgress } from "./backlog.ts";
import { type Deployment, Nodes } from "./deployments.ts";

const KILLS = Number(process.env["BACKLOG_KILLS"] ?? 2);

/** Runs `work`, and kills the leader at even intervals of its progress. */
async function withKills(deployment: Deployment, work: (onProgress: OnProgress) => Promise<void>): Promise<void> {
  let kills = 0;
  let killed = Promise.resolve();
  let restarted: Promise<unknown> = Promise.resolve();
  await work((count) => {
    if (kills < KILLS && count >= ((kills + 1) * JOBS) / (KILLS + 1)) {
      kills++;
      const killing = restarted.then(() => deployment.kill());
      killed = killing.then(() => {});
      restarted = killing.then((restart) => restart());
    }
    return killed; // Otherwise the work could end while the previous node is still starting.
  });
  await restarted;
  assert.is(kills, KILLS);
}

/** Adds a fourth node, and reads all jobs from it. */
async function checkNewMember(nodes: Nodes): Promise<void> {
  await using client = await nodes.connect();
  const url = `ws://127.0.0.1:${(await freePorts(1))[0]}`;
  const node = await nodes.startNode("n4", ["--url", url, "--join", nodes.cluster.urls.get("n1") ?? ""]);
  await node.line(({ type }) => type === "snapshot-installed");
  await untilMembers(client, (members) => members.find(({ id }) => id === "n4")?.role === "voter");
  await new Backlog(client).checkWaiting(JOBS, { node: "n4" });
}

/** The copies are a restored backup, and a new member if the deployment has members. */
async function survive(deployment: Deployment): Promise<void> {
  const file = path.join(deployment.folder, "jobs.backup");
  const client = await deployment.connect();
  await withKills(deployment, (onProgress) => new Backlog(client).fill(JOBS, onProgress));
  if (deployment instanceof Nodes) await checkNewMember(deployment);
  await saveBackup(client, file);
  await client.close();
  await deployment.restore(file);
  const restored = new Backlog(await deployment.connect());
  await withKills(deployment, (onProgress) => restored.drain(JOBS, { onProgress }));
}

async function holdLock(deployment: Deployment): Promise<void> {
  const client = await deployment.connect();
  const backlog = new Backlog(client);
  await using lock = await client.lock("held");
  await backlog.fill(JOBS);
  while ((await deployment.getStoredBytes()) < (JOBS * JOB_BYTES) / 2) await sleep(POLL_MS);
  await backlog.drain(JOBS);
  // Less than 1 MiB is not worth a snapshot.
  while ((await deployment.getStoredBytes()) > 2 * 1_024 * 1_024) await sleep(10 * POLL_MS);
  assert.not.ok(lock.signal.aborted);
  assert.is(await (await deployment.connect()).tryLock("held"), null);
}

/** @param start starts a new deployment for each test */
export function addBacklogTests(test: Suite, start: () => Promise<Deployment>): void {
  const add = (name: string, body: (deployment: Deployment) => Promise<void>): void => {
    const run = async (): Promise<void> => {
      await using deployment = await start();
      await deployment.crashes.guard(() => body(deployment));
    };
    test.slow(name, run, LONG);
  };
  add("a backlog survives kills while it fills, copies to other nodes, and kills while it drains", survive);
  add("a lock stays held while a backlog fills and drains, and the disk space comes back", holdLock);
}
