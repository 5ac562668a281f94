/** Nodes of two releases of Conclave, of which the second has a higher cluster version. */

// @heavy

import * as assert from "uvu/assert";
import { saveBackup, testRestore } from "../../src/backup.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { bootstrap, type NodeEvent } from "../../src/index.ts";
import { defineMachine, Machines } from "../../src/machine/index.ts";
import type { CommandContext } from "../../src/machine/typed/definition.ts";
import { Tables } from "../../src/machine/typed/tables.ts";
import { testClusterWithHooks } from "../../src/tools/testing/test-cluster.ts";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import { codeOf } from "../support/network.ts";
import { peersOf, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("join: cluster versions");

const OLD = CLUSTER_VERSIONS.highest;
const NEW = OLD + 1;

const getVersion = (_state: Tables, _args: undefined, { version }: CommandContext): number => version;
const oldRules = defineMachine({ name: "rules", state: () => new Tables(), commands: { getVersion } });
const newRules = defineMachine({ ...oldRules, commands: { getVersion, added: getVersion }, since: { added: NEW } });

async function start(first: number, nodes = 3) {
  const releases = new Map<string, number>();
  const activations: number[] = [];
  const onEvent = (_: string, event: NodeEvent) =>
    void (event.type === "version-activated" && activations.push(event.version));
  const cluster = await testClusterWithHooks({ nodes, onEvent }, (id) => {
    const release = releases.get(id) ?? first;
    const machines = [...BUILT_IN_MACHINES, release === NEW ? newRules : oldRules];
    return { machine: new Machines(new KeyValueMachine(), machines, release) };
  });
  await cluster.client.put("key", "kept");
  const rules = cluster.client.machine(newRules);
  return {
    ...cluster,
    rules,
    activations,
    async deploy(release: number, ids = cluster.ids): Promise<void> {
      for (const id of ids) {
        releases.set(id, release);
        await cluster.restart(id);
      }
    },
    /** Returns the version that a command sees after this time. */
    async getVersionAfter(minutes: number): Promise<number> {
      await cluster.client.cluster.status(); // Lets the leader look for an activation now.
      await cluster.advanceTime(minutes * 60_000);
      await cluster.client.cluster.status();
      return rules.getVersion();
    },
  };
}

test("a new cluster starts with the highest version of its release", async () => {
  await using cluster = await start(NEW);
  assert.is(await cluster.rules.added(), NEW);
});

test("a new cluster reports no activation, and writes no snapshot for it", async () => {
  await using cluster = await start(NEW);
  await cluster.getVersionAfter(1);
  assert.equal(
    [cluster.activations, cluster.ids.map((id) => cluster.node(id).status().snapshotIndex)],
    [[], [0, 0, 0]],
  );
});

test("a new cluster has the highest version at its first command, also while a member is absent", async () => {
  await withNodes({ machines: [newRules] }, async (nodes) => {
    const peers = peersOf("a", "b", "c");
    await bootstrap({ id: "a", peers, dataDir: "/data", environment: nodes.environmentOf("a") });
    const [node] = await Promise.all([nodes.start("a", { peers }), nodes.start("b", { peers })]);
    assert.is(await node.client.machine(newRules).getVersion(), OLD);
  });
});

test("each node writes a snapshot after an activation", async () => {
  await using cluster = await start(OLD);
  await cluster.deploy(NEW);
  const { lastIndex } = (await cluster.leader()).status();
  assert.is(await cluster.getVersionAfter(11), NEW);
  await cluster.advanceTime(1_000);
  assert.equal(cluster.activations, [NEW, NEW, NEW]);
  for (const id of cluster.ids) assert.ok(cluster.node(id).status().snapshotIndex > lastIndex, id);
});

test("a version and its new command are activated ten minutes after the last node is upgraded", async () => {
  await using cluster = await start(OLD);
  await cluster.deploy(NEW, ["n1", "n2"]);
  await cluster.client.cluster.transferLeadership("n1");
  assert.is(await cluster.getVersionAfter(60), OLD);
  await cluster.deploy(NEW, ["n3"]);
  assert.is(await cluster.getVersionAfter(9), OLD);
  assert.is(await codeOf(cluster.rules.added()), "MACHINE_INACTIVE");
  assert.ok(cluster.node("n1").status().activationAt);
  assert.is(await cluster.getVersionAfter(1), NEW);
  assert.is(cluster.node("n1").status().activationAt, null);
  assert.is(await cluster.rules.added(), NEW);
});

test("a member that is down keeps the version, until it is removed", async () => {
  await using cluster = await start(OLD);
  await cluster.deploy(NEW, ["n1", "n2"]);
  cluster.kill("n3");
  assert.is(await cluster.getVersionAfter(60), OLD);
  await cluster.client.cluster.change([{ type: "remove", id: "n3" }]);
  assert.is(await cluster.getVersionAfter(10), NEW);
});

test.virtual.slow(
  "a member that restarts with the new release delays the activation only while it is down",
  async () => {
    await using cluster = await start(OLD);
    await cluster.deploy(NEW);
    assert.is(await cluster.getVersionAfter(6), OLD);
    cluster.kill("n3");
    assert.is(await cluster.getVersionAfter(6), OLD);
    await cluster.deploy(NEW, ["n3"]);
    assert.is(await cluster.getVersionAfter(1), NEW);
  },
);

test("the ten minutes continue across restarts, and begin again after a rollback", async () => {
  await using cluster = await start(OLD, 1);
  for (const release of [NEW, OLD, NEW]) {
    await cluster.deploy(release);
    assert.is(await cluster.getVersionAfter(6), OLD);
  }
  await cluster.deploy(NEW);
  assert.is(await cluster.getVersionAfter(6), NEW);
});

for (const source of ["log", "snapshot"]) {
  test(`an old release stops with DATA_TOO_NEW at a newer version in its ${source}, and keeps the data`, async () => {
    await using cluster = await start(NEW);
    if (source === "snapshot") for await (const _ of cluster.client.cluster.backup());
    const id = cluster.ids.find((one) => cluster.node(one).status().snapshotIndex > 0 === (source === "snapshot"));
    assert.ok(id);
    const stopped = cluster.deploy(OLD, [id]).then(async () => Promise.reject(await cluster.node(id).stopped));
    assert.is(await codeOf(stopped), "DATA_TOO_NEW");
    await cluster.deploy(NEW, [id]);
    assert.is((await cluster.client.get("key", { node: id }))?.value, "kept");
    assert.is(cluster.node(id).status().clusterVersion, NEW);
  });
}

test("an old release keeps the backup of a newer cluster, although it can't test it", async ({ disk }) => {
  await using cluster = await start(NEW, 1);
  await disk.makeFolder("/backups");
  const { index } = await saveBackup(cluster.client, "/backups/new");
  assert.is(await testRestore(disk, "/backups/new", { index, files: [] }), "untested");
});

test.run();
