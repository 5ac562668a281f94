/** Watches in a real cluster report each change once and in order while nodes fail. */

import * as assert from "uvu/assert";
import { type Change, type Client, hasCode } from "../../src/client.ts";
import { encodeQuery } from "../../src/features/key-value/commands.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { codeOf } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { ASK } from "./requests.ts";

const test = virtualSuite("node: watches");

/** Returns the changes up to the first one of the key `last`. */
async function readTo(last: string, watch: AsyncIterable<Change>): Promise<Change[]> {
  const changes: Change[] = [];
  for await (const change of watch) {
    changes.push(change);
    if (change.key === last) break;
  }
  return changes;
}

/** Writes one key after the other until `isOver`. Returns the revision of each acknowledged write. */
async function writeUntil(isOver: () => boolean, client: Client, prefix: string): Promise<Map<string, number>> {
  const acknowledged = new Map<string, number>();
  for (let i = 0; !isOver(); i++) {
    try {
      const { revision } = await client.put(`${prefix}${i}`, `${i}`);
      acknowledged.set(`${prefix}${i}`, revision);
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) throw error;
    }
  }
  return acknowledged;
}

async function restartLeaders(cluster: Nodes, times: number): Promise<void> {
  for (let i = 0; i < times; i++) {
    const leader = await cluster.leader();
    await cluster.stop(leader);
    await cluster.leader();
    await cluster.startServer(leader);
  }
}

test("all watches see each change once and in order while leaders change, whichever node they read from", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const [writer, reader] = [await cluster.connect(), await cluster.connect()];
    await writer.put("first", "");
    const readers = [
      ...[undefined, ...cluster.ids].map((node) =>
        readTo(
          "a/last",
          reader.watchPrefix("a/", node === undefined ? { fromRevision: 1 } : { fromRevision: 1, node }),
        ),
      ),
      readTo("a/last", writer.watchPrefix("a/")),
    ];
    let isOver = false;
    const writing = [writeUntil(() => isOver, writer, "a/"), writeUntil(() => isOver, reader, "b/")];
    await restartLeaders(cluster, 2);
    isOver = true;
    const [acknowledged = new Map<string, number>(), others] = await Promise.all(writing);
    await writer.put("a/last", "");

    const [seen = [], ...alike] = await Promise.all(readers);
    for (const other of alike) assert.equal(other, seen);
    const revisions = seen.map(({ revision }) => revision);
    assert.equal(
      revisions,
      [...new Set(revisions)].sort((a, b) => a - b),
    );
    const byKey = new Map(seen.map(({ key, revision }) => [key, revision]));
    assert.is(byKey.size, seen.length, "each key was written once");
    for (const [key, revision] of acknowledged) assert.is(byKey.get(key), revision, key);
    assert.ok(acknowledged.size > 0 && (others?.size ?? 0) > 0);
  }));

test("a node without a leader ends its polls, and watches continue where they were once there is a leader", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    const leader = await cluster.leader();
    const [left = "", other = ""] = cluster.ids.filter((id) => id !== leader);
    const node = cluster.ref(cluster.system(), left);
    const query = encodeQuery({ op: "changes", prefix: "", isExact: false, fromRevision: 2, limit: 1 });
    const pending = codeOf(node.ask({ type: "poll", id: 1, waitMs: 60_000, query }, { timeoutMs: 60_000 }));
    const watch = readTo("b", client.watchPrefix("", { fromRevision: 1, node: left }));
    await Promise.all([cluster.stop(leader), cluster.stop(other)]);
    assert.is(await pending, "NO_LEADER");
    await Promise.all([cluster.startServer(leader), cluster.startServer(other)]);
    await client.put("b", "2");
    assert.equal(
      (await watch).map(({ key }) => key),
      ["a", "b"],
    );
  }));

