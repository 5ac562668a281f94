/** The states of a node's replica, and their transitions. `node-state.ts` owns the state, and says what each allows. */

/**
 * - `replaying`: the replica applies the log after a start or a snapshot, and has not caught up with a leader yet.
 * - `serving`: the replica has caught up.
 * - `stuck`: its snapshots fail, and payloads pile up in its memory, so that it might soon stop applying entries.
 * - `restoring`: the replica loads a snapshot of the leader, because the node's log was too far behind.
 * - `stopping`: the node is about to stop. It completes the commands that it has accepted.
 * - `stopped`: the node was closed, or has failed.
 */
export type ReplicaState = "replaying" | "serving" | "stuck" | "restoring" | "stopping" | "stopped";

export type ReplicaEvent =
  | "caught-up"
  | "snapshots-fail"
  | "snapshots-work"
  | "restore-started"
  | "restored"
  | "close"
  | "stop";

/** Returns the state after an event. */
export function nextReplicaState(state: ReplicaState, event: ReplicaEvent): ReplicaState {
  const isRunning = state === "replaying" || state === "serving" || state === "stuck";
  switch (event) {
    case "caught-up":
      return state === "replaying" ? "serving" : state;
    case "snapshots-fail":
      return isRunning ? "stuck" : state;
    case "snapshots-work":
      return state === "stuck" ? "replaying" : state;
    case "restore-started":
      return isRunning ? "restoring" : state;
    case "restored":
      return state === "restoring" ? "replaying" : state;
    case "close":
      return isRunning ? "stopping" : state;
    case "stop":
      return "stopped";
  }
}
