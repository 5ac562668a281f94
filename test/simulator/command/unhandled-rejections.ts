/** Detects unhandled promise rejections in a simulated run. They would end a real process. */

import { setImmediate } from "node:timers/promises";
import { formatWithStack } from "../engine/stacks.ts";
import { simulate } from "../simulate.ts";
import type { SimulationOptions, SimulationResult } from "../types.ts";

/** Runs `simulate`, and reports an unhandled rejection as a violation. */
export async function simulateWithRejections(options: SimulationOptions): Promise<SimulationResult> {
  const reasons: unknown[] = [];
  const listener = (reason: unknown): void => void reasons.push(reason);
  process.on("unhandledRejection", listener);
  try {
    // Runtimes report unhandled rejections only between turns of the event loop. Without pauses, a run is a single
    // turn.
    const onProgress = async (): Promise<void> => void (await setImmediate());
    const result = await simulate({ onProgress, ...options });
    await setImmediate();
    if (reasons.length === 0 || result.violation !== null) return result;
    const { virtualMs: atMs, events: event } = result;
    const detail = `unhandled promise rejection: ${formatWithStack(reasons[0])}`;
    return { ...result, violation: { invariant: "no-unexpected-error", detail, atMs, event } };
  } finally {
    process.off("unhandledRejection", listener);
  }
}
