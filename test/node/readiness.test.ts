import { setTimeout } from "node:timers/promises";
import * as assert from "uvu/assert";
import { whyNotReady } from "../../src/node/readiness.ts";
import { logIndex, term } from "../../src/raft/index.ts";
import { virtualSuite } from "../support/suite.ts";
import { FakeMember } from "./fake-member.ts";
import { type InProcessCluster, withNodes } from "./in-process.ts";

const test = virtualSuite("node: readiness");

const HEALTHY = { role: "follower", leader: "n1", state: "sound", isDiskFull: false, appliedIndex: 5_000 } as const;

test("a follower is ready once it has applied nearly everything that the leader has committed", () => {
  assert.is(whyNotReady(HEALTHY, 5_900), null);
  assert.is(whyNotReady(HEALTHY, 9_000), "it is 4000 entries behind");
});

test("a node is ready without a leader, because the others may have to wait until it is", () => {
  assert.is(whyNotReady({ ...HEALTHY, role: "joining", leader: null }, 0), null);
  assert.is(whyNotReady({ ...HEALTHY, role: "candidate", leader: null }, 90_000), null);
});

test("a node that has restarted is not ready before it has found the leader, so that the next one is not stopped too early", () =>
  withNodes(3, async (cluster) => {
    const leader = await cluster.leader();
    const id = cluster.ids.find((other) => other !== leader) ?? "";
    await cluster.stop(id);
    const node = await cluster.start(id);
    const page = `${cluster.urlOf(id).replace(/^ws/, "http")}/readyz`;
    while (!(await fetch(page)).ok) await new Promise((resolve) => setImmediate(resolve));
    assert.is(node.status().leader, leader);
  }));

test("a node is not ready if it can't do its part for a majority", () => {
  assert.match(whyNotReady({ ...HEALTHY, role: "joining" }, 0) ?? "", /not joined/);
  assert.match(whyNotReady({ ...HEALTHY, isDiskFull: true, leader: null }, 0) ?? "", /disk/);
  assert.match(whyNotReady({ ...HEALTHY, state: "diverged" }, 0) ?? "", /state/);
  assert.match(whyNotReady({ ...HEALTHY, role: "stopped", leader: null }, 0) ?? "", /stopped/);
});

test("a node is not ready while it needs the snapshot of the leader", () =>
  withNodes(
    3,
    async (cluster) => {
      const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
      const node = await cluster.start("n1");
      await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");
      const lastTerm = term(1_000);
      n2.send({ type: "install-snapshot", term: lastTerm, lastIndex: logIndex(5_000), lastTerm });
      await cluster.eventsOf("n1").when("the leader", ({ type }) => type === "following");
      assert.is(node.status().leader, "n2");
      const response = await fetch(`${cluster.urlOf("n1").replace(/^ws/, "http")}/readyz`);
      assert.match(await response.text(), "5000 entries behind");
      await Promise.all([n2.system.close(), n3.system.close()]);
    },
    { idle: true, timing: { heartbeatMs: 500, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 } },
  ));

test("/livez and /readyz answer on the port of a node", () =>
  withNodes(1, async (cluster) => {
    await cluster.leader();
    for (const { url } of cluster.members) {
      for (const page of ["livez", "readyz"]) {
        const response = await fetch(`${url.replace(/^ws/, "http")}/${page}`);
        assert.equal([response.status, await response.text()], [200, "ok\n"]);
      }
    }
  }));

const isReady = async (url: string): Promise<boolean> => {
  const response = await fetch(`${url.replace(/^ws/, "http")}/readyz`);
  return response.status === 200;
};

/** Starts the nodes as a StatefulSet does by default: each only once the one before is ready. */
async function startInOrder(cluster: InProcessCluster, ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    await cluster.start(id);
    while (!(await isReady(cluster.urlOf(id)))) await setTimeout(20);
  }
}

test("a StatefulSet, which starts a node once the one before is ready, starts a cluster, and starts it again after all nodes have stopped", () =>
  withNodes(
    3,
    async (cluster) => {
      await startInOrder(cluster, cluster.ids);
      const client = await cluster.client();
      await client.put("a", "1");
      await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
      await startInOrder(cluster, cluster.ids);
      assert.is((await client.get("a"))?.value, "1");

      // A rolling update, in the opposite order.
      for (const id of cluster.ids.toReversed()) {
        await cluster.stop(id);
        await startInOrder(cluster, [id]);
      }
      assert.is((await client.get("a"))?.value, "1");
    },
    { idle: true },
  ));

test.run();
