/** The adapters of the shared suite with embedded nodes. */

// @every-runtime @other-packages

import { suite } from "../support/suite.ts";
import { addEmbeddedTests } from "./embedded.ts";
import { ADAPTERS } from "./suite.ts";

const test = suite("backends: adapters with embedded nodes");

addEmbeddedTests(test, ADAPTERS);

test.run();
