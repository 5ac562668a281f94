/** `testCluster` starts clusters in memory that survive failures, as real ones do. */

// @every-runtime

import * as assert from "uvu/assert";
import { hasCode } from "../../../src/base/errors.ts";
import { createSecret } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";

const test = virtualSuite("testing: testCluster");

test("a cluster keeps acknowledged commands when its leader is killed, and when all nodes are", async () => {
  await using cluster = await testCluster();
  const api = cluster.client.counter("a");
  for (let i = 1; i <= 10; i++) assert.is(await api.add(1), i);
  const first = await cluster.leader();
  cluster.kill(first.id);
  assert.throws(() => cluster.node(first.id), /is not running/);
  assert.is(await api.add(1), 11);
  assert.is.not((await cluster.leader()).id, first.id);
  const restarted = await cluster.restart(first.id);
  assert.is(await restarted.client.counter("a").get(), 11);
  for (const id of cluster.ids) cluster.kill(id);
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  assert.is(await cluster.client.counter("a").get({ timeoutMs: 20_000 }), 11);
});

test("a killed node starts again with the program that was deployed last", async () => {
  await using cluster = await testCluster();
  for (const id of cluster.ids) await cluster.restart(id, { machine: () => new Tape() });
  assert.equal(await cluster.client.command(Uint8Array.of(7)), Uint8Array.of(1));
  cluster.kill("n1");
  const node = await cluster.restart("n1");
  assert.equal(await node.client.command(Uint8Array.of(7)), Uint8Array.of(2));
  assert.is(await Promise.race([node.stopped, "running"]), "running");
});

test("a test cluster ignores the secret in CONCLAVE_SECRET", async () => {
  process.env["CONCLAVE_SECRET"] = createSecret();
  try {
    await using cluster = await testCluster({ nodes: 1 });
    await cluster.client.put("a", "1");
  } finally {
    delete process.env["CONCLAVE_SECRET"];
  }
});

test("a new cluster survives the loss of any node", async () => {
  for (const isLeader of [true, false]) {
    await using cluster = await testCluster();
    const id = cluster.ids.find((one) => cluster.node(one).isLeader === isLeader) ?? "";
    cluster.kill(id);
    await cluster.client.put("a", "1");
  }
});

test("a node that is partitioned from the majority responds again after heal()", async () => {
  await using cluster = await testCluster({
    config: { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 400 },
  });
  assert.is(await cluster.client.counter("a").add(1), 1);
  const { id } = await cluster.leader();
  const others = cluster.ids.filter((other) => other !== id);
  cluster.partition([id], [...others, "client"]);
  const isolated = cluster.node(id).client.counter("a");
  assert.is(await codeOf(isolated.get({ timeoutMs: 100 })), "TIMEOUT");
  assert.is(await cluster.client.counter("a").add(1, { timeoutMs: 30_000 }), 2);
  cluster.heal();
  assert.is(await isolated.get({ timeoutMs: 30_000 }), 2);
});

test("the client of a node does not need the network", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  cluster.partition(["n1"], ["client"]);
  assert.is(await cluster.node("n1").client.counter("a").add(5), 5);
  assert.throws(() => cluster.kill("n9"), /There is no node "n9"\. The names are n1\./);
});

test("a closed node is not the leader, and leader() waits for another one until the cluster is closed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const node = await cluster.leader();
  await node.close();
  assert.not(node.isLeader);
  assert.equal([node.status().role, node.status().leader], ["stopped", null]);
  const next = cluster.leader();
  assert.is(await cluster.restart("n1"), await next);
  cluster.kill("n1");
  const none = codeOf(cluster.leader());
  await cluster.close();
  assert.is(await none, "CLOSED");
  assert.is(await codeOf(cluster.leader()), "CLOSED");
});

for (const nodes of [0, -1, 2.5, 32, "3" as never]) {
  test(`an invalid number of nodes is rejected: ${JSON.stringify(nodes)}`, async () => {
    const error = await testCluster({ nodes }).then(
      (cluster) => cluster.close(),
      (reason: unknown) => reason,
    );
    assert.ok(hasCode(error, "INVALID_ARGUMENT"));
    assert.match(error.message, typeof nodes === "number" ? `1 to 31 nodes, not ${nodes}.` : "number, not string.");
  });
}

test("partition() rejects anything but groups of known names", async () => {
  await using cluster = await testCluster({ nodes: 2 });
  const invalid: readonly (readonly [groups: unknown[], message: RegExp])[] = [
    [[], /not 0/],
    [[["n1"]], /not 1/],
    [["n1", "n2"], /array of names, not n1/],
    [[["n1"], null], /not null/],
    [[["n1"], ["n2", "n3"]], /no node "n3"\. The names are n1, n2, client\./],
  ];
  for (const [groups, message] of invalid) {
    assert.throws(
      () => cluster.partition(...(groups as string[][])),
      (error: unknown) => hasCode(error, "INVALID_ARGUMENT") && message.test(error.message),
    );
  }
  await cluster.client.put("a", "no connection was cut");
});

test("with a secret, a user has the rights and the subject of its access token, also after a failover", async () => {
  const room = defineOpenActor({ name: "room", state: () => ({}), methods: { getCaller: ({ caller }) => caller } });
  await using cluster = await testCluster({ secret: createSecret(), actors: [room] });
  const accessToken = cluster.client.accessToken({
    subject: "ann",
    allow: { actors: ["room/7"] },
    expiresInMs: 600_000,
  });
  const ann = await cluster.connectBrowser({ accessToken: async () => accessToken });
  assert.is(await ann.actor<typeof room>("room", "7").getCaller(), "ann");
  await cluster.restart((await cluster.leader()).id);
  assert.is(await codeOf(ann.get("a")), "FORBIDDEN");
  await (await cluster.connect()).put("a", "1");
  const unauthenticated = await cluster.connect({ secret: createSecret() });
  assert.is(await codeOf(unauthenticated.get("a")), "WRONG_SECRET");
});

test("without a secret, connect() rejects a secret, and connectBrowser() an access token", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  assert.is(await codeOf(cluster.connect({ secret: createSecret() })), "SECRET_REQUIRED");
  assert.is(await codeOf(cluster.connectBrowser({ accessToken: "token" })), "SECRET_REQUIRED");
});

test("two concurrent calls of restart() restart a node once", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  await cluster.client.counter("a").add(1);
  const [first, second] = await Promise.all([cluster.restart("n1"), cluster.restart("n1")]);
  assert.is(first, second);
  assert.is(cluster.node("n1"), first);
  assert.is(await cluster.client.counter("a").get(), 1);
});

test("close() also closes a node that is starting, and all methods fail afterwards", async () => {
  const cluster = await testCluster({ nodes: 1 });
  const restarting = cluster.restart("n1");
  await cluster.close();
  const node = await restarting;
  assert.not(node.isLeader);
  assert.is(await node.stopped, null);
  assert.is(await codeOf(cluster.restart("n1")), "CLOSED");
  assert.is(await codeOf(cluster.connect()), "CLOSED");
  const isClosed = (error: unknown): boolean => hasCode(error, "CLOSED");
  assert.throws(() => cluster.kill("n1"), isClosed);
  assert.throws(() => cluster.partition(["n1"], ["client"]), isClosed);
  assert.throws(() => cluster.heal(), isClosed);
});

test.run();
