// Runs any command of `conclave` from the sources. src/tools/cli/command-line.ts lists the commands.
//
// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
