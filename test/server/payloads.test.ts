/** Clusters whose jobs have their payloads on disk: restarts, new members, damage, and the bounds. */

// @heavy

import * as assert from "uvu/assert";
import type { DiskSpace } from "../../src/base/environment.ts";
import { type ConclaveError, hasCode, type Queue, saveBackup } from "../../src/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf, eventually } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarnings } from "../support/warnings.ts";
import {
  bytesOf,
  damage,
  dataOf,
  diskOf,
  drain,
  fill,
  find,
  MAX_LOG_BYTES,
  optionsOf,
  range,
  start,
  THREE,
} from "./payload-hosts.ts";

const test = suite("payloads in a cluster");

const MiB = 1024 * 1024;

function failSnapshots(disk: MemoryDisk): void {
  disk.onOperation = (operation, path) => {
    if (operation === "create" && path.endsWith("payloads.new"))
      throw Object.assign(new Error("full"), { code: "ENOSPC" });
  };
}

/** Adds jobs until the disk quota rejects one. Returns their number, and the error. */
async function flood(queue: Queue<unknown>, data: unknown): Promise<readonly [number, ConclaveError]> {
  for (const count of range(2_000)) {
    const error = await queue.push(data).then(
      () => null,
      (cause: unknown) => cause,
    );
    if (hasCode(error, "QUOTA_EXCEEDED")) return [count, error];
    assert.is(error, null);
  }
  throw new Error("nothing was rejected");
}

test.virtual("data, results and stacks take no memory, and come back from the files after a restart", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, ["n1"]);
    const client = await hosts.connectTo("n1");
    const flows = client.queue<string>("flows");
    const children = [{ id: "child", data: dataOf(-1) }];
    await flows.push(dataOf(-2), { id: "parent", children, attempts: 1 });
    await (await flows.take()).ack({ result: dataOf(-3) });
    const failing = client.queue("failing");
    await failing.push(null, { id: "failed", attempts: 1 });
    const error = Object.assign(new Error("no"), { stack: `Error: no\n    at ${"é".repeat(500)}` });
    const worker = failing.work(() => Promise.reject(error), { onError() {} });
    await codeOf(failing.result("failed"));
    await worker.close();
    const queue = await fill(client, 300);
    const { stateBytes, diskBytes } = hosts.node("n1").status();
    assert.ok(diskBytes - stateBytes > 300_000 && stateBytes < 250_000, `${stateBytes} of ${diskBytes}`);

    await hosts.stop("n1");
    await hosts.restart("n1");
    assert.match((await failing.getJob("failed"))?.stacktrace.join() ?? "", "é".repeat(500));
    assert.is(await flows.result("child"), dataOf(-3));
    const parent = await flows.take();
    assert.equal([parent.data, await parent.getChildrenValues()], [dataOf(-2), [dataOf(-3)]]);
    const listed = await queue.getJobs({ state: "waiting", limit: 300 });
    assert.equal(
      listed.map(({ data }) => data),
      range(300).map((i) => dataOf(i)),
    );
    await drain(queue, range(300));
    // The rest is not worth a snapshot, which has 90 kB.
    await eventually("the space", () => bytesOf(diskOf(hosts, "n1")) < 100_000);
  }),
);

test.virtual.slow("a backlog reaches a new member, a forced cluster, and a cluster that restores its backup", () =>
  withNodes({}, async (hosts) => {
    const events = await start(hosts, ["n1"]);
    await fill(hosts.node("n1").client);
    await hosts.add("n2", "n1");
    await hosts.node("n1").client.cluster.compareStates();
    await eventually("equal digests", () => events.some(({ type }) => type === "states-agree"));
    const disk = new MemoryDisk(["/backups"]);
    await saveBackup(hosts.node("n1").client, "/backups/one", { disk });
    await hosts.stopAll();

    const forced = await hosts.start("n2", { ...optionsOf(["n2"]), forceNewCluster: "n2" });
    await drain(forced.client.queue("q"), range(100));
    const restored = await hosts.replaceDisk("n3", disk, { ...optionsOf(["n3"]), restore: "/backups/one" });
    await drain(restored.client.queue("q"), range(100));
  }),
);

test.virtual.slow(
  "no job is lost or loses an attempt if every node has damage, but each payload has an intact copy",
  () =>
    withNodes({}, async (hosts) => {
      const events = await start(hosts, THREE);
      const queue = await fill(await hosts.connectTo(...THREE));
      const [leader, follower, other] = await hosts.byRole();
      for (const [host, numbers] of [
        [leader, [1, 2, 3]],
        [follower, [1, 4]],
        [other, [2, 5]],
      ] as const) {
        for (const number of numbers) damage(diskOf(hosts, host), number);
      }
      assert.is((await queue.getJob("3"))?.data, dataOf(3));
      await drain(queue, range(100));
      assert.ok(events.some(({ type }) => type === "payloads-repaired"));
    }),
);

