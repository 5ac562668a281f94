/** The shared suite with embedded nodes. */

// @heavy @every-runtime @long

import { suite } from "../support/suite.ts";
import { addEmbeddedTests } from "./embedded.ts";
import { OWN_FEATURES } from "./own-features.ts";

const test = suite("backends: embedded nodes");

addEmbeddedTests(test, OWN_FEATURES);

test.run();
