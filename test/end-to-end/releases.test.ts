/** Upgrades fixed nodes to the next release, and back. */

// @full-tier @long

import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import type { Client } from "../../src/client.ts";
import { suite } from "../support/suite.ts";
import { Cluster, type Command, scriptCommand } from "./cluster.ts";
import { NextRelease } from "./next-release.ts";
import { CALLS, checkUnderLoad } from "./recorded-load.ts";

const test = suite("end-to-end: releases");

const PRESENT = scriptCommand("start-node.ts");

async function withPresentRelease(body: (cluster: Cluster, next: NextRelease) => Promise<void>): Promise<void> {
  const cluster = await Cluster.prepare(3);
  const next = new NextRelease(cluster.folder);
  next.hasDelayPassed = true;
  try {
    await Promise.all(cluster.ids.map((id) => cluster.startNode(id, [], PRESENT)));
    await body(cluster, next);
  } finally {
    await cluster.stop();
  }
}

/** Calls of locks and queues. */
class RecipeLoad {
  isOver = false;
  /** The jobs that were added, and those that were done. */
  readonly added: string[] = [];
  readonly done: string[] = [];
  #lastToken = 0;
  #isLocked = false;

  async run(client: Client, name: string): Promise<void> {
    const queue = client.queue<string>("jobs");
    for (let i = 1; !this.isOver; i++) {
      this.added.push(`${name} ${i}`);
      assert.ok(await queue.push(`${name} ${i}`));
      const job = await queue.take(); // Possibly that of another client.
      this.done.push(job.data);
      await job.ack();

      const lock = await client.lock("door");
      assert.ok(!this.#isLocked && lock.fencingToken > this.#lastToken, "one client at a time holds the lock");
      this.#isLocked = true;
      this.#lastToken = lock.fencingToken;
      await client.get("a");
      this.#isLocked = false;
      await lock.release();
    }
  }
}

/** Compares the whole replicated state of all nodes. A node that replays earlier comparisons at this moment would skip this one. */
async function assertEqualStates(cluster: Cluster, client: Client): Promise<void> {
  const reports = await client.cluster.status();
  const index = Math.max(...reports.map((report) => ("error" in report ? 0 : report.lastIndex)));
  await client.cluster.compareStates();
  const results = cluster.ids.map((id) =>
    cluster
      .node(id)
      .line((line) => /^(states-agree|states-differ|diverged)$/.test(line.type) && Number(line["index"]) > index),
  );
  for (const { process, type } of await Promise.all(results)) assert.is(type, "states-agree", process);
}

test.slow(
  "a cluster is upgraded node by node, also after it was rolled back, without a failed call",
  () =>
    withPresentRelease(async (cluster, { node: next }) => {
      const longestMs = await checkUnderLoad(cluster, async (load) => {
        const replaceNodes = async (ids: readonly string[], release: Command): Promise<void> => {
          for (const id of ids) {
            await cluster.node(id).kill("SIGTERM");
            await load.untilSuccesses(CALLS);
            await cluster.startNode(id, [], release);
            await load.untilSuccesses(CALLS);
          }
          await assertEqualStates(cluster, await cluster.client());
        };
        const recipes = new RecipeLoad();
        const callers = Promise.all([
          recipes.run(await cluster.client(), "first client"),
          recipes.run(await cluster.client(), "second client"),
        ]);
        const upgrade = async (): Promise<void> => {
          // The last node would activate the new cluster version.
          const [, ...allButOne] = cluster.ids;
          await replaceNodes(allButOne, next);
          await replaceNodes(allButOne, PRESENT);
          await replaceNodes(cluster.ids, next);
        };
        await Promise.race([upgrade(), callers]);
        recipes.isOver = true;
        await callers;
        assert.equal(recipes.done.toSorted(), recipes.added.toSorted(), "each job is done once");
        test.note([`${load.successes} calls during an upgrade and a rollback, and none failed`]);
      });
      test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
    }),
  { timeoutMs: 200_000 },
);

test.slow(
  "an upgrade to a new cluster version can be rolled back until the last node is upgraded, and then the old release is rejected",
  () =>
    withPresentRelease(async (cluster, { node: next }) => {
      const client = await cluster.client();
      const replace = async (id: string, release: Command): Promise<void> => {
        await cluster.node(id).kill("SIGTERM");
        await cluster.startNode(id, [], release);
        await client.put("last replaced", id);
      };
      await client.put("last replaced", "none"); // The first start needs all nodes.
      await replace("n1", next);
      await replace("n2", next);
      await replace("n2", PRESENT);
      await replace("n2", next);
      await replace("n3", next);
      await Promise.all(cluster.ids.map((id) => cluster.node(id).line(({ type }) => type === "version-activated")));

      await cluster.node("n3").kill("SIGTERM");
      const [port] = await freePorts(1);
      const join = ["--url", `ws://127.0.0.1:${port}`, "--join", cluster.urls.get("n1") ?? ""];
      for (const rejected of [cluster.launchNode("n3", [], PRESENT), cluster.launchNode("n4", join, PRESENT)]) {
        assert.equal(await rejected.exited, { code: 1, signal: null });
        assert.match(
          rejected.errors,
          /The data has cluster version \d+, .* only version \d+\. Install the newer release again\./,
        );
      }
      assert.is((await client.cluster.members()).length, 3, "n4 was not added");
      await cluster.startNode("n3", [], next);
      await assertEqualStates(cluster, client);
    }),
  { timeoutMs: 200_000 },
);

test.run();
