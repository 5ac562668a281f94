/** The first start of a cluster on hosts of their own, whose names can only be resolved once they run. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { CALLS, checkUnderLoad, runUnderLoad, WITHOUT_MAJORITY } from "../end-to-end/recorded-load.ts";
import { HostCluster } from "./cluster.ts";
import { hostSuite } from "./hosts.ts";

const test = hostSuite("hosts: starts");

test.slow(
  "nodes that start at the same time form a cluster, and do so again after all have lost their power",
  async () => {
    await using cluster = new HostCluster(3);
    const { failures } = await runUnderLoad(cluster, async (load) => {
      await Promise.all(cluster.ids.map((id) => cluster.startNode(id)));
      await load.untilSuccesses(CALLS);
      await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
      for (const id of cluster.ids) cluster.host(id).move(id);
      await Promise.all(cluster.ids.map((id) => cluster.startNode(id)));
    });
    assert.ok(
      failures.every((failure) => WITHOUT_MAJORITY.test(failure)),
      failures.join("\n"),
    );
  },
  { timeoutMs: 90_000 },
);

test.slow(
  "a bootstrapped cluster starts while a node is missing, and no call fails when that joins",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.bootstrap("n1");
    await cluster.startNodes(["n1", "n2"]);
    const longestMs = await checkUnderLoad(cluster, async () => {
      const node = await cluster.startNode("n3");
      await node.line(({ type }) => type === "following");
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.run();
