/** Acts on the signals that end a process, and on its exit. The process may end later, but in the same way. */

import type { EventEmitter } from "node:events";
import { constants } from "node:os";
import process from "node:process";
import { sleep } from "./abort.ts";
import { standardClock } from "./clock.ts";

export interface StopActions {
  /** The program has a listener of its own for the signal, and decides when it ends. */
  onHandled(): Promise<unknown>;
  /** The process ends by the signal once this has settled, or after `MAX_STOP_MS`. */
  beforeEnd(): Promise<void>;
  /** The process ends when this returns, because of `process.exit` or an uncaught error. */
  onExit(): void;
}

/** The longest delay of the end. A replica gives up leaving sooner, and Kubernetes and ECS wait for 30 s. */
export const MAX_STOP_MS = 25_000;

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
type Signal = (typeof SIGNALS)[number];

/** Calls one of the actions at each SIGTERM and SIGINT, and at the exit. Returns a function that removes the listeners. */
export function onProcessStop({ onHandled, beforeEnd, onExit }: StopActions): () => void {
  let isListening = true;
  const listeners = SIGNALS.map((signal) => {
    const end = (): void => {
      stopListening();
      // The first process of a container ignores a signal without a listener. It would run on without its node.
      if (process.pid === 1 && process.listenerCount(signal) === 0) process.exit(128 + constants.signals[signal]);
      process.kill(process.pid, signal);
    };
    const listener = (): void => {
      if (process.listenerCount(signal) === 1) {
        Promise.race([beforeEnd(), sleep(standardClock, MAX_STOP_MS)]).then(end, end);
        return;
      }
      onHandled().catch(() => {});
      // Some listeners, such as that of `signal-exit`, end the process only if they are the last one.
      process.off(signal, listener);
      const release = keepHandled(signal);
      queueMicrotask(() => {
        if (isListening) process.prependListener(signal, listener);
        release();
      });
    };
    process.prependListener(signal, listener);
    return { signal, listener };
  });
  const exit = (): void => {
    stopListening();
    onExit();
  };
  // `Deno.exit` emits only this event.
  const deno = "Deno" in globalThis ? (globalThis as unknown as EventTarget) : null;
  deno?.addEventListener("unload", exit);
  process.prependListener("exit", exit);

  function stopListening(): void {
    isListening = false;
    for (const { signal, listener } of listeners) process.off(signal, listener);
    process.off("exit", exit);
    deno?.removeEventListener("unload", exit);
  }
  return stopListening;
}

/**
 * A listener may remove itself and send the signal again, which would end the process at once. So this adds an empty
 * listener in its place, until the returned function is called. Bun does not report the removal.
 */
function keepHandled(signal: Signal): () => void {
  const emitter: EventEmitter = process;
  const ignore = (): void => {};
  const onRemoved = (): void => {
    if (emitter.listenerCount(signal) === 0) emitter.on(signal, ignore);
  };
  emitter.prependListener("removeListener", onRemoved);
  return () => {
    emitter.off("removeListener", onRemoved);
    if (emitter.listeners(signal).includes(ignore)) emitter.off(signal, ignore);
  };
}

/** Lets Ctrl-Z pause the process only after `prepare`. Returns a function that ends that. */
export function beforePause(prepare: () => Promise<void>): () => void {
  if (process.platform === "win32") return () => {};
  const pause = (): void => void prepare().then(() => process.kill(process.pid, "SIGSTOP"));
  process.on("SIGTSTP", pause);
  return () => void process.off("SIGTSTP", pause);
}
