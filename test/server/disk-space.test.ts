/** Nodes copy and write no more than they have to, and no more than fits on their disks. */

// @heavy @full-tier

import * as assert from "uvu/assert";
import { type Queue, saveBackup } from "../../src/index.ts";
import type { NodeEvent } from "../../src/server/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { eventually } from "../support/network.ts";
import { type Nodes, urlOf, withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("disk space");

/** With this log, a segment has 128 KiB, and a payload file about 64 KiB. */
const MAX_LOG_BYTES = 1024 * 1024;
const DISK_BYTES = 100_000_000;
const DATA = "x".repeat(10_000);
const THREE = ["n1", "n2", "n3"];

/** Starts nodes on disks that report their free space, unless `isMeasured` is false. */
async function start(hosts: Nodes, ids: readonly string[], isMeasured = true) {
  for (const id of ids) {
    const disk = Object.assign(new MemoryDisk(), { freeBytes: DISK_BYTES });
    const space = async () => ({ totalBytes: DISK_BYTES, freeBytes: disk.freeBytes });
    hosts.disks.set(id, Object.assign(disk, isMeasured ? { space } : {}));
  }
  const events: NodeEvent[] = [];
  const nodes = ids.map((id) => ({ id, url: urlOf(id) }));
  const config = { cluster: "conclave", nodes, limits: { maxLogBytes: MAX_LOG_BYTES } };
  await hosts.found(ids, { config, onEvent: (event) => events.push(event) });
  const client = await hosts.connectTo(...ids);
  const diskOf = (id: string): MemoryDisk => hosts.disks.get(id) ?? new MemoryDisk();
  return {
    client,
    diskOf,
    /** Returns the events of a type since the previous call. */
    takeEvents: (type: NodeEvent["type"]) => events.splice(0).filter((event) => event.type === type),
    bytesOf(id: string, prefix: string): number {
      const disk = diskOf(id);
      return disk.paths().reduce((sum, path) => sum + (path.includes(prefix) ? disk.bytesOf(path).length : 0), 0);
    },
    async writeSnapshots(on = ids): Promise<void> {
      for (const node of on) for await (const _ of client.cluster.backup({ node })) break;
    },
    async untilCurrent(id: string): Promise<void> {
      const { commitIndex } = hosts.node((await hosts.byRole())[0]).status();
      await eventually(`the log of ${id}`, () => hosts.node(id).status().appliedIndex >= commitIndex);
    },
  };
}

async function fill(queue: Queue<unknown>, count: number): Promise<void> {
  for (let left = count; left > 0; left -= 10) await queue.pushBulk(Array(Math.min(left, 10)).fill({ data: DATA }));
}

test.virtual.slow(
  "a former leader catches up from the log, although the others have written snapshots and restarted",
  () =>
    withNodes({}, async (hosts) => {
      const { client, takeEvents, writeSnapshots, untilCurrent } = await start(hosts, THREE);
      await fill(client.queue("backlog"), 80);
      const [leader, ...others] = await hosts.byRole();
      await hosts.stop(leader);
      await fill(client.queue("mails"), 30);
      await writeSnapshots(others);
      await hosts.stopAll();
      for (const id of THREE) await hosts.restart(id);
      await client.put("key", "value");
      await untilCurrent(leader);
      assert.equal(takeEvents("fetching-snapshot"), []);
    }),
);

test.virtual.slow("the kept log stays within maxLogBytes, and shrinks when the disk is full", () =>
  withNodes({}, async (hosts) => {
    const { client, diskOf, bytesOf, writeSnapshots, untilCurrent } = await start(hosts, THREE);
    const [, follower] = await hosts.byRole();
    for (let i = 0; i < 100; i++) {
      await fill(client.queue("backlog"), 2);
      assert.ok(bytesOf(follower, "wal-") <= 1.1 * MAX_LOG_BYTES, `${bytesOf(follower, "wal-")}`);
    }
    await writeSnapshots();
    diskOf(follower).freeBytes = 0;
    for (let i = 0; i < 20; i++) await client.put("key", DATA);
    await untilCurrent(follower);
    assert.not(hosts.node(follower).status().isDiskFull);
  }),
);

test.virtual(
  "a leader keeps more log for a slow follower if the backlog is large, but not more than its disk allows",
  () =>
    withNodes({}, async (hosts) => {
      const { client, diskOf, bytesOf } = await start(hosts, THREE);
      const [leader, follower] = await hosts.byRole();
      const flow = async (count: number): Promise<void> => {
        for (let i = 0; i < count; i++) await client.put("key", DATA.repeat(5));
      };
      await fill(client.queue("backlog"), 400);
      diskOf(follower).freeBytes = 0;
      await flow(60);
      assert.ok(bytesOf(leader, "wal-") > 2 * MAX_LOG_BYTES, `${bytesOf(leader, "wal-")}`);
      diskOf(leader).freeBytes = 4 * MAX_LOG_BYTES;
      for (let i = 0; i < 18; i++) {
        await flow(5);
        const [logBytes, { freeBytes }] = [bytesOf(leader, "wal-"), diskOf(leader)];
        assert.ok(logBytes < freeBytes + MAX_LOG_BYTES, `${logBytes} bytes leave ${freeBytes}`);
      }
    }),
);

test.virtual.slow(
  "a lone node keeps no log that a snapshot covers, and writes a snapshot before its log fills a small disk",
  () =>
    withNodes({}, async (hosts) => {
      const { client, diskOf, bytesOf, takeEvents, writeSnapshots } = await start(hosts, ["n1"]);
      await fill(client.queue("backlog"), 80);
      await writeSnapshots();
      await sleep(100);
      assert.ok(bytesOf("n1", "wal-") < MAX_LOG_BYTES / 4);
      diskOf("n1").freeBytes = 400_000;
      // Even a job that is not added takes space in the log.
      for (let i = 0; i < 50; i++) await Promise.allSettled([client.queue("mails").push(DATA + DATA, { id: "same" })]);
      assert.equal(takeEvents("disk-full"), []);
    }),
);

test.virtual("jobs that never reach a file, or free less than the state takes, cause no snapshot", () =>
  withNodes({}, async (hosts) => {
    const { client, takeEvents, writeSnapshots } = await start(hosts, ["n1"]);
    await client.put("large", DATA.repeat(10));
    await fill(client.queue("few"), 7);
    await fill(client.queue("backlog"), 40);
    await writeSnapshots();
    takeEvents("snapshot-taken");
    for (let i = 0; i < 4; i++) {
      await client.queue("few").drain({ states: ["waiting"] });
      await sleep(1_000);
      await fill(client.queue("few"), 10);
    }
    assert.equal(takeEvents("snapshot-taken"), []);
    await client.queue("backlog").drain({ states: ["waiting"] });
    await sleep(3_000);
    assert.is(takeEvents("snapshot-taken").length, 1);
  }),
);

/** Starts a lone node with 1 MB of jobs, leaves `freeBytes`, and deletes four of every five jobs. */
async function drainMost(hosts: Nodes, freeBytes: number, isMeasured = true) {
  const cluster = await start(hosts, ["n1"], isMeasured);
  const { client, diskOf, writeSnapshots } = cluster;
  for (let i = 0; i < 20; i++) await Promise.all([fill(client.queue("scans"), 4), fill(client.queue("mails"), 1)]);
  await writeSnapshots();
  await client.queue("scans").drain({ states: ["waiting"] });
  diskOf("n1").freeBytes = freeBytes;
  return cluster;
}

for (const isMeasured of [true, false]) {
  test.virtual.slow(
    `the space of drained jobs comes back on a nearly full disk that ${isMeasured ? "reports" : "hides"} its space`,
    () =>
      withNodes({}, async (hosts) => {
        const { bytesOf, takeEvents } = await drainMost(hosts, 30_000, isMeasured);
        await sleep(isMeasured ? 5_000 : 40_000);
        assert.ok(bytesOf("n1", "payloads") < 300_000, `${bytesOf("n1", "payloads")}`);
        assert.ok(takeEvents("snapshot-failed").length <= (isMeasured ? 0 : 4));
      }),
  );
}

test.virtual(
  "a node without disk space for any snapshot says so once, and frees the space of drained jobs once it has space",
  () =>
    withNodes({}, async (hosts) => {
      const { diskOf, bytesOf, takeEvents } = await drainMost(hosts, 1_000);
      await sleep(10_000);
      assert.match(JSON.stringify(takeEvents("snapshot-failed")), /^[^}]*needs up to 1 MiB of free disk space[^}]*}]$/);
      diskOf("n1").freeBytes = 30_000;
      await eventually("the space", () => bytesOf("n1", "payloads") < 300_000);
    }),
);

