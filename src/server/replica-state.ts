/** The states of a node's replica, and their transitions. `node-state.ts` owns the state, and says what each allows. */

export type ReplicaState =
  /** The replica applies the log after a start or a snapshot, and has not caught up with a leader yet. */
  | { readonly name: "replaying" }
  /** The replica has caught up, and its outcomes equal those that the log records. */
  | { readonly name: "serving" }
  /** The replica loads a snapshot of the leader, because the node's log was too far behind. */
  | { readonly name: "restoring" }
  /** The state became wrong at the entry at `index`. The replica waits for a copy of the leader's state. */
  | { readonly name: "diverged"; readonly index: number }
  /**
   * The replica had diverged, and an operator has chosen its state for the whole cluster. See `divergence/adoption.ts`.
   */
  | { readonly name: "adopting"; readonly index: number }
  /** The node is about to stop. It completes the commands that it has accepted. */
  | { readonly name: "stopping" }
  | { readonly name: "stopped" };

export type ReplicaEvent =
  | { readonly type: "caught-up" }
  | { readonly type: "restore-started" }
  | { readonly type: "restored" }
  /** The state differs from that of the cluster at the entry `index`. */
  | { readonly type: "differs"; readonly index: number }
  | { readonly type: "adoption-started" }
  | { readonly type: "adoption-failed" }
  /** The disk has a snapshot with the right state, and no longer marks the node as diverged. */
  | { readonly type: "repaired" }
  | { readonly type: "close" }
  | { readonly type: "stop" };

/**
 * Returns the state at the start of a node.
 * @param divergedAt the index at which the disk records a divergence; null if it records none
 */
export const initialReplicaState = (divergedAt: number | null): ReplicaState =>
  divergedAt === null ? { name: "replaying" } : { name: "diverged", index: divergedAt };

/** Returns the state after an event: the same object if the event changes nothing. */
export function nextReplicaState(state: ReplicaState, event: ReplicaEvent): ReplicaState {
  const { name } = state;
  if (name === "stopped") return state;
  switch (event.type) {
    case "caught-up":
      return name === "replaying" ? { name: "serving" } : state;
    case "restore-started":
      return name === "replaying" || name === "serving" ? { name: "restoring" } : state;
    case "restored":
      return name === "restoring" ? { name: "replaying" } : state;
    case "differs":
      if (name === "adopting" || (name === "diverged" && state.index >= event.index)) return state;
      return { name: "diverged", index: event.index };
    case "adoption-started":
      return name === "diverged" ? { name: "adopting", index: state.index } : state;
    case "adoption-failed":
      return name === "adopting" ? { name: "diverged", index: state.index } : state;
    case "repaired":
      return name === "diverged" || name === "adopting" ? { name: "replaying" } : state;
    case "close":
      return name === "replaying" || name === "serving" ? { name: "stopping" } : state;
    case "stop":
      return { name: "stopped" };
  }
}
