/** Turns the snapshots of a state machine into generators. */

import type { ReplicaMachine } from "../../src/machine/index.ts";
import { overrideMachine } from "../simulator/checkers/observed-machine.ts";

/** Returns the machine with snapshots that are generators: they run only when their first piece is read. */
export function withGenerators(machine: ReplicaMachine): ReplicaMachine {
  return overrideMachine(machine, {
    *snapshot() {
      yield* machine.snapshot();
    },
  });
}
