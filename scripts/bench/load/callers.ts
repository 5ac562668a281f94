/** Concurrent callers, and the measurement of their speed. */

import type { Callers, Figures, LoadReport } from "../job.ts";
import { percentile, rounded, Samples } from "../samples.ts";

export type SendReport = (report: LoadReport) => void;

export interface CallersOptions extends Callers {
  /** Makes one call on this connection. */
  readonly call: (connection: number) => Promise<void>;
  /** The number of operations that one call adds to the rate, 1 by default. */
  readonly operationsPerCall?: number;
  /** Whether a caller makes another call. */
  readonly shouldContinue: (nowMs: number) => boolean;
  readonly onResult?: () => void;
}

/** Runs all callers until `shouldContinue` returns false. Returns their speed. */
export async function runCallers(options: CallersOptions): Promise<Figures> {
  const { connections, outstanding, call, operationsPerCall = 1, shouldContinue, onResult } = options;
  const latenciesMs = new Samples();
  const startMs = performance.now();
  const runCaller = async (connection: number): Promise<void> => {
    for (let sentMs = performance.now(); shouldContinue(sentMs);) {
      await call(connection);
      const receivedMs = performance.now();
      latenciesMs.add(receivedMs - sentMs);
      onResult?.();
      sentMs = receivedMs;
    }
  };
  await Promise.all(Array.from({ length: connections * outstanding }, (_, i) => runCaller(i % connections)));
  const seconds = (performance.now() - startMs) / 1_000;
  const sorted = latenciesMs.sorted();
  return {
    ops: Math.round((latenciesMs.count * operationsPerCall) / seconds),
    p50_ms: rounded(percentile(sorted, 0.5)),
    p99_ms: rounded(percentile(sorted, 0.99)),
  };
}

const PROGRESS_INTERVAL_MS = 500;

/** Returns a function to call after each step. It reports the number of steps from time to time. */
export function progressReporter(report: SendReport): () => void {
  let done = 0;
  let reportedMs = performance.now();
  return () => {
    done++;
    const nowMs = performance.now();
    if (nowMs - reportedMs < PROGRESS_INTERVAL_MS) return;
    reportedMs = nowMs;
    report({ type: "progress", done });
  };
}
