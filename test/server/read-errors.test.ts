/** Nodes whose files are intact, but can't be read for a while, or for good. */

// @heavy @full-tier

import * as assert from "uvu/assert";
import { type Client, saveBackup } from "../../src/index.ts";
import type { NodeEvent } from "../../src/server/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { failReads } from "../support/read-errors.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarnings } from "../support/warnings.ts";
import { damage, dataOf, diskOf, drain, filesOf, fill, find, range, start, THREE } from "./payload-hosts.ts";

const test = suite("read errors");

const countOf = (events: readonly NodeEvent[], type: NodeEvent["type"]): number =>
  events.filter((event) => event.type === type).length;
const backUp = (client: Client) =>
  saveBackup(client, "/backups/one", { disk: new MemoryDisk(["/backups"]), timeoutMs: 3_000 });

test.virtual("a read error that passes costs a single node no job and no attempt, and holds up no other query", () =>
  withNodes({}, async (hosts) => {
    collectWarnings("q");
    const events = await start(hosts, ["n1"]);
    const { client } = hosts.node("n1");
    const queue = await fill(client, 40);
    const heal = failReads(diskOf(hosts, "n1"), { code: "EACCES", at: "open" });
    const [listing] = [codeOf(queue.getJobs({ state: "waiting" })), await client.get("key", { timeoutMs: 100 })];
    assert.equal([await listing, await codeOf(backUp(client))], ["BUSY", "DISK_FAILED"]);
    await Promise.all([drain(queue, range(40)), sleep(3_000).then(heal)]);
    assert.equal([countOf(events, "payloads-unreadable"), countOf(events, "payloads-damaged")], [1, 0]);
  }),
);

test.virtual("a parent that can't read the result of its child does not start, and loses no attempt", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, ["n1"]);
    const { client } = hosts.node("n1");
    const queue = client.queue("flows");
    const id = await queue.push(null, { children: [{ data: null }], attempts: 1, maxRunMs: 500 });
    await (await queue.take()).ack({ result: dataOf(1) });
    await backUp(client);
    const heal = failReads(diskOf(hosts, "n1"));
    let starts = 0;
    await using _worker = queue.work(async (job) => [job.id === id && ++starts, await job.getChildrenValues()]);
    await queue.result(await queue.push(null));
    await sleep(3_000).then(heal);
    assert.equal(await queue.result(id), [1, [dataOf(1)]]);
  }),
);

test.virtual("a node starts although its log and its snapshot can't be read for a moment", () =>
  withNodes({}, async (hosts) => {
    await start(hosts, ["n1"]);
    await fill(hosts.node("n1").client, 40);
    await hosts.stop("n1");
    void sleep(1_000).then(failReads(diskOf(hosts, "n1"), { path: ".snap" }));
    void sleep(2_000).then(failReads(diskOf(hosts, "n1"), { path: "wal-", code: "ETIMEDOUT" }));
    assert.is((await (await hosts.restart("n1")).client.queue("q").getJobCounts()).waiting, 40);
  }),
);

test.virtual.slow(
  "thousands of urgent jobs in an unreadable file hold up no other job, and fail once the file is emptied",
  () =>
    withNodes({}, async (hosts) => {
      collectWarnings("q");
      const events = await start(hosts, ["n1"], { limits: {} });
      const [node, disk] = [hosts.node("n1"), diskOf(hosts, "n1")];
      const queue = node.client.queue<string>("q");
      await queue.pushBulk(range(2_000).map((i) => ({ data: dataOf(i), priority: 1, removeOnFail: false })));
      await backUp(node.client);
      const [path = ""] = filesOf(disk);
      const heal = failReads(disk, { path });
      disk.delay = (operation) => (operation === "sync" ? sleep(2) : null);
      await using _worker = queue.work(() => {}, { onError() {} });
      await queue.result(await queue.push(dataOf(-1), { priority: 2 }));
      await sleep(60_000);
      const { commitIndex } = node.status();
      await sleep(60_000);
      assert.ok(
        node.status().commitIndex - commitIndex < 200 * 60,
        `${node.status().commitIndex - commitIndex} entries`,
      );
      assert.ok(countOf(events, "payloads-unreadable") <= 4 && countOf(events, "snapshot-taken") <= 4);
      assert.equal([(await queue.getJobCounts()).failed, countOf(events, "snapshot-failed")], [0, 0]);
      disk.putFile(path, new Uint8Array(0));
      heal();
      await sleep(70_000);
      assert.is((await queue.getJobCounts()).failed, 2_000);
      await backUp(node.client);
    }),
);

test.virtual.slow("a bad sector delays only its own job", () =>
  withNodes({}, async (hosts) => {
    collectWarnings("q");
    await start(hosts, ["n1"]);
    const [queue, disk] = [await fill(hosts.node("n1").client), diskOf(hosts, "n1")];
    const [path, at] = find(disk, 0) ?? ["", 0];
    const heal = failReads(disk, { path, at });
    await drain(queue, range(100).slice(1));
    await sleep(30_000).then(heal);
    await drain(queue, [0]);
  }),
);

test.virtual.slow(
  "jobs run although the leader can read no payload file, and each follower has a file that it can't read",
  () =>
    withNodes({}, async (hosts) => {
      collectWarnings("q");
      const events = await start(hosts, THREE);
      const queue = await fill(await hosts.connectTo(...THREE));
      const [leader, follower, other] = await hosts.byRole();
      failReads(diskOf(hosts, leader));
      for (const [host, number] of [
        [follower, 0],
        [other, 90],
      ] as const)
        failReads(diskOf(hosts, host), { path: find(diskOf(hosts, host), number)?.[0] ?? "none" });
      await drain(queue, range(100));
      await sleep(30_000);
      const count = events.length;
      await sleep(30_000);
      assert.ok(events.length - count < 10, `${events.length - count} events`);
    }),
);

test.virtual.slow("a damaged payload is not lost while the other members can't read their copies", () =>
  withNodes({}, async (hosts) => {
    collectWarnings("q");
    await start(hosts, THREE);
    const queue = await fill(await hosts.connectTo(...THREE));
    const [leader, ...followers] = await hosts.byRole();
    damage(diskOf(hosts, leader), 0);
    for (const host of followers) void sleep(5_000).then(failReads(diskOf(hosts, host)));
    await drain(queue, range(100));
  }),
);

for (const kind of ["payloads-", ".snap"]) {
  test.virtual.slow(`a member catches up although the leader can never read a file "${kind}" of its snapshot`, () =>
    withNodes({}, async (hosts) => {
      const events = await start(hosts, THREE);
      const [leader, follower] = await hosts.byRole();
      await hosts.stop(follower);
      await fill(hosts.node(leader).client, 200);
      await sleep(16_000);
      const disk = diskOf(hosts, leader);
      failReads(disk, { path: disk.paths().findLast((path) => path.includes(kind)) ?? "" });
      const { commitIndex } = hosts.node(leader).status();
      await hosts.restart(follower);
      await sleep(30_000);
      assert.ok(hosts.node(follower).status().appliedIndex >= commitIndex);
      assert.ok(countOf(events, "snapshot-interrupted") < 10, `${countOf(events, "snapshot-interrupted")} attempts`);
    }),
  );
}

test.run();
