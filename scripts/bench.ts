// Measures a cluster on this computer, or compares it with another system. The command is scripts/bench/main.ts.
//
// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
