/** Keys that expire, in a cluster of Conclave. The tests of all backends have the rules of each command. */

import * as assert from "uvu/assert";
import { keyvStore } from "../../../src/adapters/keyv.ts";
import { encodeCommand, encodeQuery, type KeyValueCommand } from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { decodeChanges, decodePage, decodeResult } from "../../../src/features/key-value/responses.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { fromDisk } from "../../support/pieces.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, virtualHost } from "../../support/virtual-time.ts";
import { isolate, nextOf, withClients } from "../clients.ts";

const test = virtualSuite("key-value: expiry");

test("a key expires on time although the leader changes, and reads show the time that it has left", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    await a.put("k", "v", { ttlMs: 4_000 });
    const isOver = sleep(4_050);
    await sleep(1_000);
    assert.ok(Math.abs(Number((await a.get("k"))?.ttlMs) - 3_000) < 50);
    const { id } = await cluster.leader();
    cluster.kill(id);
    await sleep(2_500);
    assert.is((await a.get("k"))?.value, "v");
    await isOver;
    assert.is(await a.get("k"), null);
  }));

test("no key is read that has expired while the cluster was down, also if more are due than one entry deletes", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect();
  await Promise.all(Array.from({ length: 1_200 }, (_, i) => client.put(`k${i}`, "v", { ttlMs: 5_000 })));
  const { revision } = await client.put("later", "v", { ttlMs: 60_000 });
  cluster.kill("n1");
  await sleep(10_000);
  const restarted = await cluster.restart("n1");
  const { entries } = await restarted.client.list("");
  assert.equal(
    entries.map(({ key }) => key),
    ["later"],
  );
  assert.ok(Number(entries[0]?.ttlMs) <= 50_000);
  const changes = client.watchPrefix("k", { fromRevision: revision + 1 });
  for (let i = 1; i <= 1_200; i++) assert.is((await nextOf(changes)).revision, revision + i);
  await changes.return?.();
});

test("a key is not read that has expired while the event loop of the leader was blocked", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster.node("n1");
  await client.put("k", "v", { ttlMs: 100 });
  virtualHost?.block(1_000);
  assert.is(await client.get("k"), null);
});

test("the keys of a client that is cut off are deleted after its signal has fired", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const { client } = cluster.node("n1");
    const lease = await client.lease({ ttlMs: 500 });
    const { revision } = await client.put("k", "v", { lease });
    isolate(cluster, "n1");
    const changes = a.watchPrefix("k", { fromRevision: revision + 1 });
    assert.equal(await nextOf(changes), { type: "delete", key: "k", revision: revision + 1 });
    assert.ok(lease.signal.aborted);
    await changes.return?.();
  }));

test("the features that are built on the store leave its keys, revisions and changes alone", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    await a.runOnce("job", () => {}, { rememberMs: 86_400_000 });
    await a.rateLimiter("api", { limit: 1, windowMs: 1_000 }).take();
    const cache = keyvStore(a);
    await cache.set("k", "v");
    assert.equal(await a.list(""), { entries: [], more: false, revision: 0 });
    await a.store.deletePrefix("");
    assert.is(await cache.get("k"), "v");
  }));

test("a command treats a key as expired before its timer fires, also after a snapshot", async () => {
  const first = new KeyValueMachine();
  const machine = new KeyValueMachine();
  const apply = (to: KeyValueMachine, elapsedMs: number, command: KeyValueCommand): Uint8Array =>
    to.apply(encodeCommand(command), { ...CONTEXT, elapsedMs });
  for (const key of ["a", "b"]) apply(first, 0, { op: "increment", key, by: 5, expiry: 100 });
  await machine.restore(fromDisk(first.snapshot()));
  assert.is(machine.bytes, first.bytes);
  const add = (elapsedMs: number) =>
    decodeResult("increment", apply(machine, elapsedMs, { op: "increment", key: "a", by: 1 }));
  assert.equal(add(100), { value: 6, revision: 3, ttlMs: 1 });
  assert.equal(add(101), { value: 1, revision: 5 });
  const page = decodeChanges(
    machine.query(encodeQuery({ op: "changes", prefix: "", isExact: false, fromRevision: 4, limit: 1 })),
  );
  assert.equal(page, { type: "changes", changes: [{ type: "delete", key: "a", revision: 4 }], nextRevision: 5 });
  const get = encodeQuery({ op: "get", key: "b" });
  assert.equal(decodePage(machine.query(get, { elapsedMs: 101, nowMs: 101 })).entries, []);
  machine.fire(":b", null, CONTEXT);
  apply(machine, 101, { op: "delete", key: "a" });
  machine.trim({ ...CONTEXT.quota.capacity, historyBytes: 0 }, () => CONTEXT);
  assert.is(machine.bytes, 0);
});

test.run();
