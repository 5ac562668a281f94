/** The current package opens the data of the package of each release, and replaces the last release while it runs. */

// @slow @node-only @other-packages @long

import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { VERSION } from "../../src/server/version.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import type { NodeStatus } from "../../src/transport/protocol/node.ts";
import { POLL_MS } from "../end-to-end/cluster.ts";
import { folderOf, listReleases, listVersions } from "../history/files.ts";
import { PROJECT, removeAll, run } from "../package/packed.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";
import { RELEASES, shortNameOf } from "./packages.ts";
import { type Deployment, inPostgres, ONE_HOST, runConclave, Shop, threeNodes } from "./shop.ts";

const test = suite("releases: data");
const getPostgres = sharedPostgres(test);
test.after(removeAll);

const LONG = { timeoutMs: 400_000 };
const LAST = RELEASES.at(-1) as string;

test.slow("no file of a released history has changed since its release", async () => {
  for (const version of listVersions()) {
    for (const commit of listReleases(version).slice(0, 1)) {
      const diff = ["diff", "--name-only", "--no-renames", "--diff-filter=a", commit, "--", folderOf(version)];
      const changed = (await run("git", diff, PROJECT)).replace(/^.*released\.txt\n/m, "");
      assert.is(changed, "", `Users have such data. Restore these files from ${commit}:\n${changed}`);
    }
  }
});

async function openAfter(how: "close" | "kill", commit: string, deployment: Deployment): Promise<void> {
  const shop = new Shop(deployment);
  await shop.startAll(commit);
  const descriptions = await shop.fill({ holdsWork: how === "kill" });
  await shop.stopAll(how);
  await shop.startAll();
  await shop.activateAndFinish(descriptions);
}

async function restore(commit: string, deployment: Deployment): Promise<void> {
  const shop = new Shop(deployment);
  await shop.startAll(commit);
  const descriptions = await shop.fill({ holdsWork: true });
  await shop.stopAll("kill");
  shop.source = { data: "restored", restore: shop.backup };
  await shop.startAll();
  await shop.activateAndFinish(descriptions.slice(0, 1), { isRestored: true });
}

/** Replaces the processes one by one while all of them work, then rolls back, and deploys again. */
async function deployUnderLoad(deployment: Deployment): Promise<void> {
  // Processes that share a node overlap in a deployment, so there are at least two.
  const shop = new Shop({ ...deployment, size: Math.max(2, deployment.size) });
  await shop.startAll(LAST);
  const descriptions = await shop.fill({ holdsWork: false });
  const untilAllHaveWorked = async (): Promise<void> => {
    await shop.call("compareStates"); // Nodes of both releases have to write the same bytes.
    for (const program of shop.running.values()) {
      const before = await program.call<number>("countRounds");
      while ((await program.call<number>("countRounds")) < before + 3) await sleep(POLL_MS);
    }
    await shop.untilAll(({ role }) => role === "leader" || role === "follower");
    for (const { state } of await shop.call<NodeStatus[]>("status")) assert.is(state, "sound");
  };
  for (const program of shop.running.values()) await program.call("startLoad");
  for (const commit of [undefined, LAST, undefined]) {
    for (const number of [...shop.running.keys()]) {
      await untilAllHaveWorked();
      await shop.running.get(number)?.call("stopLoad");
      await shop.stop(number, "close");
      await (await shop.start(commit, number)).call("startLoad");
    }
    await untilAllHaveWorked();
    await shop.check(descriptions);
  }
  for (const program of shop.running.values()) await program.call("stopLoad");
  await shop.activateAndFinish(descriptions);
}

const DEPLOYMENTS = [
  ["on one host", test.slow, async () => ONE_HOST],
  ["on three nodes", test.full, threeNodes],
  ["on PostgreSQL", test.full, async () => inPostgres((await getPostgres()).url)],
] as const;

for (const [where, add, create] of DEPLOYMENTS) {
  const addFor = (commit: string, name: string, body: (deployment: Deployment) => Promise<void>): void =>
    add(`${shortNameOf(commit)} ${where}: ${name}`, async () => body(await create()), LONG);
  for (const commit of RELEASES) {
    addFor(commit, "all data of a release opens after a kill", (one) => openAfter("kill", commit, one));
    addFor(commit, "all data of a release opens after close", (one) => openAfter("close", commit, one));
    addFor(commit, "all data of a release opens from a backup", (one) => restore(commit, one));
  }
  addFor(LAST, "a rolling deployment and its rollback fail no call", deployUnderLoad);
}

test.slow(
  "`status` tells the last release from this release, and the last release refuses a newer cluster version",
  async () => {
    const shop = new Shop(ONE_HOST);
    const getStatus = async () =>
      (await runConclave(undefined, "client", "--data-dir", path.join(shop.folder, "data"), "status")).output;
    await shop.start(LAST, 0);
    const [{ version, clusterVersion }] = await shop.call<[NodeStatus]>("status");
    assert.match(await getStatus(), ` ${version}\n`);
    await shop.stopAll("close");
    await shop.start(undefined, 0);
    const old = await shop.start(LAST, 1);
    const status = await getStatus();
    assert.match(status, ` ${VERSION}\n`);
    if (clusterVersion === CLUSTER_VERSIONS.highest) return;
    assert.equal(status.match(/pid \d+(?=.* \(older release\))/g), [`pid ${old.pid}`]);

    shop.source = { data: "new" };
    await shop.start(undefined, 2);
    const refused = await shop.launch(LAST, 3);
    await refused.exited;
    assert.match(refused.errors, /^DATA_TOO_NEW/m);
  },
  LONG,
);

test.run();
