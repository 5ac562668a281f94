/** Shortens the wait of `join` for a database that it can't reach. */

import { MAX_FAILING_MS, MAX_START_MS } from "../../../src/backends/postgres/connection.ts";
import type { Environment } from "../../../src/base/environment.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";

const { clock } = realEnvironment;

/** Makes `join` give up after `MAX_FAILING_MS`. Timers, and so the timeouts of statements, keep their length. */
export const HURRIED_START: Environment = {
  ...realEnvironment,
  clock: {
    ...clock,
    nowMs: () => (clock.nowMs() * MAX_START_MS) / MAX_FAILING_MS,
    setTimer: (delayMs, fire) => clock.setTimer(delayMs, fire),
  },
};
