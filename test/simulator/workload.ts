/**
 * The interface of a workload: the state machines of a simulated cluster, what its clients do, and how this is checked.
 */

import type { Limits } from "../../src/base/limits.ts";
import type { CallOptions, Client } from "../../src/client.ts";
import type { RawMachine } from "../../src/machine/index.ts";
import type { Timeline } from "./checkers/timeline.ts";
import type { Entrance } from "./cluster/entrances.ts";
import type { Count } from "./coverage.ts";
import type { SimulatedNetwork } from "./engine/network.ts";
import type { Prng } from "./engine/prng.ts";
import type { Process } from "./engine/process.ts";
import type { FaultKind, FixedProfile } from "./faults/profiles.ts";
import type { ReportViolation } from "./invariants.ts";

/** A loop that calls `Workload.work` with a client. Each call starts a moment after the previous call has ended. */
export interface Worker {
  /**
   * The client, which several workers share. It runs on a simulated computer of its own, or is the `node.client` of a
   * node.
   */
  readonly client: Client;
  /** The name of the client. A client gets a new name after each restart. */
  readonly name: string;
  readonly prng: Prng;
  /** The names of all nodes at the time when the worker was created. */
  readonly nodes: readonly string[];
  /** Resolves after this time by the clock of the client, which can be inaccurate. */
  sleep(ms: number): Promise<void>;
  /** The simulated process of the client. */
  readonly process: Process;
  /** The only way of the client into the cluster. Missing if the client can dial all nodes. */
  readonly entrance?: Entrance | undefined;
}

/** Additional clients, whose workers run their own `work` instead of `Workload.work`. */
export interface WorkerGroup {
  /** The clients are named with this text and a number, such as `user1`. */
  readonly name: string;
  readonly clients: number;
  readonly workersPerClient: number;
  /**
   * The maximum fraction by which a client's clock runs slower than a node's clock, such as 0.1 for 10 %. A quarter of
   * the clients ignore the limit on purpose, and might lose their locks before they notice. By default, there is no
   * limit.
   */
  readonly maxClockLag?: number;
  /** Performs an operation, like `Workload.work`. */
  work(worker: Worker): Promise<void>;
}

/**
 * The state machine and the clients of a simulated cluster. For every state machine, the simulator checks the
 * invariants of Raft, and that the nodes do not diverge.
 */
export interface Workload {
  /** Creates the state machine of a node. Called at each start of each node. */
  machine(): RawMachine;
  /** Creates the state machine of an older version. Some runs start with it, and upgrade the nodes one by one. */
  oldMachine?(): RawMachine;
  /**
   * Performs an operation, or a few. Called repeatedly by each worker. Errors such as `TIMEOUT` and `UNKNOWN_OUTCOME`
   * are expected while faults occur, and need not be caught. Any other error is a violation.
   */
  work(worker: Worker): Promise<void>;
  readonly groups?: readonly WorkerGroup[];
  /** Returns the quota that a node can hold. By default, its memory has no limit. */
  quotaOf?(node: string): number | undefined;
  /** Returns the size that the disk of a node reports. By default, the node does not know it. */
  diskBytesOf?(node: string): number | undefined;
  /** The kinds of faults that occur in addition to those that the seed picks. */
  readonly faultKinds?: readonly FaultKind[] | undefined;
  /** If true, the profile `faulty` has a single node, unless the options of the run choose the nodes or the faults. */
  readonly prefersLoneNode?: boolean | undefined;
  /** If true, the nodes have the slow timing of long runs, so that the events of a run last for minutes. */
  readonly prefersSlowTiming?: boolean | undefined;
  /** Replaces `Scheduler.microtaskTurns`, if long promise chains have to end before the next event. */
  readonly microtaskTurns?: number | undefined;
  /** Replaces some limits of the nodes. */
  readonly limits?: Partial<Limits> | undefined;
  /** True if the processes need secrets, whatever the seed picks. */
  readonly needsSecrets?: boolean;
  /** The names of the features that this run uses. */
  readonly features?: readonly string[];
  /**
   * Makes any one call with these options, and throws if the call fails. Each client calls `probe` now and then, and
   * the call has to succeed soon after a majority is reachable. Without this method, the simulator checks only that
   * elections end.
   */
  probe?(client: Client, options: CallOptions): Promise<unknown>;
  /** Returns the names of the clients that faults should prefer now, for example because these clients hold a lock. */
  clientsAtRisk?(): readonly string[];
  /**
   * Performs the final operations, after all faults have ended and the cluster has recovered. Any error is a violation.
   */
  finish?(worker: Worker): Promise<void>;
  /**
   * Returns how long `finish` has waited so far for something that is allowed to be slow. The time limit of `finish`
   * grows by this time.
   */
  getExcusedMs?(): number;
  /**
   * Checks the responses that were collected, and throws an error if they are wrong. Not called in the `diverging`
   * profile.
   */
  check?(): void;
}

/** The argument of the function that creates a workload. */
export interface WorkloadContext {
  /** Returns the virtual time since the start of the run. */
  nowMs(): number;
  readonly prng: Prng;
  /** Ends the run with a violation. */
  readonly report: ReportViolation;
  /** Calls `act` after a delay, even if processes crash. Use it to simulate systems outside of the cluster. */
  schedule(delayMs: number, act: () => void): void;
  /** Starts a process without a secret, on a host that no fault of the profile affects. */
  startProcess(name: string, prng: Prng): Process;
  readonly network: SimulatedNetwork;
  /** See `PayloadChecker.checkDamaged`. */
  checkDamaged(name: string, contents: readonly Uint8Array[], isLost: boolean): void;
  /** See `PayloadChecker.zeroQuotaRejections`. */
  getZeroQuotaRejections(): number;
  /** Increments a counter of the coverage. */
  readonly count: Count;
  /** The rate of the fastest clock that a node can have; 1 is accurate. */
  readonly fastestClock: number;
  readonly timeline: Pick<Timeline, "find" | "renewedAt" | "onEntry">;
  /** True if this run has a rolling upgrade: the nodes start with `oldMachine`, if the workload has one. */
  readonly isUpgrade: boolean;
  /** Returns true while all faults so far were orderly: shutdowns, and transfers of leadership. */
  isOrderly(): boolean;
  readonly profile: FixedProfile;
  /** The option `features` of `simulate`; null if the workload picks them. */
  readonly features: readonly string[] | null;
}
