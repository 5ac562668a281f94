/** Real processes under load, through each kind of fault. `deployments/postgres-faults.test.ts` has more. */

// @full-tier

import { PostgresServer } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";
import { assertCompacted, checkFaults, FAULTS } from "./faults/faults.ts";

const test = suite("PostgreSQL: faults");

test.slow("nothing acknowledged is lost and no lock has two holders while replicas and the database fail", async () => {
  await using server = await PostgresServer.start();
  test.note([await checkFaults({ server, ttlMs: 2_000, faults: Object.entries(FAULTS) })]);
  await assertCompacted(server);
});

test.run();
