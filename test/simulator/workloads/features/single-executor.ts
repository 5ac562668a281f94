/** Runs actors in only one process. With several such processes, moving the actors would take most events of a run. */

import { Actors } from "../../../../src/features/actors/client.ts";
import type { AnyActor } from "../../../../src/features/actors/definition.ts";
import { actors } from "../../../../src/features/actors/machine/machine.ts";
import type { Worker } from "../../workload.ts";

/** Returns a function that lets the process of a worker run the actors, unless a living process already runs them. */
export function createSingleExecutor(definition: AnyActor): (worker: Worker) => void {
  let executor: Worker["process"] | null = null;
  return ({ client, process }) => {
    if (executor?.isAlive === true) return;
    executor = process;
    const { messenger, leases } = client;
    const own = { definitions: [definition], zone: null, machine: () => client.machine(actors) };
    new Actors({ ...own, environment: process.environment, messenger, leases });
  };
}
