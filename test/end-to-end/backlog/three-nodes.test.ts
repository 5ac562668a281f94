/** A backlog of jobs on three nodes, with real processes. `BACKLOG_JOBS=300000` makes it 900 MB. */

// @slow @long

import { suite } from "../../support/suite.ts";
import { Nodes } from "./deployments.ts";
import { addBacklogTests } from "./suite.ts";

const test = suite("end-to-end: backlog on three nodes");

addBacklogTests(test, () => Nodes.start(3));

test.run();
