/** The example scripts/examples/orders. test/deployments/orders.test.ts has more faults, and other ways to deploy. */

// @full-tier @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { Shop } from "./shop.ts";

const test = suite("examples: orders");

test.slow(
  "each paid order is shipped once, through a kill, a pause, a canary, a deployment and its rollback",
  async () => {
    const summary = await Shop.run("peers", async (shop) => {
      await shop.allowFailures(async () => {
        // The leases of both processes expire at about the same time.
        const killed = await shop.kill(await shop.findLeader());
        const paused = await shop.pause(await shop.findLeader());
        assert.ok(paused.requests > 1 && killed.requests > 1, "other processes have repeated their shipments");
      });
      await shop.replace(await shop.replace(await shop.findLeader(), "v2"), "v1");
      await shop.deploy("v2");
      await shop.deploy("v1");
    });
    test.note([summary]);
  },
  { timeoutMs: 500_000 },
);

test.run();
