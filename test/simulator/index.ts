/**
 * A deterministic simulator: runs a whole cluster in one process and in virtual time, injects faults that a seed
 * determines, and checks invariants after every event. It can run your own state machine.
 *
 * @example
 * ```ts
 * import { simulate } from "conclave/simulation";
 *
 * const { violation } = await simulate({ seed: 42, events: 500 });
 * console.log(violation); // null
 * ```
 */

export type { Coverage } from "./coverage.ts";
export { Prng } from "./engine/prng.ts";
export { FAULTS, type FaultKind, PROFILES, type Profile } from "./faults/profiles.ts";
export { INVARIANTS, type Invariant } from "./invariants.ts";
export { type ShrinkOptions, type ShrinkResult, shrink } from "./shrink.ts";
export { simulate } from "./simulate.ts";
export type { SimulationOptions, SimulationResult, TraceLine, Violation } from "./types.ts";
export type { Worker, Workload, WorkloadContext } from "./workload.ts";
export { keyValueWorkload } from "./workloads/key-value/workload.ts";
