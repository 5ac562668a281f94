/**
 * Protects tests in real time from the stalls of a busy host. If the process does not run for seconds, all its timeouts
 * would expire at once, although the responses are ready. Therefore `standardClock` counts only a short part of each
 * stall.
 *
 * This applies to all nodes and clients in this process. It changes neither the time of day nor the global timers.
 */

import { clearInterval, setInterval } from "node:timers";
import { standardClock } from "../../src/base/async/clock.ts";
import type { Clock } from "../../src/base/environment.ts";

const TICK_MS = 25;
/** The part of a stall that the clock counts. It is less than an election timeout. */
const MAX_STEP_MS = 100;

/** The variables that give this clock to a child process on Node, for commands whose timeouts a test can't set. */
export const STEADY_CHILD: Readonly<Record<string, string>> =
  "Deno" in globalThis || "Bun" in globalThis
    ? {}
    : {
        NODE_OPTIONS: `${process.env["NODE_OPTIONS"] ?? ""} --import ${new URL("steady-process.ts", import.meta.url)}`,
      };

const real = { ...standardClock };
/** The number of calls of `skipStalls` that are still in effect. */
let users = 0;
let lastReadMs = 0;
/** The total time that was not counted. It is not reset between tests, so that the clock never goes back. */
let skippedMs = 0;

function nowMs(): number {
  const realMs = real.nowMs();
  if (users > 0) skippedMs += Math.max(0, realMs - lastReadMs - MAX_STEP_MS);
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
  users++;
  const ticks = setInterval(nowMs, TICK_MS).unref();
  return () => {
    clearInterval(ticks);
    users--;
  };
}
