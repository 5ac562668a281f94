/** Runs the test of the stored history with a mutant, which its argument contains as JSON. */

import { installMutant } from "../simulator/mutants/install.ts";

installMutant(JSON.parse(process.argv[2] ?? ""));
await import("./history.test.ts");
