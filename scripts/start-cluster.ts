// Starts the cluster of cluster.config.json on this computer: four nodes and a directory, each in a process of its own.
// Then it opens a REPL, or runs the commands of a pipe. The code is here:
//
//   this command    src/tools/cli/start.ts, which starts the processes
//   Raft            src/raft, whose index.ts maps the files to the sections of the paper
//   a node          src/server/node.ts, which gives Raft its disk, its network and its state machine
//   the directory   src/directory/directory.ts, which tells clients which node leads
//   the client      src/client, where leader-search.ts finds the leader
//   the mailboxes   src/transport/actor-system, through which all of them send messages
//   the WebSockets  src/os/network. src/transport/link has the protocol that runs over them
//   the disk        src/os/disk. src/storage has the log and the snapshots that are written to it
//   the REPL        src/tools/cli/repl, with `kill`, `pause` and `isolate` in src/tools/cli/demo/commands.ts

import "./run.ts";