/** Lets a follower with 600 kB of jobs miss so much that it needs a snapshot, which has `newJobs` more. */
async function returnLate(hosts: Nodes, newJobs: number) {
  const cluster = await start(hosts, THREE);
  const { client, diskOf, writeSnapshots } = cluster;
  const [leader, follower] = await hosts.byRole();
  await fill(client.queue("backlog"), 1);
  await writeSnapshots([follower]); // From here on, the files of the nodes differ.
  await fill(client.queue("backlog"), 59);
  await cluster.untilCurrent(follower);
  await writeSnapshots([follower]);
  await hosts.stop(follower);
  await fill(client.queue("new"), newJobs);
  for (let i = 0; i < 10; i++)
    await fill(client.queue("scans"), 10).then(() => client.queue("scans").drain({ states: ["waiting"] }));
  await writeSnapshots([leader]);
  await sleep(2_000);
  diskOf(follower).freeBytes = 20_000; // Deleting the log that it has kept adds about 400 kB.
  await hosts.restart(follower);
  return { ...cluster, follower };
}

test.virtual.slow("a node that needs a snapshot needs disk space only for the payloads that it lacks", () =>
  withNodes({}, async (hosts) => {
    const { client, follower, takeEvents, untilCurrent } = await returnLate(hosts, 20);
    await untilCurrent(follower);
    assert.is(takeEvents("snapshot-installed").length, 1);
    const saved = await saveBackup(client, "/backups/one", { node: follower, disk: new MemoryDisk(["/backups"]) });
    assert.is(saved.missingPayloads, 0);
  }),
);

for (const remedy of ["its disk has space", "the jobs are drained"]) {
  test.virtual.slow(
    `a node without disk space for a snapshot says so once, does not fill its disk, and catches up when ${remedy}`,
    () =>
      withNodes({}, async (hosts) => {
        const { client, diskOf, follower, takeEvents, untilCurrent } = await returnLate(hosts, 110);
        let writes = 0;
        diskOf(follower).onOperation = (operation, path) => {
          if (operation === "write" && path.includes("payloads")) writes++;
        };
        await sleep(5_000);
        assert.match(JSON.stringify(takeEvents("snapshot-interrupted")), /^[^}]*needs up to 2 MiB[^}]*}]$/);
        assert.is(writes, 0);
        if (remedy === "its disk has space") diskOf(follower).freeBytes = 1_200_000;
        else
          await client
            .queue("new")
            .drain({ states: ["waiting"] })
            .then(() => sleep(15_000));
        await untilCurrent(follower);
      }),
  );
}

test.run();
