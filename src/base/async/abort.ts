/** Listeners of abort signals, and signals that are linked to others. */

import { ShortLivedSet } from "../collections/short-lived.ts";
import type { Clock } from "../environment.ts";
import { bindContext, withoutContext } from "./async-context.ts";

interface SignalListeners {
  readonly listeners: ShortLivedSet<{ readonly listener: () => void }>;
  readonly onEvent: () => void;
}

const registrations = new WeakMap<AbortSignal, SignalListeners>();

/**
 * Calls a listener when the signal is aborted. All listeners of a signal share one event listener: Node prints a
 * `MaxListenersExceededWarning` at the eleventh event listener, and programs often pass one signal to many calls.
 * If the signal is already aborted, the listener is called in a microtask.
 *
 * @returns a function that removes the listener
 */
export function onAbort(signal: AbortSignal, listener: () => void): () => void {
  const registration = registrations.get(signal) ?? register(signal);
  const { listeners, onEvent } = registration;
  const entry = { listener };
  listeners.add(entry);
  return () => {
    if (!listeners.delete(entry) || listeners.size > 0) return;
    signal.removeEventListener("abort", onEvent);
    if (registrations.get(signal) === registration) registrations.delete(signal);
  };
}

export const isAborted = (signal: AbortSignal | undefined): signal is AbortSignal => signal?.aborted === true;

function register(signal: AbortSignal): SignalListeners {
  const listeners: SignalListeners["listeners"] = new ShortLivedSet();
  const onEvent = (): void => {
    registrations.delete(signal);
    for (const entry of [...listeners]) if (listeners.delete(entry)) entry.listener();
  };
  const registration = { listeners, onEvent };
  registrations.set(signal, registration);
  if (signal.aborted) void Promise.resolve().then(onEvent);
  else signal.addEventListener("abort", onEvent, { once: true });
  return registration;
}

/**
 * Aborts the controller, with the same reason, as soon as one of the signals is aborted. Callers have to abort the
 * controller when their work is done: this removes its listeners from the signals, which might live as long as the
 * process.
 *
 * `AbortSignal.any` is not used: Node keeps its signals in memory until one of their sources is aborted.
 *
 * @returns the signal of the controller
 */
export function linkAbort(controller: AbortController, ...signals: readonly (AbortSignal | undefined)[]): AbortSignal {
  for (const signal of signals) if (signal !== undefined) link(controller, signal);
  return controller.signal;
}

function link(controller: AbortController, signal: AbortSignal): void {
  if (controller.signal.aborted) return;
  if (signal.aborted) controller.abort(signal.reason);
  else
    onAbort(
      controller.signal,
      onAbort(signal, () => controller.abort(signal.reason)),
    );
}

const CHECK = Symbol("check");
const BOUND = Symbol("bound listeners");

type ListenerArguments = Parameters<AbortSignal["addEventListener"]>;

interface ExposedSignal extends AbortSignal {
  [CHECK]: () => void;
  [BOUND]?: WeakMap<object, ListenerArguments[1]>;
}

/**
 * The prototype of the signals that `exposeSignal` returns. Own properties would make each signal five times as slow to
 * create. It is not a subclass, because some packages recognize a signal by the name of its constructor.
 */
const EXPOSED: ThisType<ExposedSignal> = {
  __proto__: AbortSignal.prototype,
  get aborted(): boolean {
    this[CHECK]();
    return super.aborted;
  },
  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  },
  addEventListener(...[type, listener, options]: ListenerArguments): void {
    this[BOUND] ??= new WeakMap();
    const bound = this[BOUND];
    if (typeof listener === "function" && !bound.has(listener)) bound.set(listener, bindContext(listener.bind(this)));
    super.addEventListener(type, bound.get(listener) ?? listener, options);
  },
  removeEventListener(...[type, listener, options]: ListenerArguments): void {
    super.removeEventListener(type, this[BOUND]?.get(listener) ?? listener, options);
    this[BOUND]?.delete(listener);
  },
};

/**
 * Prepares the signal of a lock, job or method for the program. Each listener runs in the `AsyncLocalStorage` context
 * in which it was added, even if another request aborts the signal.
 *
 * @param check runs before each read of the signal's state, and can abort the signal
 */
export function exposeSignal(controller: AbortController, check: () => void): AbortSignal {
  const signal: ExposedSignal = Object.setPrototypeOf(controller.signal, EXPOSED);
  signal[CHECK] = check;
  controller.abort = abortWithoutContext;
  return signal;
}

/**
 * Aborts outside of any request's context, so that the listeners of derived signals (`AbortSignal.any`) do not see that
 * context. All controllers share this function, because V8 allocates a closure in the old generation if it is assigned
 * to a property. The closure would keep the signal alive until a full garbage collection.
 */
function abortWithoutContext(this: AbortController, reason?: unknown): void {
  withoutContext(() => AbortController.prototype.abort.call(this, reason));
}

/** Returns a clock whose timers are cancelled when the signal is aborted. Timers that are set after that never fire. */
export function createAbortableTimers(clock: Clock, signal: AbortSignal): Pick<Clock, "nowMs" | "setTimer"> {
  return {
    nowMs: () => clock.nowMs(),
    setTimer: (delayMs, fire) => {
      if (signal.aborted) return { cancel: () => {} };
      const cancel = (): void => {
        removeListener();
        timer.cancel();
      };
      const timer = clock.setTimer(delayMs, () => {
        removeListener();
        fire();
      });
      const removeListener = onAbort(signal, cancel);
      return { cancel };
    },
  };
}
