/** The shared suite with a real PostgreSQL. */

// @slow @long

import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";
import { addPostgresTests } from "./shared.ts";

const test = suite("backends: PostgreSQL");
const getServer = sharedPostgres(test);

addPostgresTests(test, async () => (await getServer()).url);

test.run();
