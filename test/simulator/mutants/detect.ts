/**
 * Simulates seeds with a mutant until an invariant is violated. Runs in a process of its own, which `run.ts` starts, and
 * prints one line of JSON for each first seed.
 */

import type { Profile } from "../faults/profiles.ts";
import type { Violation } from "../types.ts";
import { installMutant } from "./install.ts";
import { MUTANTS } from "./mutants.ts";

export interface Task {
  /** The name of a mutant, or null for the real code. */
  readonly mutant: string | null;
  readonly profile: Profile;
  /** Each of them starts a new search. */
  readonly firstSeeds: readonly number[];
  /** The maximum number of seeds in a search. */
  readonly maxSeeds: number;
  readonly events: number;
}

/** The result of a search. */
export interface Detection {
  /** The number of seeds, including the one that violated an invariant. */
  readonly seeds: number;
  /** Null if no seed violated an invariant. */
  readonly violation: (Pick<Violation, "invariant" | "detail"> & { readonly seed: number }) | null;
  readonly ms: number;
}

async function detect({ mutant: name, profile, firstSeeds, maxSeeds, events }: Task): Promise<void> {
  const mutant = MUTANTS.find((one) => one.name === name);
  if (mutant !== undefined) installMutant(mutant);
  else if (name !== null) throw new RangeError(`there is no mutant ${name}`);
  // Imported only now, so that it contains the mutant.
  const { simulateWithRejections } = await import("../command/unhandled-rejections.ts");
  const { features, faultKinds, relays } =
    mutant === undefined ? {} : { features: ["key-value"], relays: false, ...mutant };
  const options = {
    ...(features && { features }),
    ...(faultKinds && { faultKinds }),
    ...(relays !== undefined && { relays }),
  };
  for (const firstSeed of firstSeeds) {
    const startMs = performance.now();
    let violation: Detection["violation"] = null;
    let seeds = 0;
    while (seeds < maxSeeds && violation === null) {
      const seed = firstSeed + seeds++;
      const result = await simulateWithRejections({ seed, profile, events, ...options });
      if (result.violation === null) continue;
      const { invariant, detail } = result.violation;
      // A mutant may also break something else, which does not show that its own rule is checked.
      if (mutant?.caughtBy?.includes(invariant) ?? true) violation = { seed, invariant, detail };
    }
    const detection: Detection = { seeds, violation, ms: performance.now() - startMs };
    console.log(JSON.stringify(detection));
  }
}

const [task] = process.argv.slice(2);
if (task === undefined) throw new Error("detect.ts needs a task as JSON");
await detect(JSON.parse(task));
