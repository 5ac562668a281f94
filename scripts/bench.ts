// Measures a cluster on this computer, or compares it with another system. The command is scripts/bench/main.ts.

import "./run.ts";
