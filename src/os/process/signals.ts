/**
 * Runs actions at the signals that end a process, and at its exit. The actions can delay the end, but the process still
 * ends by the same signal.
 */

import type { EventEmitter } from "node:events";
import { constants } from "node:os";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";

export interface StopActions {
  /** Called if the program has its own listener for the signal. The program then decides when it ends. */
  onHandled(): Promise<unknown>;
  /**
   * Called if the program has no listener. The process ends by the signal once this has settled, or after
   * `MAX_STOP_MS`.
   */
  beforeEnd(): Promise<void>;
  /** Called at `process.exit` or after an uncaught error. The process ends when this returns. */
  onExit(): void;
  /** Returns true if a signal for which the program has no listener should not end the process. */
  isIgnored?(): boolean;
}

/**
 * The longest time by which the end of the process is delayed. It is longer than the time for which a replica tries to
 * give its vote away, and shorter than the 30 s after which Kubernetes and ECS kill a process.
 */
export const MAX_STOP_MS = 25_000;

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
type Signal = (typeof SIGNALS)[number];

/**
 * Calls one of the actions at each SIGTERM and SIGINT, and at the exit. Returns a function that removes the listeners.
 */
export function onProcessStop({ onHandled, beforeEnd, onExit, isIgnored }: StopActions): () => void {
  let isListening = true;
  const listeners = SIGNALS.map((signal) => {
    const end = (): void => {
      stopListening();
      // PID 1 of a container ignores a signal that has no listener, so exit explicitly. Otherwise it would keep running
      // without its node.
      if (process.pid === 1 && process.listenerCount(signal) === 0) process.exit(128 + constants.signals[signal]);
      process.kill(process.pid, signal);
    };
    const listener = (): void => {
      if (process.listenerCount(signal) === 1) {
        if (!isIgnored?.()) Promise.race([beforeEnd(), sleep(standardClock, MAX_STOP_MS)]).then(end, end);
        return;
      }
      onHandled().catch(() => {});
      // Remove our listener for a moment, because some listeners, such as that of `signal-exit`, end the process only
      // if they are the only listener.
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
 * Ends PID 1 of a container if the program has handled a signal, has removed its listener, and the signal comes again.
 * NestJS and `signal-exit` end a process in that way. PID 1 ignores such a signal, so an open node would keep it alive.
 * Returns a function that removes the listeners.
 */
export function endAtRepeatedSignal(): () => void {
  if (process.pid !== 1) return () => {};
  let isHandled = false;
  return onProcessStop({
    onHandled: async () => (isHandled = true),
    isIgnored: () => !isHandled,
    beforeEnd: async () => {},
    onExit: () => {},
  });
}

/**
 * Keeps a signal from ending the process until the returned function is called. A listener might remove itself and send
 * the signal again, so this adds an empty listener when the last one is removed. It does not work on Bun, which does
 * not report the removal.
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

/** Delays the pause after Ctrl-Z until `prepare` has finished. Returns a function that removes the listener. */
export function beforePause(prepare: () => Promise<void>): () => void {
  if (process.platform === "win32") return () => {};
  const pause = (): void => void prepare().then(() => process.kill(process.pid, "SIGSTOP"));
  process.on("SIGTSTP", pause);
  return () => void process.off("SIGTSTP", pause);
}
