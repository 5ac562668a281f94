/**
 * Golden tests: scripts with the expected behaviour of the core. See golden/README.md.
 *
 *     node test/raft/golden.test.ts                     compares
 *     GOLDEN=write node test/raft/golden.test.ts        writes the actual output into the scripts; review the diff
 *     SCRIPT=figure-8 node test/raft/golden.test.ts     only scripts whose name contains this
 */

// @node-only

import * as path from "node:path";
import { suite } from "../support/suite.ts";
import { play } from "./golden/play.ts";
import { addGoldenTests } from "./golden/runner.ts";

const test = suite("raft: golden");

addGoldenTests(test, path.join(import.meta.dirname, "golden"), play);

test.run();
