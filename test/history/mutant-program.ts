/** Runs a program of this folder with a mutant. The arguments are the mutant as JSON, and the name of the program. */

import { installMutant } from "../simulator/mutants/install.ts";

installMutant(JSON.parse(process.argv[2] ?? ""));
await import(`./${process.argv[3]}`);