test.virtual.slow("a job waits, and does not fail, while the only intact copy is on a member that is down", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, THREE);
    const queue = await fill(await hosts.connectTo(...THREE));
    const [leader, follower, other] = await hosts.byRole();
    await hosts.stop(other);
    for (const host of [leader, follower]) damage(diskOf(hosts, host), 0);
    await drain(queue, range(100).slice(1));
    // Compacts the log, so that the member needs a snapshot, which must not replace its copy.
    for (const i of range(300)) await hosts.node(leader).client.put("key", dataOf(i));
    await hosts.restart(other);
    await drain(queue, [0]);
  }),
);

test.virtual("on a single node, only the damaged job fails, with a clear reason, and backups still work", () =>
  withNodes({}, async (hosts) => {
    const warnings = collectWarnings("q");
    await start(hosts, ["n1"]);
    const { client } = hosts.node("n1");
    const queue = await fill(client);
    await queue.push(dataOf(100), { id: "100", attempts: 5 });
    for (const i of range(100)) await client.queue("other").push(dataOf(-i - 1));
    damage(diskOf(hosts, "n1"), 100);
    const disk = new MemoryDisk(["/backups"]);
    assert.is((await saveBackup(client, "/backups/one", { disk })).missingPayloads, 1);
    await queue.push(dataOf(101), { id: "101" });
    await drain(queue, [...range(100), 101]);
    const { state, data, attemptsMade, failedReason } = (await queue.getJob("100")) ?? {};
    assert.equal([state, data, attemptsMade], ["failed", undefined, 1]);
    assert.match(failedReason ?? "", /data of job "100" was damaged on the disk, and no node has an intact copy/);
    assert.match(warnings.join(), 'Job "100"');
  }),
);

test.virtual.slow("a follower finds damage in the background, and replaces the payload", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, THREE);
    await fill(await hosts.connectTo(...THREE));
    const disk = diskOf(hosts, (await hosts.byRole())[1]);
    damage(disk, 7);
    await sleep(60_000);
    await eventually("an intact copy", () => find(disk, 7) !== undefined);
  }),
);

test.virtual.slow(
  "at the disk quota, push fails with a remedy, other queues and keys go on, and workers drain the queue",
  () =>
    withNodes({}, async (hosts) => {
      const events = await start(hosts, ["n1"], { diskQuotaBytes: 4 * MiB });
      const { client } = hosts.node("n1");
      const queue = client.queue("q");
      const [count, error] = await flood(queue, dataOf(0, 100_000));
      assert.equal([count, error.details], [31, { machine: "queues", name: "q", quota: "disk" }]);
      assert.match(error.message, /disk quota .* "q".* raise `diskQuotaBytes`/);
      await client.queue("other").push(dataOf(0, 100_000));
      await client.put("key", dataOf(0, 500_000));
      for (const _ of range(count)) await (await queue.take()).ack({ result: dataOf(0, 100_000) });
      await queue.push(dataOf(0, 100_000));
      assert.equal(
        events.map(({ type }) => type).filter((type) => type.startsWith("disk-quota")),
        ["disk-quota-nearly-used", "disk-quota-exceeded", "disk-quota-has-capacity"],
      );
      await eventually("the space", () => bytesOf(diskOf(hosts, "n1")) < MiB);
    }),
);

test.virtual.slow(
  "the disk quota fits the smallest disk and the free space of a majority, but not a single node that is full",
  () =>
    withNodes({}, async (hosts) => {
      const spaces = new Map<string, DiskSpace>(
        THREE.map((host) => [host, { totalBytes: 300 * MiB, freeBytes: 300 * MiB }]),
      );
      for (const host of THREE)
        hosts.disks.set(host, Object.assign(new MemoryDisk(), { space: async () => spaces.get(host) }));
      await start(hosts, THREE);
      const [leader, follower, other] = await hosts.byRole();
      const quotaAfter = async (host: string, totalMiB: number, freeMiB: number): Promise<number> => {
        spaces.set(host, { totalBytes: totalMiB * MiB, freeBytes: freeMiB * MiB });
        await sleep(16_000);
        return Math.round(hosts.node(leader).status().diskQuotaBytes / MiB);
      };
      assert.is(await quotaAfter(follower, 300, 1), 96);
      assert.is(await quotaAfter(other, 151, 151), 50);
      assert.is(await quotaAfter(other, 151, 31), 10);
      assert.is(await quotaAfter(follower, 300, 300), 50);
      assert.is(await quotaAfter(leader, 300, 16), 10);
    }),
);

