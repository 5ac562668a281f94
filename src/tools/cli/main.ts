#!/usr/bin/env node
/** The `conclave` command of the installed package. */

import { runCommandLine } from "./command-line.ts";

await runCommandLine(process.argv.slice(2));
