/**
 * Fixed windows as a replicated state machine: counters that start again after a time. Other packages limit rates with them, see
 * `adapters`; `client.rateLimiter` has a better algorithm.
 */

import { type CommandContext, machine } from "../../machine/typed/definition.ts";
import { checkInteger, checkNames, checkNumber, full, invalid } from "../shared/checks.ts";

interface Counter {
  readonly count: number;
  /** When the counter starts again, in the elapsed time of the log; null for never. */
  readonly endMs: number | null;
}

interface State {
  /** Counters by key, for each name. */
  readonly names: Map<string, Map<string, Counter>>;
  /** The number of all counters. */
  size: number;
}

export interface Window {
  readonly count: number;
  /** The time until the counter starts again; null for never. */
  readonly leftMs: number | null;
}

interface CounterKey {
  readonly name: string;
  readonly key: string;
}

interface AddRequest extends CounterKey {
  /** An integer, which can be negative. */
  readonly by: number;
  /** The length of a window that starts now; null if it does not end. */
  readonly windowMs: number | null;
  /** Starts the window again with each call while the count is larger than `max`, and doubles it each time if `doubles`. */
  readonly restart?: { readonly max: number; readonly doubles: boolean };
}

const KEY_LENGTH_MAX = 1_024;
const COUNTERS_MAX = 200_000;
const WINDOW_MS_MAX = 2 ** 45;
/** The interval for deleting counters whose windows have ended. */
const CLEANUP_MS = 60_000;

/** The state machine of the adapters for rate limits. */
export const rateWindows = machine({
  name: "rate-windows",
  version: 1,
  state: (): State => ({ names: new Map(), size: 0 }),
  key: "name",
  timerCommands: ["cleanUp"],
  commands: {
    /** Adds to a counter, and starts a window if there is none. */
    add(state, { name, key, by, windowMs, restart }: AddRequest, context): Window {
      checkInteger("by", by, -Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
      const present = find(state, { name, key }, context);
      const count = (present?.count ?? 0) + by;
      const endMs = present?.endMs ?? endOf(windowMs, context);
      if (restart === undefined || count <= restart.max) return set(state, { name, key }, { count, endMs }, context);
      const factor = restart.doubles ? 2 ** (count - restart.max - 1) : 1;
      const longerMs = Math.min((windowMs ?? 0) * factor, WINDOW_MS_MAX);
      return set(state, { name, key }, { count, endMs: endOf(longerMs, context) }, context);
    },

    /** Subtracts 1 from a counter that is larger than 0. Null if there is none. */
    takeBack(state, key: CounterKey, context): Window | null {
      const present = find(state, key, context);
      if (present === undefined) return null;
      return set(state, key, { ...present, count: Math.max(0, present.count - 1) }, context);
    },

    /** Sets a counter, and starts its window. */
    set(state, request: CounterKey & { readonly count: number; readonly windowMs: number | null }, context): Window {
      const { name, key, count, windowMs } = request;
      checkInteger("count", count, -Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
      return set(state, { name, key }, { count, endMs: endOf(windowMs, context) }, context);
    },

    /** Returns a counter, or null. A command, because only commands know the time. */
    get(state, key: CounterKey, context): Window | null {
      const present = find(state, key, context);
      return present === undefined ? null : windowOf(present, context);
    },

    /** Deletes a counter. Returns false if there is none. */
    delete(state, key: CounterKey, context): boolean {
      const wasThere = find(state, key, context) !== undefined;
      remove(state, key);
      return wasThere;
    },

    /** Deletes all counters with a name. */
    clear(state, { name }: Pick<CounterKey, "name">): void {
      state.size -= state.names.get(name)?.size ?? 0;
      state.names.delete(name);
    },

    /** Deletes the counters whose windows have ended. Committed by the timer that `set` starts. */
    cleanUp(state, name: string, context): void {
      for (const key of [...(state.names.get(name)?.keys() ?? [])]) {
        if (find(state, { name, key }, context) === undefined) remove(state, { name, key });
      }
      if (state.names.has(name)) context.setTimer(name, CLEANUP_MS, "cleanUp", name);
    },
  },
  queries: {
    /** The number of counters. */
    inspect: ({ names, size }) => ({ names: names.size, counters: size }),
  },
});

function endOf(windowMs: number | null, { elapsedMs }: CommandContext): number | null {
  if (windowMs === null) return null;
  checkNumber("windowMs", windowMs, 0, WINDOW_MS_MAX);
  return elapsedMs + windowMs;
}

function find(state: State, { name, key }: CounterKey, { elapsedMs }: CommandContext): Counter | undefined {
  const counter = state.names.get(name)?.get(key);
  return counter === undefined || (counter.endMs !== null && counter.endMs <= elapsedMs) ? undefined : counter;
}

const windowOf = ({ count, endMs }: Counter, { elapsedMs }: CommandContext): Window => ({
  count,
  leftMs: endMs === null ? null : Math.ceil(endMs - elapsedMs),
});

function set(state: State, { name, key }: CounterKey, counter: Counter, context: CommandContext): Window {
  checkNames(name);
  if (typeof key !== "string" || key.length > KEY_LENGTH_MAX) {
    throw invalid(`key must be a string with at most ${KEY_LENGTH_MAX} characters.`);
  }
  if (state.names.get(name)?.has(key) !== true) {
    if (state.size >= COUNTERS_MAX) throw full("rate limits", { counters: COUNTERS_MAX });
    state.size++;
  }
  if (!state.names.has(name)) {
    state.names.set(name, new Map());
    context.setTimer(name, CLEANUP_MS, "cleanUp", name);
  }
  state.names.get(name)?.set(key, counter);
  return windowOf(counter, context);
}

function remove(state: State, { name, key }: CounterKey): void {
  const counters = state.names.get(name);
  if (counters?.delete(key) === true) state.size--;
  if (counters?.size === 0) state.names.delete(name);
}
