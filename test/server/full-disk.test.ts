/** Nodes and clients report full disks, and continue once there is space again. */

import * as path from "node:path";
import * as assert from "uvu/assert";
import type { Client } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { type Nodes, type ServerOptions, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("node: full disk");

const on = (disk: MemoryDisk): ServerOptions => ({ directories: [], environment: { ...realEnvironment, disk } });

/** Starts all nodes, each with its own disk in memory. */
async function startOnMemory(cluster: Nodes): Promise<Map<string, MemoryDisk>> {
  const disks = new Map(cluster.ids.map((id) => [id, new MemoryDisk()]));
  await Promise.all([...disks].map(([id, disk]) => cluster.startServer(id, on(disk))));
  return disks;
}

/** Fills the disks, including the space that the logs have reserved. */
async function fill(cluster: Nodes, disks: ReadonlyMap<string, MemoryDisk>, client: Client): Promise<void> {
  for (const disk of disks.values()) disk.freeBytes = 0;
  const large = "x".repeat(100_000);
  let code = "resolved";
  while (code === "resolved") code = await codeOf(client.put("large", large, { timeoutMs: 200 }));
  assert.is(code, "UNKNOWN_OUTCOME", "the entry is in the log, and will be written once there is space");
  for (const id of disks.keys()) await cluster.eventsOf(id).when("a full disk", ({ type }) => type === "disk-full");
}

test("a first start without enough space fails with DISK_FULL, leaves no files, and succeeds once there is space", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const disk = new MemoryDisk();
    const folder = path.join(cluster.folder, "n1");
    for (let freeBytes = 0; freeBytes < 1_000; freeBytes += 25) {
      disk.freeBytes = freeBytes;
      const code = await codeOf(cluster.startServer("n1", on(disk)));
      if (code === "resolved") return;
      assert.is(code, "DISK_FULL", `${freeBytes} bytes`);
      assert.equal(await disk.list(folder), [], `${freeBytes} bytes`);
      assert.is(disk.freeBytes, freeBytes);
    }
    throw new Error("the node needs more space than expected");
  }));

test("callers get DISK_FULL while the disks of a majority are full, new clients and changes of the members too", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const disks = await startOnMemory(cluster);
    const client = await cluster.connect();
    await client.put("k", "1");
    await fill(cluster, disks, client);
    for (const id of cluster.ids) assert.ok(cluster.server(id).status().isDiskFull, id);
    const newClient = await cluster.connect();
    assert.is((await newClient.get("k"))?.value, "1", "reads are served");
    const soon = { timeoutMs: 300 };
    const codes = await Promise.all([
      codeOf(client.put("k", "2", soon)),
      codeOf(newClient.put("k", "3", soon)),
      codeOf(client.cluster.change([{ type: "remove", id: "n3" }], soon)),
    ]);
    assert.equal(codes, ["DISK_FULL", "DISK_FULL", "DISK_FULL"]);
    for (const disk of disks.values()) disk.freeBytes = Number.POSITIVE_INFINITY;
    await newClient.put("k", "4");
    assert.is((await client.get("k"))?.value, "4");
  }));

test("leadership moves to a node that has space again, if the leader's disk remains full", () =>
  withNodes({ nodes: 3, limits: { sessionTimeoutMs: 2_000 } }, async (cluster) => {
    const disks = await startOnMemory(cluster);
    const client = await cluster.connect();
    await client.put("k", "1");
    await fill(cluster, disks, client);
    const full = await cluster.leader();
    for (const [id, disk] of disks) if (id !== full) disk.freeBytes = 100_000_000;
    await cluster.eventsOf(full).when("the end of its leadership", ({ type }) => type === "stepped-down");
    await client.put("k", "2", { timeoutMs: 10_000 });
  }));

test("a new client whose session finds the disk full gets DISK_FULL", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const disks = await startOnMemory(cluster);
    await cluster.leader();
    // Every write fails from now on, also where the log has reserved space.
    for (const disk of disks.values()) for (let i = 0; i < 100; i++) disk.failNext("write", "ENOSPC");
    const client = await cluster.connect();
    assert.is(await codeOf(client.put("k", "1", { timeoutMs: 400 })), "DISK_FULL");
  }));

test("a node that is removed while its disk is full ends with DISK_FULL and says that it was removed", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const disks = await startOnMemory(cluster);
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    const removed = cluster.ids.find((id) => id !== leader) ?? "";
    const disk = disks.get(removed);
    assert.ok(disk);
    disk.freeBytes = 0; // The log has reserved enough to hear of its end.
    await client.cluster.change([{ type: "remove", id: removed }]);
    const { id, error } = await cluster.fatal.when("its end", () => true);
    assert.equal([id, error.code], [removed, "DISK_FULL"]);
    assert.match(error.message, `${removed} was removed from the cluster.`);
  }));

test.run();
