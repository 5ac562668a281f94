// Starts one node of cluster.config.json, as in `node scripts/start-node.ts --id n1`. The code is here:
//
//   this command    src/tools/cli/node.ts
//   Raft            src/raft, whose index.ts maps the files to the sections of the paper
//   the node        src/server/node.ts, which gives Raft its disk, its network and its state machine

import "./run.ts";
