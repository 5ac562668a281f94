/** While the process exits, its event loop no longer runs. So the program's thread blocks until its node has left. */

import { MAX_STOP_MS } from "../../platform/runtime/signals.ts";
import type { Bridge } from "../../platform/runtime/thread/bridge.ts";
import { LeaveResult, type ThreadFunctions } from "./protocol.ts";

/** See `EmbeddedNode.leaveAtExit`. */
export function leaveAtExit(bridge: Bridge<ThreadFunctions>): boolean {
  const result = new Int32Array(new SharedArrayBuffer(4));
  bridge.tell("leaveAndNotify", result);
  Atomics.wait(result, 0, LeaveResult.pending, MAX_STOP_MS);
  return Atomics.load(result, 0) === LeaveResult.left;
}
