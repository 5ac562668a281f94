/** Nodes that start with an older copy of their disk, or with a copy of the disk of a node that runs. */

// @slow

import * as assert from "uvu/assert";
import { type FixedHostsOptions, hasCode } from "../../src/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../os/code-of.ts";
import { eventually } from "../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../support/nodes.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("node: old disks");

const ABC = ["a", "b", "c"];
const ROLES = ["leader", "follower"];

async function write(hosts: Nodes, through: string, value: string): Promise<void> {
  for (let i = 0; i < 5; i++) await hosts.node(through).client.put("k", value);
}

/** Starts three nodes, and returns the one with this role first. */
async function found(hosts: Nodes, role = "follower"): Promise<[string, string, string]> {
  await hosts.found(ABC);
  await write(hosts, "a", "old");
  const [leader, follower, other] = await hosts.byRole();
  return role === "leader" ? [leader, follower, other] : [follower, leader, other];
}

async function expectFailure(hosts: Nodes, host: string, code: string): Promise<void> {
  await eventually(`the stop of ${host}`, () => hosts.failureOf(host) !== null);
  assert.is((await hosts.node(host).stopped)?.code, code);
  await hosts.stop(host);
  assert.is(await codeOf(hosts.restart(host)), code, "at the next start");
}

const optionsAt = (host: string, id: string): Partial<FixedHostsOptions> => ({
  id,
  peers: peersOf(...ABC),
  url: urlOf(host),
});

/** Events between the stop of a node and its start with the old disk. */
const INTERLUDES: Record<string, (hosts: Nodes, others: readonly string[]) => Promise<void>> = {
  "at once": async () => {},
  "after the others have restarted": async (hosts, others) => {
    await hosts.stop(...others);
    for (const id of others) await hosts.restart(id);
  },
  "after the others have lost their power": async (hosts, others) => {
    await sleep(1_500);
    for (const [id, image] of others.map((id) => [id, hosts.imageOf(id)] as const)) {
      await hosts.stop(id);
      hosts.disks.set(id, image);
    }
    for (const id of others) await hosts.restart(id);
  },
};

for (const role of ROLES) {
  for (const [when, interlude] of Object.entries(INTERLUDES)) {
    test.virtual(`a ${role} that starts with an old disk ${when} stops, and joins again with an empty one`, () =>
      withNodes({}, async (hosts) => {
        const [id, ...others] = await found(hosts, role);
        const image = hosts.imageOf(id);
        await write(hosts, id, "new");
        await hosts.stop(id);
        await interlude(hosts, others);
        await hosts.replaceDisk(id, image);
        await expectFailure(hosts, id, "DATA_ROLLED_BACK");
        await hosts.replaceDisk(id, new MemoryDisk(), { peers: peersOf(...ABC), joinUrls: others.map(urlOf) });
        await hosts.untilVoter(id);
        assert.is((await hosts.node(id).client.get("k"))?.value, "new");
      }),
    );
  }

  test.virtual(`a copy of a running ${role} stops, and changes neither the members nor the term`, () =>
    withNodes({}, async (hosts) => {
      const [id, other] = await found(hosts, role);
      const node = hosts.node(id);
      const describe = async () => [await node.client.cluster.members(), node.status().term, hosts.failureOf(id)];
      const before = await describe();
      for (const isCutFromOriginal of [false, true]) {
        if (isCutFromOriginal) hosts.cut("copy", id);
        await hosts.replaceDisk("copy", hosts.imageOf(id), optionsAt("copy", id));
        await expectFailure(hosts, "copy", "DATA_COPIED");
      }
      await write(hosts, other, "new");
      assert.equal(await describe(), before);
    }),
  );
}

test.virtual(
  "a follower does not elect a node with an old disk, although it has only heard from that node how far it had come",
  () =>
    withNodes({}, async (hosts) => {
      const [id, leader, other] = await found(hosts);
      const image = hosts.imageOf(id);
      hosts.cut(other, leader);
      await write(hosts, leader, "new");
      await hosts.stop(id);
      await hosts.stop(leader);
      await hosts.replaceDisk(id, image);
      await expectFailure(hosts, id, "DATA_ROLLED_BACK");
      hosts.network.heal();
      await hosts.restart(leader);
      assert.is((await hosts.node(other).client.get("k"))?.value, "new");
    }),
);