test.virtual("when another program fills the disk, failed jobs stay, and new jobs can't count on their space", () =>
  withNodes({}, async (hosts) => {
    const space = { totalBytes: 300 * MiB, freeBytes: 300 * MiB };
    hosts.disks.set("n1", Object.assign(new MemoryDisk(), { space: async () => space }));
    await start(hosts, ["n1"]);
    const queue = hosts.node("n1").client.queue("q");
    const data = new Uint8Array(50_000);
    for (const _ of range(100)) await queue.cancel(await queue.push(data));
    space.freeBytes = MiB / 2;
    await eventually("the lower quota", () => hosts.node("n1").status().diskQuotaBytes < 10 * MiB);
    const [count] = await flood(queue, data);
    assert.ok(count * data.byteLength < space.freeBytes, `${count} jobs`);
    assert.is((await queue.getJobCounts()).failed, 100);
  }),
);

test.virtual("while snapshots fail, push fails and workers drain the queue; afterwards push works again", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, ["n1"]);
    const [disk, queue] = [diskOf(hosts, "n1"), hosts.node("n1").client.queue("q")];
    failSnapshots(disk);
    const [count] = await flood(queue, dataOf(0));
    assert.ok(count < 50, `${count}`);
    for (const _ of range(count)) await (await queue.take()).ack();
    disk.onOperation = () => {};
    await eventually("the quota", () => hosts.node("n1").status().diskQuotaBytes > 0);
    await queue.push(dataOf(0));
  }),
);

test.virtual.slow("while a snapshot is slow, a follower stops applying, and a leader lets only producers wait", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, THREE);
    const [leader, follower] = await hosts.byRole();
    const { client } = hosts.node(leader);
    const slowFollower = diskOf(hosts, follower).hold("rename");
    await fill(client, 200);
    assert.ok(hosts.node(follower).status().diskBytes < 2 * MAX_LOG_BYTES + 30_000);
    slowFollower.release();

    const slowLeader = diskOf(hosts, leader).hold("rename");
    const producer = (await hosts.connectTo(leader)).queue("more");
    let count = 0;
    const pushing = (async () => {
      for (; count < 200; count++) await producer.push(dataOf(count));
    })();
    await sleep(3_000);
    assert.ok(count <= 66, `${count}`);
    await using _lock = await client.lock("small commands pass");
    slowLeader.release();
    await pushing;
    const { diskBytes } = hosts.node(leader).status();
    await eventually("the follower", () => hosts.node(follower).status().diskBytes >= diskBytes);
  }),
);

test.virtual.slow("a node whose snapshots fail is not ready, and hands leadership to another node", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, THREE);
    const [leader] = await hosts.byRole();
    const queue = (await hosts.connectTo(...THREE)).queue("q");
    failSnapshots(diskOf(hosts, leader));
    for (const i of range(40)) await queue.push(dataOf(i)).catch(() => {});
    await sleep(1_000);
    assert.match(await hosts.fetchText(leader, "/readyz"), "its snapshots fail");
    assert.not(hosts.node(leader).isLeader);
    await queue.push(dataOf(0));
  }),
);

test.virtual("if the quota falls below the size of the state, failed jobs stay, and flows with results finish", () =>
  withNodes({}, async (hosts) => {
    const space = { totalBytes: 300 * MiB, freeBytes: 300 * MiB };
    hosts.disks.set("n1", Object.assign(new MemoryDisk(), { space: async () => space }));
    await start(hosts, ["n1"]);
    const { client } = hosts.node("n1");
    const [failing, parents, parts] = [client.queue("failing"), client.queue("parents"), client.queue("parts")];
    for (const i of range(10)) {
      await failing.push(dataOf(i, 50_000), { attempts: 1 });
      await (await failing.take()).nack();
    }
    const id = await parents.push(dataOf(0, 900_000), { children: [{ queue: parts, data: null }] });
    space.freeBytes = 0;
    await sleep(16_000);
    assert.is(await codeOf(parts.push(dataOf(0))), "QUOTA_EXCEEDED");
    await client.queue("other").pause();
    assert.is((await failing.getJobCounts()).failed, 10);
    await (await parts.take()).ack({ result: dataOf(1) });
    const parent = await parents.take();
    assert.equal([parent.id, await parent.getChildrenValues()], [id, [dataOf(1)]]);
  }),
);

test.virtual.slow("a member that had no intact copy is asked again, because it might have repaired its own", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, THREE);
    const [leader, follower, other] = await hosts.byRole();
    const queue = await fill(hosts.node(leader).client);
    for (const host of [leader, follower]) damage(diskOf(hosts, host), 0);
    hosts.cut(leader, other);
    assert.is((await queue.getJob("0", { timeoutMs: 30_000 }))?.data, dataOf(0));
  }),
);

test.run();
