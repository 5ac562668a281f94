// Runs clusters in virtual time, with random faults. test/simulator/README.md explains the simulator.

import "./run.ts";
