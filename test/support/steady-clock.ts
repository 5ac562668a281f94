/**
 * Keeps the stalls of a busy host from tests in real time. If the process does not run for seconds, every timeout in it
 * would expire at once, although the answers are ready. So `standardClock` counts only a short part of each stall.
 *
 * This applies to all nodes and clients in this process. It changes neither the time of day, nor the global timers, nor
 * the clocks of child processes.
 */

import { standardClock } from "../../src/runtime/clock.ts";
import type { Clock } from "../../src/runtime/environment.ts";

const TICK_MS = 25;
/** Less than an election timeout. */
const STEP_MS_MAX = 100;

const real = { ...standardClock };
let isSteady = false;
let lastReadMs = 0;
/** The sum of the time that was not counted. It outlasts a test, so that the clock never goes back. */
let skippedMs = 0;

function nowMs(): number {
  const realMs = real.nowMs();
  if (isSteady) skippedMs += Math.max(0, realMs - lastReadMs - STEP_MS_MAX);
  lastReadMs = realMs;
  return realMs - skippedMs;
}

const setTimer: Clock["setTimer"] = (delayMs, fire) => {
  const dueMs = nowMs() + delayMs;
  const wait = (leftMs: number): ReturnType<Clock["setTimer"]> => {
    const skippedBeforeMs = skippedMs;
    return real.setTimer(leftMs, () => {
      const stillLeftMs = dueMs - nowMs();
      if (skippedMs > skippedBeforeMs && stillLeftMs > 0) timer = wait(stillLeftMs);
      else fire();
    });
  };
  let timer = wait(delayMs);
  return { cancel: () => timer.cancel() };
};

/** Blocks the event loop. The clock counts all of this time. */
export function block(ms: number): void {
  nowMs();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  lastReadMs = real.nowMs();
}

/** Skips stalls until the returned function is called. */
export function skipStalls(): () => void {
  Object.assign(standardClock, { nowMs, setTimer });
  nowMs();
  isSteady = true;
  const ticks = setInterval(nowMs, TICK_MS);
  return () => {
    clearInterval(ticks);
    isSteady = false;
  };
}
