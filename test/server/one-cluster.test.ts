/** Clusters with the same name and members never merge, and the wrong one stops. */

// @slow

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { startDirectory } from "../../src/directory/start.ts";
import { bootstrap, hasCode, type NodeEvent } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { readIdentity } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { eventually } from "../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("node: one cluster");

const ABC = ["a", "b", "c"];

const clusterIdOf = async (hosts: Nodes, id: string): Promise<string | null | undefined> =>
  (await readIdentity(hosts.imageOf(id), `/data/${id}`))?.clusterId;

/** Starts a cluster on a alone, writes a key, and adds other nodes. */
async function grow(hosts: Nodes, ...others: readonly string[]): Promise<void> {
  await hosts.found(["a"]);
  await hosts.node("a").client.put("k", "old");
  for (const id of others) await hosts.add(id, "a");
}

const getValue = async (hosts: Nodes, id: string): Promise<unknown> => (await hosts.node(id).client.get("k"))?.value;

test.virtual("the initial members agree on a random cluster id", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(ABC);
    const ids = new Set(await Promise.all(ABC.map((id) => clusterIdOf(hosts, id))));
    assert.is(ids.size, 1);
    await hosts.stop(...ABC);
    hosts.disks.clear();
    await hosts.found(ABC);
    assert.not(ids.has(await clusterIdOf(hosts, "a")));
  }),
);

test.virtual("a cluster starts although its first node has lost its disk while it waited for the last one", () =>
  withNodes({}, async (hosts) => {
    const peers = peersOf(...ABC);
    for (const id of ["a", "b"]) await hosts.start(id, { peers });
    await sleep(1_000);
    await hosts.replaceDisk("a");
    await hosts.start("c", { peers });
    for (const id of ABC) await hosts.untilVoter(id);
  }),
);

for (const others of [["b"], ["b", "c"]]) {
  test.virtual(
    `the first node of a cluster that has grown by ${others.length} never leads with an empty disk, and stays stopped`,
    () =>
      withNodes({}, async (hosts) => {
        await grow(hosts, ...others);
        await hosts.stop("a");
        await sleep(10_000);
        const events: NodeEvent["type"][] = [];
        const onEvent = ({ type }: NodeEvent): void => void events.push(type);
        for (let i = 0; i < 5; i++) {
          const seed = await hosts.replaceDisk("a", new MemoryDisk(), { peers: peersOf("a"), onEvent });
          const error = await seed.stopped;
          assert.ok(hasCode(error, "WRONG_CLUSTER") && error.message.includes("joinUrls"));
        }
        assert.not(events.includes("leader-elected"));
        await hosts.stop("a");
        assert.is(await codeOf(hosts.restart("a")), "WRONG_CLUSTER");
      }),
  );
}

for (const [name, options] of Object.entries({
  "the URL of a member": { peers: peersOf("a"), joinUrls: [urlOf("b")] },
  "all members as peers": { peers: peersOf(...ABC) },
})) {
  test.virtual(`the first node of a grown cluster joins it again with an empty disk and ${name}`, () =>
    withNodes({}, async (hosts) => {
      await grow(hosts, "b", "c");
      await hosts.replaceDisk("a", new MemoryDisk(), options);
      await hosts.untilVoter("a");
      assert.is(await getValue(hosts, "a"), "old");
    }),
  );
}

test.virtual(
  "a second cluster behind a partition stops when that ends, and neither stops the first one nor gets its clients",
  () =>
    withNodes({}, async (hosts) => {
      await grow(hosts, "b", "c");
      const client = await hosts.connectTo(...ABC);
      await client.put("used", "1");
      await hosts.stop("a");
      hosts.cut("a", "b", "c");
      const seed = await hosts.replaceDisk("a");
      const add = (id: string) => ({ type: "add", id, url: urlOf(id), votes: false, priority: 0 }) as const;
      await seed.client.put("k", "new");
      await seed.client.cluster.change([add("b")]);
      await hosts.stop("b", "c");
      const error = await client.get("k").catch((thrown: unknown) => thrown);
      assert.ok(hasCode(error, "NO_LEADER") && error.message.includes("belongs to another cluster"));
      for (const id of ["b", "c"]) await hosts.restart(id);
      hosts.network.heal();
      assert.ok(hasCode(await seed.stopped, "WRONG_CLUSTER"));
      assert.equal([hosts.failureOf("b"), hosts.failureOf("c")], [null, null]);
      assert.is((await client.get("k"))?.value, "old");
      assert.is(await getValue(hosts, "b"), "old");
    }),
);

