/**
 * Measures the time in which this process is frozen, as by SIGSTOP, or between two requests on Cloud Run. Timers are
 * also late if the thread is busy or its host is starved, but the thread then uses processor time.
 */

import { sleep } from "../../base/async/wait.ts";
import type { Environment } from "../../base/environment.ts";

const TICK_MS = 100;
/** A shorter pause is not counted, because an idle thread uses no processor time either. */
const MIN_FROZEN_MS = 1_000;
/** A thread that got less than this share of a processor was frozen. Small containers get twice as much. */
const MIN_CPU_SHARE = 0.05;

/** Resolves when one of the signals is aborted, with the total time for which the process was frozen until then. */
export async function measureFrozenMs(
  { clock, getThreadCpuMs = clock.nowMs }: Pick<Environment, "clock" | "getThreadCpuMs">,
  ...signals: [AbortSignal, AbortSignal]
): Promise<number> {
  let frozenMs = 0;
  while (!signals.some(({ aborted }) => aborted)) {
    const [startMs, startCpuMs] = [clock.nowMs(), getThreadCpuMs()];
    await sleep(clock, TICK_MS, ...signals);
    const passedMs = clock.nowMs() - startMs;
    if (passedMs >= MIN_FROZEN_MS && getThreadCpuMs() - startCpuMs < MIN_CPU_SHARE * passedMs) frozenMs += passedMs;
  }
  return frozenMs;
}
