/** The leases of a client, with a machine that attaches names to them. */

// @heavy

import * as assert from "uvu/assert";
import { type Client, Rejection } from "../../src/index.ts";
import { defineMachine } from "../../src/machine/index.ts";
import type { TestCluster } from "../../src/tools/testing/index.ts";
import { countEntries, whenAborted } from "../features/clients.ts";
import { clusterWithMachines } from "../support/machines.ts";
import { codeOf, eventually } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { Numbers } from "../support/numbers.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep, virtualHost } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("client: leases");

const club = defineMachine({
  name: "club",
  state: () => new Numbers(),
  timerCommands: ["leave"],
  commands: {
    join(state, name: string, context) {
      state.add(name);
      context.attach(name, "leave", name);
      if (name === "") throw new Rejection("NO_NAME");
    },
    work: (_state, { ms }: { ms: number; padding: Uint8Array }) => virtualHost?.block(ms),
    leave: (state, name: string) => state.delete(name),
  },
  queries: { members: (state) => state.ids },
});

const createCluster = (nodes: number): Promise<TestCluster> => clusterWithMachines({ nodes, machines: [club] });
const membersOf = (client: Client): Promise<string[]> => client.machine(club).members();

/** Joins with a new handle, as the features do. */
async function join(client: Client, name: string, ttlMs: number, signal?: AbortSignal) {
  const { lease } = await client.leases.acquire({ ttlMs, signal, wait: true }, (lease, signal) =>
    client.machine(club).join(name, { lease, signal }),
  );
  return lease;
}

test("a release ends exactly the attachments of its lease, which then rejects commands", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  const [first, second] = await Promise.all([client.lease(), client.lease()]);
  assert.ok(second.fencingToken > first.fencingToken);
  await client.machine(club).join("ann", { lease: first });
  await client.machine(club).join("bob", { lease: second });
  await first.release();
  assert.equal(await membersOf(client), ["bob"]);
  assert.equal([first.signal.reason.code, first.isHeld, second.isHeld], ["RELEASED", false, true]);
  assert.is(await codeOf(client.machine(club).join("ann", { lease: first })), "LOST");
});

test("a command that attaches is rejected without a lease, and with that of another client", async () => {
  await using cluster = await createCluster(1);
  const { join: call } = cluster.client.machine(club);
  const lease = await (await cluster.connect()).lease();
  assert.is(await call("ann").catch(({ code }) => code), "INVALID_ARGUMENT");
  assert.is(await codeOf(call("ann", { lease })), "INVALID_ARGUMENT");
  assert.equal(await membersOf(cluster.client), []);
});

test("acquiring and releasing cost one entry each, and a client that holds nothing writes nothing", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  await client.put("session", "open");
  for (let i = 0; i < 3; i++) {
    assert.is(await countEntries(cluster, async () => (await join(client, "ann", 300)).release()), 2);
  }
  assert.is(await join(client, "", 300).catch(({ code }) => code), "NO_NAME");
  await sleep(300);
  assert.is(await countEntries(cluster, () => sleep(3_000)), 0);
});

test("callers that acquire and release in a loop share their entries, and keep one lease", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  await (await join(client, "first", 10_000)).release();
  const ids = new Set<string>();
  const loop = async (name: string): Promise<void> => {
    for (let round = 0; round < 3; round++) {
      const lease = await join(client, name, 10_000);
      ids.add(lease.id);
      await lease.release();
    }
  };
  assert.is(await countEntries(cluster, () => Promise.all(["ann", "bob", "eve"].map(loop))), 6);
  assert.is(ids.size, 1);
});

test("a warning names `ttlMs` if commits keep taking longer than that, but not after a single slow commit", () =>
  withNodes({ nodes: 1 }, async (nodes) => {
    const warnings = collectWarningsStartingWith("Leases expire before");
    const { client } = await nodes.start("n1");
    await client.put("k", "1");
    let slowUntilMs = performance.now() + 500;
    assert.ok(virtualHost);
    virtualHost.disk.delay = (operation) =>
      operation === "sync" && performance.now() < slowUntilMs ? sleep(1_200) : null;
    await (await client.lock("a", { ttlMs: 1_000 })).release();
    assert.equal(warnings, []);
    slowUntilMs = performance.now() + 10_000;
    await using _lock = await client.lock("b", { ttlMs: 900 });
    assert.is(warnings.length, 1);
    assert.match(warnings.join(), "commits take longer than `ttlMs`");
  }));

