/** The shared suite through PgBouncer in transaction mode, where no notification arrives. */

// @full-tier @node-only @alone @other-packages

import { addPostgresTests } from "../backends/postgres/shared.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";

const test = suite("backends: PostgreSQL through PgBouncer");
const getServer = sharedPostgres(test);
let url: Promise<string> | undefined;

addPostgresTests(test, () => {
  url ??= getServer().then(async (server) => (await server.startPgBouncer({ default_pool_size: "3" })).url);
  return url;
});

test.run();
