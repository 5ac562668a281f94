/**
 * Blocks the program's thread until its node has left the cluster, because the event loop no longer runs during an
 * exit.
 */

import type { Bridge } from "../../base/async/thread-bridge.ts";
import { MAX_STOP_MS } from "../../os/process/signals.ts";
import { LeaveResult, type ThreadFunctions } from "./protocol.ts";

/** See `EmbeddedNode.leaveAtExit`. */
export function leaveAtExit(bridge: Bridge<ThreadFunctions>): boolean {
  const result = new Int32Array(new SharedArrayBuffer(4));
  bridge.tell("leaveAndNotify", result);
  Atomics.wait(result, 0, LeaveResult.pending, MAX_STOP_MS);
  return Atomics.load(result, 0) === LeaveResult.left;
}
