/** The shared suite with embedded nodes, in virtual time. */

// @every-runtime @long

import { testCluster } from "../../src/tools/testing/index.ts";
import { suite } from "../support/suite.ts";
import type { Setup, Store } from "./feature.ts";
import { addSharedTests, EMBEDDED } from "./suite.ts";

const test = suite("backends: embedded nodes");

async function open(setup: Setup, hasFailover = true): Promise<Store> {
  const cluster = await testCluster({ ...setup, nodes: hasFailover ? 3 : 1 });
  return {
    clients: [await cluster.connect(), await cluster.connect(), await cluster.connect()],
    repeatsWrites: true,
    killLeader: async () => cluster.kill((await cluster.leader()).id),
    [Symbol.asyncDispose]: cluster.close,
  };
}

addSharedTests(EMBEDDED, (isReal) => (isReal ? test.real : test.virtual), open);

test.run();
