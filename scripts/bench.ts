// Measures a cluster on this computer. The command is scripts/bench/command.ts.
//
// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
