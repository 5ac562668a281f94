/** The first start of a cluster on hosts of their own, whose names can only be resolved once they run. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { CALLS, checkUnderLoad, runUnderLoad, WITHOUT_MAJORITY } from "../end-to-end/recorded-load.ts";
import { withIdleHosts } from "./cluster.ts";
import { hostSuite } from "./hosts.ts";

const test = hostSuite("hosts: starts");

test.slow(
  "nodes that start at the same time form a cluster, and do so again after all have lost their power",
  () =>
    withIdleHosts(3, async (cluster) => {
      const { failures } = await runUnderLoad(cluster, async (load) => {
        await Promise.all(cluster.ids.map((id) => cluster.start(id)));
        await load.untilSuccesses(CALLS);
        await Promise.all(cluster.ids.map((id) => cluster.kill(id)));
        for (const id of cluster.ids) cluster.host(id).move(id);
        await Promise.all(cluster.ids.map((id) => cluster.start(id)));
      });
      assert.ok(
        failures.every((failure) => WITHOUT_MAJORITY.test(failure)),
        failures.join("\n"),
      );
    }),
  { timeoutMs: 90_000 },
);

test.slow(
  "a bootstrapped cluster starts while a node is missing, and no call fails when that joins",
  () =>
    withIdleHosts(3, async (cluster) => {
      await cluster.bootstrap("n1");
      await Promise.all(["n1", "n2"].map((id) => cluster.start(id)));
      await cluster.untilLed();
      const longestMs = await checkUnderLoad(cluster, async () => {
        const node = await cluster.start("n3");
        await node.line(({ type }) => type === "following");
      });
      test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
    }),
  { timeoutMs: 90_000 },
);

test.run();