test.virtual(
  "a node with the data directory of another cluster with the same peers stops, also if its term is higher",
  () =>
    withNodes({}, async (hosts) => {
      await hosts.found(ABC);
      for (let i = 0; i < 3; i++) await hosts.node("a").client.cluster.transferLeadership();
      await hosts.node("a").client.put("k", "other");
      await hosts.stop(...ABC);
      const foreign = hosts.imageOf("c");
      hosts.disks.clear();
      await hosts.found(ABC);
      await hosts.node("a").client.put("k", "old");
      assert.ok(hasCode(await (await hosts.replaceDisk("c", foreign)).stopped, "WRONG_CLUSTER"));
      assert.equal([await getValue(hosts, "a"), await getValue(hosts, "b")], ["old", "old"]);
    }),
);

test.virtual(
  "initial members that return with empty disks start no cluster beside the one that has kept its data",
  () =>
    withNodes({}, async (hosts) => {
      await hosts.found(ABC);
      await hosts.stop(...ABC);
      for (const id of ["a", "b"]) await hosts.replaceDisk(id);
      await sleep(2_000);
      await hosts.restart("c");
      await sleep(5_000);
      assert.not(ABC.some((id) => hosts.node(id).isLeader || hosts.failureOf(id) !== null));
      assert.is(await clusterIdOf(hosts, "a"), await clusterIdOf(hosts, "c"));
    }),
);

test.virtual(
  "initial members of a grown cluster that return with empty disks just before the others start no new cluster",
  () =>
    withNodes({}, async (hosts) => {
      await hosts.found(ABC);
      for (const id of ["d", "e"]) await hosts.add(id, "a");
      await sleep(1_000);
      await hosts.stop(...ABC, "d", "e");
      await Promise.all(ABC.map((id) => hosts.replaceDisk(id)));
      await sleep(20);
      for (const id of ["d", "e"]) await hosts.restart(id);
      await sleep(3_000);
      assert.not(ABC.some((id) => hosts.node(id).isLeader));
      assert.is(await clusterIdOf(hosts, "a"), await clusterIdOf(hosts, "d"));
    }),
);

test.virtual.slow(
  "initial members that have drawn a new id with empty disks join their old cluster, and stay in it",
  () =>
    withNodes({}, async (hosts) => {
      const others = ["d", "e", "f", "g"];
      await hosts.found(ABC);
      for (const id of others) await hosts.add(id, "a");
      await hosts.stop(...ABC);
      for (const id of ABC) hosts.cut(id, ...others);
      await sleep(1_500);
      await Promise.all(ABC.map((id) => hosts.replaceDisk(id)));
      await sleep(60);
      hosts.network.heal();
      for (const id of ABC) await hosts.untilVoter(id);
      assert.is(await clusterIdOf(hosts, "a"), await clusterIdOf(hosts, "d"));
    }),
);

test.virtual("the first node of a cluster stops also if its second cluster has grown to the same size", () =>
  withNodes({}, async (hosts) => {
    await grow(hosts, "b", "c");
    await hosts.stop("a");
    hosts.cut("a", "b", "c");
    const seed = await hosts.replaceDisk("a");
    for (const id of ["d", "e"]) await hosts.add(id, "a");
    hosts.network.heal();
    assert.ok(hasCode(await seed.stopped, "WRONG_CLUSTER"));
    assert.is(await getValue(hosts, "b"), "old");
  }),
);

