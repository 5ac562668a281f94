/** The shared suite with a real PostgreSQL, and four replicas in this process that reach only the database. */

import * as assert from "uvu/assert";
import { postgres } from "../../../src/backends/postgres/index.ts";
import type { Network } from "../../../src/base/environment.ts";
import { type ClusterNode, join } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { skipStalls } from "../../support/steady-clock.ts";
import { afterTest, type Suite } from "../../support/suite.ts";
import { addSharedTests, type Setup, type Store } from "../feature.ts";
import { FEATURES, POSTGRES } from "../suite.ts";

let schemas = 0;

const useNetwork = (): never => {
  throw new Error("a replica has used the network");
};
const NO_NETWORK: Network = { connect: useNetwork, listen: useNetwork };

/** The first replica runs the node. When it ends, one of those that have the three clients takes over. */
async function open(url: string, { restore, ...program }: Setup): Promise<Store> {
  afterTest(skipStalls());
  const storage = postgres(url, { schema: `test_${schemas++}` });
  const environment = { ...realEnvironment, network: NO_NETWORK };
  const start = (backup?: string): Promise<ClusterNode> => join({ storage, ...program, environment, restore: backup });
  const first = await start(restore);
  const [a, b, c] = await Promise.all([start(), start(), start()]);
  return {
    clients: [a.client, b.client, c.client],
    repeatsWrites: true,
    async killLeader() {
      assert.ok(first.isLeader, "the first replica still runs the node");
      await first.close();
    },
    async [Symbol.asyncDispose]() {
      // The node moves less often if its replica is the last one.
      const nodes = [a, b, c, first].toSorted((one, other) => Number(one.isLeader) - Number(other.isLeader));
      for (const { client } of nodes) client.work.giveUp(); // A test can leave a lock or a job behind.
      for (const node of nodes) await node.close();
    },
  };
}

export function addPostgresTests(test: Suite, getUrl: () => Promise<string>): void {
  addSharedTests(
    { features: FEATURES, lacks: POSTGRES.lacks },
    () => test.slow,
    async (setup) => open(await getUrl(), setup),
  );
}
