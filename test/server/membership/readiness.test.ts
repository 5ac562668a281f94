/** A node is ready only if the next one can be stopped. */

// @heavy @deno-in-full

import * as assert from "uvu/assert";
import type { NodeEvent } from "../../../src/index.ts";
import { logIndex, term } from "../../../src/raft/index.ts";
import { appendEntries } from "../../raft/messages.ts";
import { eventually } from "../../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../../support/nodes.ts";
import { suite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { FakeMember } from "../fake-member.ts";

const test = suite("node: readiness");

const ABC = ["a", "b", "c"];

const until = (hosts: Nodes, host: string, text: RegExp): Promise<void> =>
  eventually(`${text} from ${host}`, async () => text.test(await hosts.fetchText(host, "/readyz")));
const untilReady = (hosts: Nodes, host: string): Promise<void> => until(hosts, host, /^ok$/);

async function foundReady(hosts: Nodes): Promise<[leader: string, follower: string, other: string]> {
  await hosts.found(ABC);
  for (const id of ABC) await untilReady(hosts, id);
  return hosts.byRole();
}

test.virtual("the failure tolerance of three fixed peers is 1, and 0 while one of them is cut off", () =>
  withNodes({}, async (hosts) => {
    const [leader, follower, other] = await foundReady(hosts);
    const untilTolerance = (count: number): Promise<void> =>
      eventually(`a tolerance of ${count}`, () => hosts.node(leader).status().failureTolerance === count);
    await untilTolerance(1);
    hosts.cut(follower, leader, other);
    await untilTolerance(0);
    hosts.network.heal();
    await untilTolerance(1);
  }),
);

test.virtual(
  "a rollout that replaces each node by one with an empty disk, once the one before is ready, loses no data",
  () =>
    withNodes({}, async (hosts) => {
      await foundReady(hosts);
      await hosts.node("a").client.put("k", "old");
      for (const id of [...ABC, ...ABC]) {
        const node = await hosts.replaceDisk(id);
        await untilReady(hosts, id);
        assert.match(node.status().role, /follower|leader/);
      }
      assert.is((await hosts.node("a").client.get("k"))?.value, "old");
    }),
);

test.virtual(
  "a node that cannot reach the others never gets ready: at the first start, with its data, or with an empty disk",
  () =>
    withNodes({}, async (hosts) => {
      const expectAlone = async (): Promise<void> => {
        await sleep(10_000);
        assert.match(await hosts.fetchText("a", "/readyz"), "no contact with a leader, and is connected to 0 of 2");
      };
      await hosts.start("a", { peers: peersOf(...ABC) });
      await expectAlone();
      await hosts.stop("a");
      await foundReady(hosts);
      hosts.cut("a", "b", "c");
      await expectAlone();
      await hosts.replaceDisk("a");
      await expectAlone();
      hosts.network.heal();
      await untilReady(hosts, "a");
    }),
);

test.virtual(
  "a follower that has started is not ready while it reaches only the leader, unless the third node is down",
  () =>
    withNodes({}, async (hosts) => {
      const [, follower, other] = await foundReady(hosts);
      await hosts.stop(follower);
      hosts.cut(follower, other);
      await hosts.restart(follower);
      await sleep(3_000);
      assert.match(await hosts.fetchText(follower, "/readyz"), "cannot reach a voter that the leader reaches");
      await hosts.stop(other);
      await untilReady(hosts, follower);
    }),
);

test.virtual("a leader is not ready as soon as it has lost the links to a majority", () =>
  withNodes({}, async (hosts) => {
    const [leader, ...followers] = await foundReady(hosts);
    await hosts.stop(...followers);
    await sleep(1);
    assert.match(await hosts.fetchText(leader, "/readyz"), "no contact with a majority");
  }),
);

test.virtual("a restarted node is not ready before it has stored and applied what it has missed", () =>
  withNodes({}, async (hosts) => {
    const [leader, follower] = await foundReady(hosts);
    await hosts.stop(follower);
    for (let i = 0; i < 20; i++) await hosts.node(leader).client.put("k", `${i}`);
    const { commitIndex } = hosts.node(leader).status();
    const node = await hosts.restart(follower);
    await untilReady(hosts, follower);
    assert.ok(Math.min(node.status().durableIndex, node.status().appliedIndex) >= commitIndex);
  }),
);

test.virtual("a node that has installed a snapshot is ready only once it has the entries after it", () =>
  withNodes({}, async (hosts) => {
    const nodes = ABC.map((id) => ({ id, url: urlOf(id) }));
    const limits = { maxLogBytes: 65_536 };
    let responseAtSnapshot = "";
    const onEvent = async ({ type }: NodeEvent): Promise<void> => {
      if (type !== "snapshot-installed") return;
      hosts.cut("c", "a", "b");
      await sleep(100);
      responseAtSnapshot = await hosts.fetchText("c", "/readyz");
    };
    const options = { config: { cluster: "conclave", nodes, limits } };
    await hosts.found(ABC, options);
    await hosts.stop("c");
    for (let i = 0; i < 40; i++) await hosts.node("a").client.put("k", "x".repeat(8_000));
    await sleep(100);
    await hosts.node("a").client.put("k", "after the snapshot");
    await hosts.start("c", { ...options, onEvent });
    await eventually("the snapshot", () => responseAtSnapshot !== "");
    assert.match(responseAtSnapshot, "not ready");
    hosts.network.heal();
    await untilReady(hosts, "c");
  }),
);

for (const [position, role] of ["leader", "follower"].entries()) {
  test.virtual(`a ${role} stays ready under load, but not while its disk hangs`, () =>
    withNodes({}, async (hosts) => {
      const id = (await foundReady(hosts))[position] ?? "";
      const { client } = hosts.node(id);
      for (let i = 0; i < 50; i++) {
        const written = client.put("k", `${i}`);
        assert.is(await hosts.fetchText(id, "/readyz"), "ok");
        await written;
      }
      const gate = hosts.disks.get(id)?.hold("sync");
      await client.put("k", "last");
      await until(hosts, id, /waits for its disk/);
      gate?.release();
      await untilReady(hosts, id);
    }),
  );
}

test.virtual("a node with a full disk is not ready, nor one that was removed", () =>
  withNodes({}, async (hosts) => {
    const [leader, follower, other] = await foundReady(hosts);
    const { client } = hosts.node(leader);
    Object.assign(hosts.disks.get(follower) ?? {}, { freeBytes: 0 });
    while (!hosts.node(follower).status().isDiskFull) await client.put("k", "x".repeat(100_000));
    assert.match(await hosts.fetchText(follower, "/readyz"), "disk is full");
    Object.assign(hosts.disks.get(follower) ?? {}, { freeBytes: Number.POSITIVE_INFINITY });
    await untilReady(hosts, follower);
    await client.cluster.change([{ type: "remove", id: other }]);
    await hosts.node(other).stopped;
    assert.match(await hosts.fetchText(other, "/readyz"), "stopped with REMOVED");
  }),
);

test.virtual("a learner is ready if it is to stay one, and a joining node only once it votes", () =>
  withNodes({}, async (hosts) => {
    const [leader] = await foundReady(hosts);
    const { cluster } = hosts.node(leader).client;
    await cluster.change([{ type: "add", id: "d", url: urlOf("d"), votes: false, priority: 0 }]);
    for (const [id, role] of Object.entries({ d: "learner", e: "follower" })) {
      const node = await hosts.start(id, { peers: peersOf(...ABC), url: urlOf(id), joinUrls: [urlOf(leader)] });
      await untilReady(hosts, id);
      assert.is(node.status().role, role);
    }
  }),
);

test("a node is not ready while it needs the snapshot of the leader", () =>
  withNodes(
    { nodes: 3, timing: { heartbeatMs: 500, electionTimeoutMinMs: 30_000, electionTimeoutMaxMs: 40_000 } },
    async (cluster) => {
      const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
      const node = await cluster.startServer("n1");
      await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");
      const lastTerm = term(1_000);
      n2.send({ type: "install-snapshot", term: lastTerm, lastIndex: logIndex(5_000), lastTerm });
      await cluster.eventsOf("n1").when("the leader", ({ type }) => type === "following");
      assert.is(node.status().leader, "n2");
      const response = await fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/readyz`);
      assert.equal([response.status, await response.text()], [503, "not ready: it is 5000 entries behind\n"]);
      await Promise.all([n2.system.close(), n3.system.close()]);
    },
  ));

test.virtual("a node is not ready with the commit index of a new leader, which may be outdated", () =>
  withNodes(
    { nodes: 3, timing: { heartbeatMs: 500, electionTimeoutMinMs: 30_000, electionTimeoutMaxMs: 40_000 } },
    async (cluster) => {
      const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
      await cluster.startServer("n1");
      await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");
      n2.send(appendEntries({ term: 9, prev: [0, 0], entries: [1], commit: 0 }));
      await sleep(10);
      n2.send(appendEntries({ term: 9, prev: [2, 1], entries: [9], commit: 1 }));
      await sleep(10);
      n2.send(appendEntries({ term: 9, prev: [1, 1], commit: 3 }));
      await sleep(10);
      const response = await fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/readyz`);
      assert.is(await response.text(), "not ready: it is 2 entries behind\n");
      await Promise.all([n2.system.close(), n3.system.close()]);
    },
  ),
);

test("/livez and /readyz respond on the port of a node", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const get = (path: string): Promise<Response> => fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/${path}`);
    await eventually("readiness", async () => (await get("readyz")).ok);
    for (const path of ["livez", "readyz"]) assert.is(await (await get(path)).text(), "ok\n");
  }));

test.run();
