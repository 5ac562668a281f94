/** Ends a process whose node has failed, unless the program handles that failure. */

import { ConclaveError } from "../platform/errors.ts";
import type { Clock } from "../platform/runtime/environment.ts";

const REMEDY = "To handle this error yourself, await `node.stopped`.";

/**
 * Throws the failure of a node as an uncaught exception, as Node does with an `error` event that has no listener.
 * Otherwise the process would look healthy to its platform, and never be started again. The check waits for a turn of
 * the event loop, so that a program can first read `stopped` of a node that `join` has just returned.
 *
 * @param isHandled returns true if the program has read `stopped`, or closes the node
 */
export function throwIfUnhandled(
  clock: Clock,
  { code, message, details }: ConclaveError,
  isHandled: () => boolean,
): void {
  clock.defer(() => {
    if (!isHandled()) throw new ConclaveError(code, `The node has stopped: ${message}\n${REMEDY}`, { details });
  });
}
