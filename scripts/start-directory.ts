// Starts the directory of cluster.config.json, which tells clients which node leads. The code is here:
//
//   this command    src/tools/cli/directory.ts
//   the directory   src/directory/directory.ts

import "./run.ts";
