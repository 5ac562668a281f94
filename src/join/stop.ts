/** Makes a replica give its vote away before its process ends. If that fails, the replica emits `vote-kept`. */

import { endAtRepeatedSignal, onProcessStop } from "../os/process/signals.ts";
import { realEnvironment } from "../os/real-environment.ts";
import { ignoreErrors } from "../transport/actor-system/index.ts";
import type { EmbeddedNode } from "./node-interface.ts";
import type { FixedHostsOptions, JoinHooks } from "./options.ts";
import { listenerOf } from "./warnings.ts";

interface StopListeners {
  /** Whether a signal is about to end the process. */
  isEnding(): boolean;
  remove(): void;
}

/**
 * Listens for signals and the exit of the process. Returns null if the node's network is simulated.
 */
export function leaveAtStop(
  starting: Promise<EmbeddedNode>,
  close: () => Promise<void>,
  { environment = realEnvironment, onEvent }: FixedHostsOptions,
  hooks: JoinHooks,
): StopListeners | null {
  const listen = hooks.onProcessStop ?? (environment.network === realEnvironment.network ? onProcessStop : null);
  if (listen === null) return null;
  if (hooks.discovery === undefined) return { isEnding: () => false, remove: endAtRepeatedSignal() };
  let node: EmbeddedNode | undefined;
  const started = starting.then((result) => {
    node = result;
    return result;
  });
  started.catch(() => {}); // `join` rejects with the error.
  const leave = async (): Promise<boolean> => (await started).leave();
  const leaveAndClose = async (): Promise<void> => {
    // Leave before closing, because the program might crash once its client is closed. If leaving fails, skip `close`,
    // which would only try again.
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
      if (node?.leaveAtExit() === false) ignoreErrors(listenerOf({ onEvent }))({ type: "vote-kept" });
    },
  });
  return { isEnding: () => ending !== null, remove };
}
