/** The data that common libraries return is plain, although it has other prototypes. */

// @slow @node-only @other-packages

import * as assert from "uvu/assert";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";

const test = suite("codec: data of libraries");
const getServer = sharedPostgres(test);

/** Hides the declarations of the libraries from the compiler, which would take long to check them. */
const load = (name: string) => import(name);

test.slow("the query and the parameters of Fastify are the data of a job", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("exports");
  await using app = (await load("fastify")).default();
  app.get("/:year", ({ query, params }: Record<string, object>) => queue.push({ query, params }));
  const { body: id } = await app.inject("/2027?month=3");
  assert.equal((await queue.getJob(id))?.data, { query: { month: "3" }, params: { year: "2027" } });
});

test.slow("a step can return the rows of postgres.js", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const sql = (await load("postgres")).default((await getServer()).url);
  const queue = cluster.client.queue("orders");
  await using _ = queue.work((job) => job.step("read", () => sql`SELECT 1 AS id, to_timestamp(0) AS at`));
  const result = await queue.result(await queue.push(null)).finally(() => sql.end());
  assert.equal(result, [{ id: 1, at: new Date(0) }]);
});

test.run();