test("a program that computes its times to live does not collect empty leases", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  let held = await join(client, "0", 60_000);
  for (let i = 1; i <= 20; i++) {
    const next = await join(client, `${i}`, 60_000 + 500 * i);
    await held.release();
    held = next;
  }
  await held.release();
  // Each empty lease is ended at its first renewal, by an entry of its own.
  assert.is(await countEntries(cluster, () => sleep(25_000)), 1);
});

test("an entry has up to 1,024 commands of the store, and up to 128 of another machine", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  const work = () => client.machine(club).work({ ms: 0, padding: new Uint8Array() });
  const entriesOf = (count: number, call: () => Promise<unknown>): Promise<number> =>
    countEntries(cluster, () => Promise.all(Array.from({ length: count }, call)));
  await work();
  assert.is(await entriesOf(2_000, () => client.put("k", "1")), 2);
  assert.is(await entriesOf(500, work), 4);
});

test.virtual.slow("a thousand handles cost as many entries as one, and many clients share entries", async () => {
  await using cluster = await createCluster(3);
  const { client } = cluster;
  await join(client, "ann", 3_000);
  const one = await countEntries(cluster, () => sleep(3_000));
  await Promise.all(Array.from({ length: 1_000 }, (_, i) => join(client, `${i}`, 3_000)));
  assert.equal(
    [one, await countEntries(cluster, () => sleep(3_000))].map((count) => count <= 6),
    [true, true],
  );
  const closing = await countEntries(cluster, () => client.close());
  assert.ok(closing <= 4, "each entry ends 500 attachments");
  const others = await Promise.all(Array.from({ length: 20 }, () => cluster.connect()));
  await Promise.all(others.map((other, i) => join(other, `${i}`, 3_000)));
  assert.ok((await countEntries(cluster, () => sleep(3_000))) <= 12);
  assert.is((await membersOf(cluster.node("n1").client)).length, 20);
});

test("a lease is kept while its client's commands wait for longer than its time to live, also on the leader", async () => {
  await using cluster = await clusterWithMachines({ nodes: 1, machines: [club] });
  const { client } = cluster;
  const lease = await join(client, "ann", 600);
  // Each command has an entry of its own, and a full window takes 700 ms.
  const args = { ms: 50, padding: new Uint8Array(300_000) };
  await Promise.all(Array.from({ length: 60 }, () => client.machine(club).work(args, { timeoutMs: 60_000 })));
  assert.ok(lease.isHeld);
  assert.equal(await membersOf(client), ["ann"]);
});

test("the lease of a disconnected client ends in time, however often the leader changes, and after its signal", async () => {
  await using cluster = await createCluster(3);
  const observer = cluster.node("n1").client;
  const lease = await join(cluster.client, "ann", 2_000);
  cluster.partition(["client"], cluster.ids);
  for (let i = 0; i < 5; i++) {
    if (lease.isHeld) assert.equal(await membersOf(observer), ["ann"]);
    await observer.cluster.transferLeadership();
    await sleep(450);
  }
  assert.equal([await membersOf(observer), lease.signal.reason.code], [[], "LOST"]);
});

test("a call that was aborted after it was sent leaves nothing attached to the lease, which lives on", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  const other = await join(client, "ann", 60_000);
  for (let turns = 0; turns < 4; turns++) {
    const controller = new AbortController();
    const joined = join(client, "bob", 60_000, controller.signal);
    for (let turn = 0; turn < turns; turn++) await sleep(0);
    controller.abort();
    await joined.then((lease) => lease.release()).catch(() => {});
    await client.put("after", "the release");
    assert.equal(await membersOf(client), ["ann"]);
  }
  assert.ok(other.isHeld);
});

test("a release is repeated until the cluster is back, although its promise has resolved before", async () => {
  await using cluster = await createCluster(1);
  const { client } = cluster;
  const [kept, released] = [await join(client, "ann", 120_000), await join(client, "bob", 120_000)];
  cluster.partition(["client"], cluster.ids);
  await released.release();
  await sleep(20_000);
  cluster.heal();
  await eventually("the release", async () => (await membersOf(client).catch(() => [])).length === 1);
  assert.ok(kept.isHeld);
});

test("a client that has lost its lease gets a new one, and ends the old one without waiting for its expiry", async () => {
  await using cluster = await createCluster(3);
  const { client } = cluster;
  const lost = await join(client, "ann", 30_000);
  for (const id of cluster.ids) cluster.kill(id); // Downtime does not count for the lease in the cluster.
  await whenAborted(lost.signal);
  const joined = join(client, "bob", 30_000);
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  assert.ok((await joined).isHeld);
  assert.equal(await membersOf(client), ["bob"]);
});

test.run();
