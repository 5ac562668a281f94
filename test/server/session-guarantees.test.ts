/** Stale reads on a node that lags behind show everything that their client has seen before. */

// @heavy

import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import { codeOf, eventually, turns } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { HangingDisk } from "./hanging-disk.ts";
import { ASK } from "./requests.ts";

interface Scene {
  readonly cluster: Nodes;
  readonly leader: string;
  /** A follower whose disk hangs, so that it receives no new entries. */
  readonly behind: string;
  readonly disk: HangingDisk;
}

/** The value of "k" is "1" on all nodes. One of them does not receive later writes. */
const withLaggingNode = (body: (nodes: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const disks = new Map(cluster.ids.map((id) => [id, new HangingDisk()]));
    const starting = [...disks].map(([id, { disk }]) =>
      cluster.startServer(id, { environment: { ...realEnvironment, disk } }),
    );
    await Promise.all(starting);
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    const { commitIndex } = cluster.server(leader).status();
    const hasAll = (id: string): boolean => cluster.server(id).status().appliedIndex >= commitIndex;
    await eventually("all nodes to apply the write", () => cluster.ids.every(hasAll));
    const behind = cluster.ids.find((id) => id !== leader) ?? "";
    const disk = disks.get(behind) ?? new HangingDisk();
    disk.hang();
    try {
      await body({ cluster, leader, behind, disk });
    } finally {
      disk.resume();
    }
  });

const staleAt = (node: string) => ({ consistency: "stale", node }) as const;

/** Whether a call is still pending after the node has responded to later requests. */
async function isPending(call: Promise<unknown>, { cluster, behind }: Scene): Promise<boolean> {
  let isOpen = true;
  const onSettled = (): void => {
    isOpen = false;
  };
  call.then(onSettled, onSettled);
  const node = cluster.ref(cluster.system(), behind);
  for (let i = 0; i < 3; i++) await node.ask({ type: "status" }, ASK);
  await turns();
  return isOpen;
}

const test = virtualSuite("node: session guarantees");

test("a stale read on a lagging follower waits for the last acknowledged write of its client", () =>
  withLaggingNode(async (nodes) => {
    const { cluster, behind, disk } = nodes;
    const [writer, other] = [await cluster.connect(), await cluster.connect()];
    await writer.put("k", "2");
    const own = writer.get("k", staleAt(behind));
    assert.is((await other.get("k", staleAt(behind)))?.value, "1", "a client that has seen nothing does not wait");
    assert.ok(await isPending(own, nodes));
    disk.resume();
    assert.is((await own)?.value, "2");
  }));

test("stale reads of a client never return an older state after a change of the node", () =>
  withLaggingNode(async (nodes) => {
    const { cluster, leader, behind, disk } = nodes;
    const [writer, reader] = [await cluster.connect(), await cluster.connect()];
    assert.is((await reader.get("k", staleAt(behind)))?.value, "1");
    await writer.put("k", "2");
    assert.is((await reader.get("k", staleAt(leader)))?.value, "2");
    const again = reader.get("k", staleAt(behind));
    assert.ok(await isPending(again, nodes));
    disk.resume();
    assert.is((await again)?.value, "2");
  }));

test("a stale read also waits for what a linearizable read of its client has returned", () =>
  withLaggingNode(async (nodes) => {
    const { cluster, behind, disk } = nodes;
    const [writer, reader] = [await cluster.connect(), await cluster.connect()];
    await writer.put("k", "2");
    assert.is((await reader.get("k"))?.value, "2");
    const again = reader.list("", staleAt(behind));
    assert.ok(await isPending(again, nodes));
    disk.resume();
    assert.is((await again).entries[0]?.value, "2");
  }));

test("a stale read waits no longer than its timeout, and on the node for a shorter time", () =>
  withLaggingNode(async ({ cluster, behind }) => {
    const writer = await cluster.connect();
    await writer.put("k", "2");
    const code = await codeOf(writer.get("k", { ...staleAt(behind), timeoutMs: 400 }));
    assert.ok(code === "TIMEOUT" || code === "BUSY", code);
    const node = cluster.ref(cluster.system(), behind);
    const request = { type: "queries", consistency: "stale", anywhere: true, queries: encodeList([]) } as const;
    const unreachable = { ...request, minIndex: Number.MAX_SAFE_INTEGER };
    const error = await node.ask(unreachable, ASK).catch((thrown: unknown) => thrown);
    const { appliedIndex } = cluster.server(behind).status();
    assert.ok(hasCode(error, "BUSY") && error.details["appliedIndex"] === appliedIndex, String(error));
  }));

test("a restarted node that knows fewer committed entries than before serves a client once it has caught up", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const [client, other] = [await cluster.connect(), await cluster.connect()];
    const leader = await cluster.leader();
    const [restarted = "", third = ""] = cluster.ids.filter((id) => id !== leader);
    for (let i = 1; i <= 5; i++) await client.put("k", `${i}`);
    assert.is((await client.get("k", staleAt(restarted)))?.value, "5");
    await cluster.stop(restarted);
    await Promise.all([leader, third].map((id) => cluster.stop(id)));
    await cluster.startServer(restarted);
    const before = await other.get("k", staleAt(restarted));
    assert.is.not(before?.value, "5", "only a leader knows what is committed");
    const again = client.get("k", staleAt(restarted));
    await Promise.all([leader, third].map((id) => cluster.startServer(id)));
    assert.is((await again)?.value, "5");
  }));

test("only a new client uses a new cluster with the same name and URLs", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    for (let i = 0; i < 20; i++) await client.put("k", "1");
    await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
    for (const id of cluster.ids) await cluster.wipe(id);
    await cluster.startServers();
    assert.is(await (await cluster.connect()).get("k", staleAt("n1")), null);
    const options = { timeoutMs: 500 };
    for (const call of [client.get("k", { ...options, consistency: "stale" }), client.put("k", "2", options)].map(
      codeOf,
    )) {
      assert.is(await call, "NO_LEADER");
    }
  }));

test.run();
