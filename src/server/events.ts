/** The events that a node emits. `src/tools/cli/console/events.ts` has a level and a text for each. */

import type { MachineVersion } from "../machine/index.ts";
import type { RaftEvent } from "../raft/index.ts";
import type { ActorEvent } from "../transport/mailbox/index.ts";

export type MembershipEvent =
  /** First start: the node does not vote until these members have registered it. */
  | { readonly type: "first-start"; readonly waitsFor: readonly string[] }
  /** First start of a bootstrapped node: it does not lead until a majority of these nodes, itself included, belongs to its cluster. */
  | { readonly type: "bootstrapped"; readonly nodes: readonly string[] }
  /** All other members have registered this node, or a majority has joined the bootstrapped one, so that it may vote. */
  | { readonly type: "admitted" }
  /** The members know other data under this node's name. It has lost its data, and joins again as a new node. */
  | { readonly type: "unrecognized"; readonly by: string }
  /** The option `restore` has no effect, because the node belongs to a cluster, or joins one that exists. */
  | { readonly type: "restore-skipped"; readonly file: string; readonly reason: string }
  | { readonly type: "joining"; readonly through: string }
  | { readonly type: "join-rejected"; readonly by: string; readonly reason: string }
  /** The node has had no leader for some seconds. `reason` says what it waits for, and the remedy. */
  | { readonly type: "no-leader"; readonly reason: string }
  /** A replica of another cluster answers under the name in `discover`. The two clusters share nothing. */
  | { readonly type: "second-cluster"; readonly id: string; readonly url: string }
  /** This replica stops with its vote: it has reached no leader, or its process exits and its node has no thread. */
  | { readonly type: "vote-kept" }
  /** The node was removed from the cluster, and stops. */
  | { readonly type: "removed" };

/** A client has asked for something that only administrators may do. */
export interface AdminEvent {
  readonly type: "admin-request";
  /** `change`: of the members. `take-snapshot`: for a backup. */
  readonly request:
    | "change"
    | "transfer"
    | "adopt-state"
    | "revoke-secret"
    | "pin-machine"
    | "take-snapshot"
    | "start-cluster";
  readonly peer: string;
  /** The subject or id of the secret. */
  readonly caller: string;
  readonly remoteAddress: string | null;
}

export type RegistrationEvent =
  | { readonly type: "registered"; readonly directory: string }
  | { readonly type: "rejected-by-directory"; readonly directory: string; readonly reason: string };

export type SnapshotEvent =
  | { readonly type: "snapshot-taken"; readonly index: number; readonly bytes: number; readonly tookMs: number }
  /** Tried again later. Until then the log keeps growing. */
  | { readonly type: "snapshot-failed"; readonly reason: string }
  | { readonly type: "compacted"; readonly through: number; readonly logBytes: number }
  | { readonly type: "fetching-snapshot"; readonly from: string; readonly index: number; readonly resumedAt: number }
  | { readonly type: "snapshot-interrupted"; readonly from: string; readonly index: number; readonly reason: string }
  /** A snapshot on this node's disk, or a part that it has received, is damaged. */
  | { readonly type: "snapshot-damaged"; readonly index: number; readonly reason: string };

/** See the folder `divergence`. */
export type StateEvent =
  | { readonly type: "states-agree"; readonly index: number; readonly nodes: readonly string[] }
  /** No majority has the same state. An operator has to decide which one is right. */
  | { readonly type: "states-differ"; readonly index: number; readonly groups: readonly (readonly string[])[] }
  | { readonly type: "comparison-failed"; readonly index: number; readonly reason: string }
  /** `others`: the nodes that agree on another state; empty if the difference was found before the last start. */
  | { readonly type: "diverged"; readonly index: number; readonly others: readonly string[] }
  /** Commands of a machine had other outcomes on this node than on the leader. The node copies the state of the leader. */
  | {
      readonly type: "outcomes-differ";
      readonly machine: string;
      readonly commands: readonly string[];
      readonly index: number;
    }
  /** An operator has decided that the cluster continues with the state of the node `from`. All other nodes copy it. */
  | { readonly type: "state-adopted"; readonly index: number; readonly from: string }
  /** The repair is retried. */
  | { readonly type: "repair-delayed"; readonly reason: string }
  | { readonly type: "state-replaced"; readonly index: number; readonly from: string }
  | { readonly type: "repaired"; readonly index: number };

