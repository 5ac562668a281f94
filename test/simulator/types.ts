/** The options and the result of a run. */

import type { Raft } from "../../src/raft/index.ts";
import type { Recorder } from "../../src/server/monitoring/recorder.ts";
import type { ClusterEvent } from "./cluster/cluster.ts";
import type { Coverage } from "./coverage.ts";
import type { EventKind } from "./engine/scheduler.ts";
import type { FaultKind, Profile } from "./faults/profiles.ts";
import type { Invariant } from "./invariants.ts";
import type { Workload, WorkloadContext } from "./workload.ts";

/** The options of `simulate`. */
export interface SimulationOptions {
  /** An integer of 32 bits that determines the whole run. */
  readonly seed: number;
  /**
   * The number of nodes at the start, at least 3; default 3 or 5, depending on the seed (or 1, in the profile
   * `replicas`).
   */
  readonly nodes?: number;
  /** The selection of faults; default `adversarial`. */
  readonly profile?: Profile;
  /**
   * The number of events during which faults occur. Then the cluster has to recover. Default 10,000. Events in idle
   * periods, in which clients make no calls, do not count. The profile `replicas` runs for twice this number.
   */
  readonly events?: number;
  /**
   * Creates the workload: the state machine and its clients. By default, clients use the key-value store, locks, queues
   * and other features.
   */
  readonly workload?: (context: WorkloadContext) => Workload;
  /** The features that the default workload uses, such as `locks`; by default the seed picks a few. */
  readonly features?: readonly string[];
  /** The kinds of faults that occur, such as `crash`. By default, the seed picks a few of the profile's kinds. */
  readonly faultKinds?: readonly FaultKind[];
  /** Whether some clients reach the cluster only through relays; by default the seed decides. */
  readonly relays?: boolean;
  /** The faults of a run are numbered. If this is set, only the faults with these numbers occur. `shrink` uses it. */
  readonly faults?: readonly number[];
  /** Called for each line of the trace: each event of the scheduler, each log event of a node, and each fault. */
  readonly onTrace?: (line: TraceLine) => void;
  /**
   * Called every few thousand events. The run waits for the promise, which gives the real event loop time for signals
   * and timers. If the promise rejects, `simulate` rejects with that error.
   */
  readonly onProgress?: (progress: { readonly events: number; readonly virtualMs: number }) => Promise<void>;
  /** Receives the recorder and the core of every node process, for the live page. */
  readonly onNodeStart?: (recorder: Recorder, raft: Raft) => void;
}

/**
 * A line of the trace. Its type determines the other fields:
 *
 * - `event`: an event of the scheduler, such as the arrival of a message.
 * - `log`: an event that a node or the directory service has reported, as in its log.
 * - `fault`: a fault, with its number.
 */
export type TraceLine = {
  /** The virtual time since the start of the run. */
  readonly atMs: number;
  /** The name of the process. Empty if the line concerns no process. */
  readonly process: string;
} & (
  | { readonly type: "event"; readonly kind: EventKind }
  | { readonly type: "log"; readonly event: ClusterEvent }
  | { readonly type: "fault"; readonly number: number; readonly kind: FaultKind; readonly detail: string }
);

/** An invariant that was violated. */
export interface Violation {
  readonly invariant: Invariant;
  readonly detail: string;
  readonly atMs: number;
  /** The number of events of the run before the violation. */
  readonly event: number;
}

/** The result of `simulate`. */
export interface SimulationResult {
  readonly seed: number;
  /** The first invariant that was violated; null if none was. */
  readonly violation: Violation | null;
  readonly events: number;
  readonly virtualMs: number;
  /** The features that the workload has used; empty if it names none. */
  readonly features: readonly string[];
  /** The kinds from which the faults were picked. */
  readonly faultKinds: readonly FaultKind[];
  /** The numbers of the faults that have occurred. */
  readonly faults: readonly number[];
  readonly faultCounts: Readonly<Partial<Record<FaultKind, number>>>;
  readonly coverage: Coverage;
  /** The final lines of the trace, without those of the type `event`. */
  readonly recentTrace: readonly TraceLine[];
}
