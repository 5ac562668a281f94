// Connects to a running cluster. Opens a REPL, or runs one command, or the commands of a pipe. The code is here:
//
//   this command    src/tools/cli/client.ts
//   the client      src/client, where leader-search.ts finds the leader
//   the REPL        src/tools/cli/repl

import "./run.ts";
