/** A backlog of jobs on one host, with real processes. `BACKLOG_JOBS=300000` makes it 900 MB. */

// @full-tier

import { suite } from "../../support/suite.ts";
import { SharedNode } from "./deployments.ts";
import { addBacklogTests } from "./suite.ts";

const test = suite("end-to-end: backlog on one host");

addBacklogTests(test, () => SharedNode.start());

test.run();
