/** From the start of its node, a replica gives its vote away before its process ends, or reports `vote-kept`. */

import { realEnvironment } from "../platform/runtime/real-environment.ts";
import { onProcessStop } from "../platform/runtime/signals.ts";
import { harmless } from "../transport/mailbox/index.ts";
import type { EmbeddedNode } from "./node-interface.ts";
import type { JoinHooks, JoinOptions } from "./options.ts";
import { warnOfFailures } from "./warnings.ts";

interface StopListeners {
  /** Whether a signal is about to end the process. */
  isEnding(): boolean;
  remove(): void;
}

/** Returns null for a node that is not a replica, or whose network is simulated. */
export function leaveAtStop(
  starting: Promise<EmbeddedNode>,
  close: () => Promise<void>,
  { environment = realEnvironment, onEvent = warnOfFailures }: JoinOptions,
  hooks: JoinHooks,
): StopListeners | null {
  const listen = hooks.onProcessStop ?? (environment.network === realEnvironment.network ? onProcessStop : null);
  if (hooks.discovery === undefined || listen === null) return null;
  let node: EmbeddedNode | undefined;
  const started = starting.then((result) => {
    node = result;
    return result;
  });
  started.catch(() => {}); // `join` rejects with the error.
  // A started node leaves at once, because the next listener may close its server.
  const leave = async (): Promise<boolean> => (node ?? (await started)).leave();
  const leaveAndClose = async (): Promise<void> => {
    // It leaves first, because a program may crash when its client is closed. `close` would repeat a failed attempt.
    if (await leave()) await close();
  };
  let ending: Promise<void> | null = null;
  const remove = listen({
    onHandled: leave,
    beforeEnd: () => {
      ending ??= leaveAndClose();
      return ending;
    },
    onExit: () => {
      if (node?.leaveAtExit() === false) harmless(onEvent)({ type: "vote-kept" });
    },
  });
  return { isEnding: () => ending !== null, remove };
}
