// Connects to a running cluster. Opens a prompt, or runs one command, or the commands of a pipe. The code is here:
//
//   this command    src/tools/cli/client.ts
//   the client      src/client, where leader-search.ts finds the leader
//   the prompt      src/tools/cli/console
//
// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
