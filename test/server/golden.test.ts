/** Golden tests: scripts with the expected behaviour of whole nodes. See golden/README.md. */

// @slow @long

import * as path from "node:path";
import { addGoldenTests } from "../raft/golden/runner.ts";
import { suite } from "../support/suite.ts";
import { play } from "./golden/play.ts";

const test = suite("node: golden");

addGoldenTests(test.virtual, path.join(import.meta.dirname, "golden"), play);

test.run();
