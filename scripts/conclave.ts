// Runs any command of `conclave` from the sources. src/tools/cli/command-line.ts lists the commands.

import "./run.ts";