export type MachineEvent =
  /** All members read this protocol version. From now on, older releases cannot read the data. */
  | { readonly type: "protocol-activated"; readonly version: number }
  | { readonly type: "machine-failed"; readonly index: number; readonly error: string }
  /** The only member of a cluster has run a command twice, as it does now and then, and got two outcomes. */
  | {
      readonly type: "command-not-deterministic";
      readonly machine: string;
      readonly command: string;
      readonly index: number;
    }
  /**
   * The log does not say that this command was completed before the node started. It runs as soon as the listener returns,
   * so log this synchronously: the command may never end. `id` is its name in the option `skipCommands`.
   */
  | {
      readonly type: "command-resumed";
      readonly machine: string;
      readonly command: string;
      readonly index: number;
      readonly id: string;
    }
  /** An operator has pinned a machine at this version. With 0 it was removed, and with null it was unpinned. */
  | { readonly type: "machine-pinned"; readonly name: string; readonly version: number | null }
  /** A version of a machine is not activated, because its initial state or `upgrade` throws. */
  | ({ readonly type: "activation-failed"; readonly reason: string } & MachineVersion);

/** See `quota-keeper.ts`. Sizes are in bytes. */
export type QuotaEvent =
  | { readonly type: "quota-changed"; readonly quotaBytes: number }
  /** Writes that make the state grow may be rejected soon. Delete data, or give every node more memory. */
  | { readonly type: "quota-nearly-used"; readonly stateBytes: number; readonly quotaBytes: number }
  /** A command was rejected. Not repeated before `quota-has-room`. `name` is that of a queue, for example, or "". */
  | { readonly type: "quota-exceeded"; readonly machine: string; readonly name: string }
  | { readonly type: "quota-has-room"; readonly stateBytes: number; readonly quotaBytes: number };

export type NodeProcessEvent =
  | {
      readonly type: "recovered";
      readonly term: number;
      readonly lastIndex: number;
      readonly commitIndex: number;
      readonly snapshotIndex: number;
      readonly tornBytes: number;
    }
  /** Nothing is written until there is space again. Acknowledged writes are safe. */
  | { readonly type: "disk-full" }
  | { readonly type: "disk-has-space" }
  /** The process has no free file descriptor. Writes that need a new file wait until `can-open-files`. */
  | { readonly type: "too-many-open-files" }
  | { readonly type: "can-open-files" }
  /** The event loop was blocked `count` times since the last event, for at most `lagMs`. */
  | { readonly type: "stalled"; readonly lagMs: number; readonly count: number }
  | { readonly type: "invalid-message"; readonly from: string; readonly reason: string }
  | { readonly type: "sessions-expired"; readonly count: number };

/** A new cluster was forced from the data of this node. */
export interface NewClusterEvent {
  readonly type: "new-cluster-forced";
  /** The id of the new cluster. */
  readonly clusterId: string;
  /** The other members of the old cluster. */
  readonly others: readonly string[];
  /** The end of this node's log, and the last entry that was known to be committed. */
  readonly lastTerm: number;
  readonly lastIndex: number;
  readonly commitIndex: number;
  /** The index at which this node's state differed from the majority's, if it was never repaired. */
  readonly divergedAt: number | null;
  /** The start of the new cluster's log. */
  readonly term: number;
  readonly index: number;
}

/** This node has started a new cluster from a backup. */
export interface RestoredEvent {
  readonly type: "backup-restored";
  readonly file: string;
  /** When the backup was saved, in the format of ISO 8601. */
  readonly savedAt: string;
  /** The last log entry that the backup includes. */
  readonly lastIndex: number;
  /** The id of the new cluster, and the start of its log. */
  readonly clusterId: string;
  readonly term: number;
  readonly index: number;
}

/** An event of a node, for logs and monitoring. */
export type NodeEvent =
  | RaftEvent
  | MembershipEvent
  | AdminEvent
  | RegistrationEvent
  | SnapshotEvent
  | StateEvent
  | MachineEvent
  | QuotaEvent
  | NodeProcessEvent
  | NewClusterEvent
  | RestoredEvent
  | ActorEvent;
