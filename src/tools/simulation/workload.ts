/** The interface of a workload: the state machines of a simulated cluster, what its clients do, and how this is checked. */

import type { CallOptions, Client } from "../../client.ts";
import type { AnyActor } from "../../features/actors/definition.ts";
import type { StateMachine } from "../../machine/index.ts";
import type { AnyMachine } from "../../machine/typed/definition.ts";
import type { Timeline } from "./checkers/timeline.ts";
import type { Count } from "./coverage.ts";
import type { Prng } from "./engine/prng.ts";
import type { Process } from "./engine/process.ts";
import type { FixedProfile } from "./faults/profiles.ts";
import type { ReportViolation } from "./invariants.ts";

/** A sequence of operations in a client: the next one starts a moment after the last one has ended. */
export interface Worker {
  /** The client that the worker shares with others. It has a host of its own, or is the client of a node. */
  readonly client: Client;
  /** The name of the client. It is another one after each restart. */
  readonly name: string;
  readonly prng: Prng;
  /** The names of all nodes. */
  readonly nodes: readonly string[];
  /** Resolves after this time by the clock of the client, which may be inaccurate. */
  sleep(ms: number): Promise<void>;
  /** The simulated process of the client. */
  readonly process: Process;
}

/** Additional clients that do something else than `Workload.work`. */
export interface WorkerGroup {
  /** The clients have this name and a number. */
  readonly name: string;
  readonly clients: number;
  readonly workersPerClient: number;
  /**
   * The share by which the clocks of most clients may be slower than that of a node; unlimited by default. Clients with
   * slower clocks lose their locks before they notice.
   */
  readonly maxClockLag?: number;
  /** As `Workload.work`. */
  work(worker: Worker): Promise<void>;
}

/**
 * The state machines and the clients of a simulated cluster. Only `work` is required: replicas that diverge, and the invariants of Raft, are checked
 * for every state machine.
 */
export interface Workload {
  /** State machines that were created with `defineMachine`, as for `join`. */
  readonly machines?: readonly AnyMachine[];
  /** Creates a state machine of bytes in place of the key-value store. Called at each start of each node. */
  machine?(): StateMachine;
  /** Creates the state machine of an older version. Some runs start with it, and upgrade the nodes one by one. */
  oldMachine?(): StateMachine;
  /**
   * Performs an operation, or a few. Called repeatedly by each worker. Errors such as `TIMEOUT` and `UNKNOWN_OUTCOME` are
   * expected while faults occur, and need not be caught. Any other error is a violation.
   */
  work(worker: Worker): Promise<void>;
  readonly groups?: readonly WorkerGroup[];
  /** Returns the virtual actors that a client runs, as the option `actors` of `join` and `connect`. Called at its start. */
  actors?(client: Pick<Worker, "name" | "process">): readonly AnyActor[];
  /** @internal Returns the quota that a node can hold. By default, its memory has no limit. */
  quotaOf?(node: string): number | undefined;
  /** @internal The processes have keys, whatever the seed picks. */
  readonly needsSecrets?: boolean;
  /** The names of the features that this run uses. */
  readonly features?: readonly string[];
  /**
   * Makes one call with these options, and throws its error. Each client does that now and then, and has to succeed soon
   * after a majority is reachable. Without this method, only elections are checked for liveness.
   */
  probe?(client: Client, options: CallOptions): Promise<unknown>;
  /** Returns the clients for which it is risky now to be slow, for example because they hold a lock: faults prefer them. */
  clientsAtRisk?(): readonly string[];
  /** Performs the last operations, after all faults have ended and the cluster has recovered. Any error is a violation. */
  finish?(worker: Worker): Promise<void>;
  /** Returns how long `finish` has waited so far for something that may be slow. That does not count for its time limit. */
  getExcusedMs?(): number;
  /** Checks the answers that were collected, and throws an error if they are wrong. Not called in the `diverging` profile. */
  check?(): void;
}

/** The argument of the function that creates a workload. */
export interface WorkloadContext {
  /** Returns the virtual time since the start of the run. */
  nowMs(): number;
  readonly prng: Prng;
  /** Ends the run with a violation. */
  readonly report: ReportViolation;
  /** Calls `act` later, whatever happens to the processes: for systems outside of the cluster. */
  schedule(delayMs: number, act: () => void): void;
  /** Increments a counter of the coverage. */
  readonly count: Count;
  /** The rate of the fastest clock that a node may have; 1 is accurate. */
  readonly fastestClock: number;
  /** @internal */
  readonly timeline: Pick<Timeline, "find" | "renewedAt">;
  /** @internal Whether the outcomes of the entry have a committed record. */
  isRecorded(index: number): boolean;
  /** @internal Runs `oldMachine` on all members for a time, if `isUpgrade`. While `isPrepared`, it has to start. */
  rollBack(forMs: number, isPrepared: () => boolean): void;
  /** True if the nodes start with `oldMachine`, if there is one. */
  readonly isUpgrade: boolean;
  readonly profile: FixedProfile;
  /** The option `features` of `simulate`; null if the workload picks them. */
  readonly features: readonly string[] | null;
}
