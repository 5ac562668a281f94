// Runs clusters in virtual time, with random faults. test/simulator/README.md explains the simulator.
//
// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
