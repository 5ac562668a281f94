/** The service states of a node, and their transitions. `node-state.ts` owns the state, and says what each allows. */

/**
 * - `replaying`: the node applies the log after a start or a snapshot, and has not caught up with a leader yet.
 * - `serving`: the node has caught up.
 * - `stuck`: its snapshots fail, and payloads pile up in its memory, so that it might soon stop applying entries.
 * - `restoring`: the node loads a snapshot of the leader, because its log was too far behind.
 * - `stopping`: the node is about to stop. It completes the commands that it has accepted.
 * - `stopped`: the node was closed, or has failed.
 */
export type ServiceState = "replaying" | "serving" | "stuck" | "restoring" | "stopping" | "stopped";

export type ServiceEvent =
  | "caught-up"
  | "snapshots-fail"
  | "snapshots-work"
  | "restore-started"
  | "restored"
  | "close"
  | "stop";

/** Returns the state after an event. */
export function nextServiceState(state: ServiceState, event: ServiceEvent): ServiceState {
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