test.virtual("a node that has committed entries which the leader lacks after an undetected rollback stops", () =>
  withNodes({}, async (hosts) => {
    const [id, leader, other] = await found(hosts);
    await hosts.stop(other);
    const image = hosts.imageOf(id);
    await write(hosts, leader, "new");
    await hosts.stop(id);
    await hosts.stop(leader);
    await hosts.replaceDisk(id, image);
    await hosts.restart(other);
    await hosts.byRole();
    await hosts.node(other).client.cluster.transferLeadership(other);
    hosts.cut(leader, id);
    await hosts.restart(leader);
    await expectFailure(hosts, leader, "ENTRIES_LOST");
  }),
);

test.virtual("the first node of a grown cluster never leads with a copy of the disk that it had alone", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["a"]);
    await write(hosts, "a", "old");
    const image = hosts.imageOf("a");
    for (const id of ["b", "c"]) await hosts.add(id, "a");
    await hosts.stop("a");
    await sleep(2_000);
    const events: string[] = [];
    await hosts.replaceDisk("a", image, { peers: peersOf("a"), onEvent: ({ type }) => void events.push(type) });
    await expectFailure(hosts, "a", "DATA_ROLLED_BACK");
    assert.not(events.includes("leader-elected"));
  }),
);

test.virtual("a follower that has missed the move of a node does not stop it when its old host returns", () =>
  withNodes({}, async (hosts) => {
    const [id, leader, other] = await found(hosts);
    await hosts.stop(other);
    await hosts.stop(id);
    await hosts.replaceDisk("new", hosts.imageOf(id), optionsAt("new", id));
    await sleep(3_000);
    hosts.cut(other, leader);
    await hosts.restart(other);
    await sleep(300);
    await hosts.restart(id);
    await expectFailure(hosts, id, "DATA_COPIED");
    hosts.network.heal();
    await write(hosts, other, "new");
    assert.is(hosts.failureOf("new"), null);
  }),
);

test.virtual("a slow disk spends little of its time on what the node knows about the disks of others", () =>
  withNodes({}, async (hosts) => {
    const [id, leader] = await found(hosts);
    const disk = hosts.disks.get(id);
    let writes = 0;
    if (disk === undefined) throw new Error("no disk");
    disk.delay = (operation) => (operation === "sync" ? sleep(400) : null);
    disk.onOperation = (operation, path) => {
      if (operation === "sync" && path.includes("observed")) writes++;
    };
    for (let i = 0; i < 20; i++) await Promise.all([write(hosts, leader, "new"), sleep(500)]);
    assert.ok(writes >= 1 && writes <= 2, `${writes} writes in 10 s`);
  }),
);

test.virtual("a copy of the only node of a cluster stops", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["a"]);
    const options = { id: "a", peers: peersOf("a"), url: urlOf("copy") };
    assert.ok(hasCode(await (await hosts.replaceDisk("copy", hosts.imageOf("a"), options)).stopped, "DATA_COPIED"));
    assert.is(hosts.failureOf("a"), null);
  }),
);

test.virtual(
  "a node moves to a new address although the links to its old host look open, and the original stops if it returns",
  () =>
    withNodes({}, async (hosts) => {
      const [id, ...others] = await found(hosts);
      await sleep(100);
      hosts.cut(id, "new", ...others);
      const { client } = await hosts.replaceDisk("new", hosts.imageOf(id), optionsAt("new", id));
      const hasMoved = async (): Promise<boolean> =>
        (await client.cluster.members()).some(({ url }) => url === urlOf("new"));
      await eventually("the new URL", hasMoved);
      await eventually("readiness", async () => (await hosts.fetchText("new", "/readyz")) === "ok");
      hosts.network.heal();
      await expectFailure(hosts, id, "DATA_COPIED");
      assert.is(hosts.failureOf("new"), null);
    }),
);

async function deleteLog(hosts: Nodes, host: string): Promise<void> {
  await hosts.stop(host);
  const disk = hosts.disks.get(host);
  for (const path of disk?.paths() ?? []) if (path.endsWith(".log")) await disk?.remove(path);
}

test.virtual("neither the first node of a grown cluster nor one that has joined starts without its log", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["a"]);
    for (const id of ["b", "c"]) await hosts.add(id, "a");
    await sleep(500);
    for (const id of ["a", "c"]) {
      await deleteLog(hosts, id);
      assert.is(await codeOf(hosts.restart(id)), "DATA_CORRUPT", id);
    }
  }),
);

test.virtual("the only node of a cluster does not start without its log", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["a"]);
    await deleteLog(hosts, "a");
    assert.is(await codeOf(hosts.restart("a")), "DATA_CORRUPT");
  }),
);

test.run();
