/** The real clock and random numbers, for every JavaScript runtime, including browsers. */

import { nanoid } from "nanoid";
import type { Clock, Random, Timer } from "../environment.ts";

/**
 * Test runners such as vitest and jest replace the global timers and clocks with fake ones, under which a cluster would
 * stand still. Node's own modules keep the real ones. A browser has only the global ones, which are saved when this
 * module is loaded.
 */
const builtin = globalThis.process?.getBuiltinModule;
const { setTimeout, clearTimeout, setImmediate } = builtin?.("node:timers") ?? globalThis;
const { performance } = builtin?.("node:perf_hooks") ?? globalThis;
/** These are saved copies, because fake timers might replace the global clocks later. */
const nowMs = performance.now.bind(performance);
const { now: timeOfDay } = Date;

/** Node, Deno and Bun run `setImmediate` after they have read from the sockets. Browsers do not have it. */
const defer: (run: () => void) => void =
  typeof setImmediate === "function" ? (run) => void setImmediate(run) : (run) => void setTimeout(run, 0);

/** Runtimes treat a longer delay as 1 ms. */
const MAX_TIMER_MS = 2 ** 31 - 1;

function setTimer(delayMs: number, fire: () => void): Timer {
  if (delayMs > MAX_TIMER_MS) return setLongTimer(delayMs, fire);
  const handle = setTimeout(fire, Math.max(0, Math.ceil(delayMs)));
  return { cancel: () => clearTimeout(handle) };
}

function setLongTimer(delayMs: number, fire: () => void): Timer {
  let timer = setTimer(MAX_TIMER_MS, () => {
    timer = setTimer(delayMs - MAX_TIMER_MS, fire);
  });
  return { cancel: () => timer.cancel() };
}

/**
 * Runs a function as a microtask. It uses a promise, because the fake timers of test runners replace `queueMicrotask`.
 */
export const runSoon = (run: () => void): void => void Promise.resolve().then(run);

export const standardClock: Clock = { nowMs, timeMs: () => timeOfDay(), setTimer, defer };

export const standardRandom: Random = {
  next: () => Math.random(),
  id: () => nanoid(),
};

/** The time of day as the program sees it. Unlike `timeMs` of a clock, it follows the fake timers of a test. */
export const programTimeMs = (): number => Date.now();

/** Creates a date for packages that expect one. @param time milliseconds since 1970, or a text in ISO 8601 */
export const toDate = (time: number | string): Date => new Date(time);

/** Formats a time of day, in milliseconds since 1970, as in ISO 8601. */
export const formatTime = (timeMs: number): string => new Date(timeMs).toISOString();
