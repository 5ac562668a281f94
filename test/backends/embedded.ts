import { testCluster } from "../../src/tools/testing/index.ts";
import type { Suite } from "../support/suite.ts";
import { addSharedTests, type Feature, type Setup, type Store } from "./feature.ts";

async function open(setup: Setup, hasFailover = true): Promise<Store> {
  const cluster = await testCluster({ ...setup, nodes: hasFailover ? 3 : 1 });
  return {
    clients: [await cluster.connect(), await cluster.connect(), await cluster.connect()],
    repeatsWrites: true,
    killLeader: async () => cluster.kill((await cluster.leader()).id),
    [Symbol.asyncDispose]: cluster.close,
  };
}

/** Adds the tests of these features with embedded nodes, in virtual time where that is possible. */
export const addEmbeddedTests = (test: Suite, features: readonly Feature[]): void =>
  addSharedTests({ features }, (isReal) => (isReal ? test.real : test.virtual), open);
