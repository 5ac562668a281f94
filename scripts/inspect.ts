// Shows and checks the files of a node, or a backup. The command is src/tools/cli/inspect.ts, and the formats of the
// files are in src/storage.

import "./run.ts";