test("a waiting watch gets the changes of transactions, deleted prefixes, expired keys and ended leases", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    const lease = await client.lease();
    await client.put("prefix/key", "");
    await client.put("transaction/key", "");
    await client.put("lease/key", "", { lease });
    await client.put("expiry/key", "", { ttlMs: 5_000 });
    const prefixes = ["prefix/", "transaction/", "lease/", "expiry/"];
    const changes = Promise.all(prefixes.map((prefix) => client.watchPrefix(prefix).next()));
    await client.put("other", "");
    await client.store.deletePrefix("pre");
    await client.transaction({ then: [{ delete: "other" }, { delete: "transaction/key" }] });
    await lease.release();
    assert.equal(
      (await changes).map(({ value }) => `${value.type} ${value.key}`),
      prefixes.map((prefix) => `delete ${prefix}key`),
    );
  }));

test("a quiet watch continues at another node after other keys have replaced the whole history", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    const watch = client.watchPrefix("quiet");
    // The first poll is short, and would get the latest revision when its time is over.
    await Promise.all([watch.next(), client.put("quiet", "")]);
    const change = watch.next();
    for (let i = 0; i < 20; i++) await client.put("busy", new Uint8Array(500_000));
    assert.is(await codeOf(client.watchPrefix("busy", { fromRevision: 2 }).next()), "COMPACTED");
    await cluster.stop(await cluster.leader());
    await client.put("quiet", "");
    assert.is((await change).value.revision, 22);
  }));

test("a poll waits for a change, and returns without one when its time is over", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    const node = cluster.ref(cluster.system(), "n1");
    const ask = (id: number, waitMs: number, fromRevision: number) => {
      const query = encodeQuery({ op: "changes", prefix: "", isExact: false, fromRevision, limit: 1 });
      return node.ask({ type: "poll", id, waitMs, query }, ASK);
    };
    const hasResult = async (response: ReturnType<typeof ask>): Promise<boolean | string> => {
      const got = await response;
      return got.type === "polled" ? got.result !== null : got.type;
    };
    assert.is(await hasResult(ask(1, 60_000, 1)), true);
    assert.is(await hasResult(ask(2, 20, 2)), false);
    const waiting = hasResult(ask(3, 60_000, 2));
    assert.is(await codeOf(ask(3, 60_000, 2)), "BAD_MESSAGE", "the poll is already open");
    await client.put("a", "2");
    assert.is(await waiting, true);
  }));

test("polls that are cancelled or have lost their connection no longer count towards the limit", () =>
  withNodes({ nodes: 1, limits: { maxWatches: 4 } }, async (cluster) => {
    await cluster.startServers();
    await (await cluster.connect()).put("a", "1");
    const query = encodeQuery({ op: "changes", prefix: "", isExact: false, fromRevision: 2, limit: 1 });
    const system = cluster.system();
    const node = cluster.ref(system, "n1");
    const poll = (id: number) => codeOf(node.ask({ type: "poll", id, waitMs: 60_000, query }, { timeoutMs: 30_000 }));
    const [first, second] = [poll(1), poll(2)];
    assert.is(await poll(3), "BUSY"); // One connection may use half of the watches.
    node.tell({ type: "end-poll", id: 2 });
    const third = poll(4);
    assert.is(await poll(5), "BUSY");
    await system.close();
    assert.equal(await Promise.all([first, second, third]), ["CLOSED", "CLOSED", "CLOSED"]);

    const other = cluster.ref(cluster.system(), "n1");
    const again = () => other.ask({ type: "poll", id: 1, waitMs: 0, query }, ASK).catch((error: unknown) => error);
    let response = await again();
    while (hasCode(response, "BUSY")) response = await again(); // The node may not have noticed the lost link yet.
    assert.equal(response, { type: "polled", result: null });
  }));

test("writes to other keys do not end a watch whose consumer is busy, or has not started", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const [busy, unstarted] = [client.watchPrefix("settings/"), client.watch("settings/size")];
  await client.put("settings/size", 1);
  await busy.next();
  for (let i = 0; i < 20; i++) await client.put(`settings-import/${i}`, "x".repeat(1_000_000));
  await client.put("settings/size", 2);
  const steps = [await busy.next(), await unstarted.next(), await unstarted.next()];
  assert.equal(
    steps.map(({ value }) => value.value),
    [2, 1, 2],
  );
});

test.run();
