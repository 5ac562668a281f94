/** A backlog of jobs on PostgreSQL, with real processes. `BACKLOG_JOBS=300000` makes it 900 MB. */

// @full-tier @node-only

import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";
import { SharedNode } from "./deployments.ts";
import { addBacklogTests } from "./suite.ts";

const test = suite("end-to-end: backlog on PostgreSQL");
const getPostgres = sharedPostgres(test);

addBacklogTests(test, async () => SharedNode.start(await getPostgres()));

test.run();
