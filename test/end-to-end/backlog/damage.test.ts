/** Flipped bits in the payload files of running nodes. */

// @full-tier

import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { dataOf } from "../../../scripts/bench/backlog/data.ts";
import { saveBackup } from "../../../src/index.ts";
import { isNotFoundError } from "../../../src/storage/index.ts";
import { suite } from "../../support/suite.ts";
import { LONG_TIMEOUTS, leaderOf, POLL_MS } from "../cluster.ts";
import { Backlog, JOB_BYTES } from "./backlog.ts";
import { Nodes, payloadFilesIn } from "./deployments.ts";

const test = suite("end-to-end: damaged payloads");

const JOBS = 300;
const SETTINGS = { limits: { maxLogBytes: 256 * 1_024 } };
const ONE_ATTEMPT = { attempts: 1, removeOnComplete: true };

/** Waits until a node has the data of a job in a payload file, and flips one of its bits. */
async function flipBit(nodes: Nodes, id: string, number: number): Promise<void> {
  const flipIn = (file: string): boolean => {
    const descriptor = openSync(file, "r+");
    const content = readFileSync(descriptor);
    const offset = content.indexOf(dataOf(number, JOB_BYTES).text);
    if (offset >= 0) writeSync(descriptor, Uint8Array.of(content.readUInt8(offset) ^ 1), 0, 1, offset);
    closeSync(descriptor);
    return offset >= 0;
  };
  for (; ; await sleep(POLL_MS)) {
    try {
      if (payloadFilesIn(path.join(nodes.cluster.dataDir, id)).filter(flipIn).length > 0) return;
    } catch (error) {
      if (!isNotFoundError(error)) throw error;
    }
  }
}

test.slow(
  "with three nodes, flipped bits lose no job, even if each node has some and a job has one attempt",
  async () => {
    await using nodes = await Nodes.start(3, { ...SETTINGS, ...LONG_TIMEOUTS });
    await nodes.crashes.guard(async () => {
      const client = await nodes.connect();
      const backlog = new Backlog(client);
      await backlog.fill(JOBS, undefined, ONE_ATTEMPT);
      const leader = await leaderOf(client);
      const [first = "", second = ""] = nodes.cluster.ids.filter((id) => id !== leader);
      // Each follower has the only intact copy of one job that is damaged on the leader.
      const damage = { [leader]: [10, 11, 12], [first]: [11, 13], [second]: [12, 14] };
      for (const [id, numbers] of Object.entries(damage))
        for (const number of numbers) await flipBit(nodes, id, number);
      await backlog.drain(JOBS);
      await nodes.cluster.node(leader).line(({ type }) => type === "payloads-repaired");
    });
  },
);

test.slow("on a single node, a flipped bit fails only its job, and backups still work", async () => {
  await using nodes = await Nodes.start(1, SETTINGS);
  const drain = async (): Promise<void> => {
    await using client = await nodes.connect();
    const backlog = new Backlog(client);
    await backlog.drain(JOBS, { failed: 2 });
    for (const { failedReason } of await backlog.queue.getJobs({ state: "failed" })) {
      assert.match(failedReason ?? "", /was damaged on the disk, and no node has an intact copy/);
    }
    await saveBackup(client, path.join(nodes.folder, "drained.backup"));
  };
  await nodes.crashes.guard(async () => {
    const client = await nodes.connect();
    const file = path.join(nodes.folder, "damaged.backup");
    await new Backlog(client).fill(JOBS);
    await flipBit(nodes, "n1", 10);
    await flipBit(nodes, "n1", 110);
    await saveBackup(client, file);
    await client.close();
    await drain();
    await (await nodes.kill())();
    await nodes.restore(file);
    await drain();
  });
});

test.run();