test.virtual("a new node that has met a second cluster, which has stopped before it led, can join the first one", () =>
  withNodes({}, async (hosts) => {
    await grow(hosts, "b", "c");
    await hosts.stop("a");
    hosts.cut("a", "b", "c");
    const seed = await hosts.replaceDisk("a");
    const optionsFor = (through: string) => ({ peers: peersOf(through), url: urlOf("d"), joinUrls: [urlOf(through)] });
    await hosts.start("d", optionsFor("a"));
    await sleep(50);
    hosts.network.heal();
    await seed.stopped;
    assert.is(await clusterIdOf(hosts, "d"), await clusterIdOf(hosts, "a"));
    await hosts.stop("d");
    await hosts.start("d", optionsFor("b"));
    await hosts.untilVoter("d");
    assert.is(await getValue(hosts, "d"), "old");
  }),
);

test.virtual("a node with other peers than those that wait for it in their first start reports that", () =>
  withNodes({}, async (hosts) => {
    const reasons: string[] = [];
    const onEvent = (event: NodeEvent): void => void (event.type === "join-rejected" && reasons.push(event.reason));
    for (const id of ["a", "b"]) await hosts.start(id, { peers: peersOf(...ABC) });
    await hosts.start("c", { peers: peersOf(...ABC, "d"), onEvent });
    await eventually("the reason", () => reasons.some((reason) => reason.includes("with the same peers")));
  }),
);

test.virtual("old members that return after a new cluster was forced stop, even as a majority", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(ABC);
    await hosts.node("a").client.put("k", "old");
    await hosts.stop(...ABC);
    await hosts.start("a", { peers: peersOf(...ABC), forceNewCluster: "a" });
    for (const old of await Promise.all(["b", "c"].map((id) => hosts.restart(id)))) {
      assert.ok(hasCode(await old.stopped, "WRONG_CLUSTER"));
    }
    assert.is(await getValue(hosts, "a"), "old");
  }),
);

test.virtual(
  "a directory rejects the nodes of a second cluster while one of the first is connected, and then forgets the first",
  () =>
    withNodes({}, async (hosts) => {
      const announced: string[] = [];
      const directory = await startDirectory({
        environment: realEnvironment,
        cluster: "conclave",
        url: urlOf("directory"),
        host: "directory",
        port: 7000,
        members: ["a", "b"].map((id) => ({ id, url: urlOf(id) })),
        allowedOrigins: [],
        limits: DEFAULT_LIMITS,
        onEvent: (event) => void (event.type === "leader-announced" && announced.push(event.leader)),
      });
      const reasons: string[] = [];
      const optionsOf = (id: string) => ({
        config: { cluster: "conclave", nodes: [{ id, url: urlOf(id) }], directories: [{ url: urlOf("directory") }] },
        onEvent: (event: NodeEvent) => void (event.type === "rejected-by-directory" && reasons.push(event.reason)),
      });
      await hosts.found(["a"], optionsOf("a"));
      await hosts.start("b", optionsOf("b"));
      await sleep(2_000);
      assert.equal([announced, reasons], [["a"], ["The directory serves another cluster of the same name."]]);
      await hosts.stop("a");
      await eventually("the second cluster", () => announced.includes("b"));
      await directory.close();
    }),
);

test.virtual("the client of a node follows it when it leaves its first start for a bootstrapped cluster", () =>
  withNodes({}, async (hosts) => {
    const peers = peersOf(...ABC);
    hosts.cut("b", "c"); // They get a cluster id, but are not admitted.
    for (const id of ABC) await hosts.start(id, { peers });
    await sleep(1_000);
    await hosts.stop("a");
    const environment = { ...realEnvironment, disk: hosts.disks.get("a") ?? new MemoryDisk() };
    await bootstrap({ id: "a", peers, dataDir: "/data", environment });
    await hosts.restart("a");
    await hosts.node("b").client.put("k", "new");
  }),
);

test.run();
